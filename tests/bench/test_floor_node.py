"""Tests of the floor, with three nodes in threads."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from bench.worlds import _floor_node
from bench.worlds._floor_node import ENTRY, Journal, Link, Node


@pytest.fixture
def nodes(tmp_path, monkeypatch):
    monkeypatch.setattr(_floor_node, "PREPARED_ORDERS", 100)
    monkeypatch.setattr(_floor_node, "JOURNAL_BYTES", 4_096)
    nodes = [Node(me, 3, tmp_path / f"{me}.journal", seed=1) for me in range(3)]
    at_all(nodes, lambda node: node.connect([other.port for other in nodes]))
    yield nodes
    for node in nodes:
        node.close()


def at_all(nodes, call):
    with ThreadPoolExecutor(len(nodes)) as pool:
        return list(pool.map(call, nodes))


def test_nodes_match_every_order_and_end_with_equal_books(nodes):
    for repeat_until_s in (None, 1.0):  # an open loop, then a closed one that has already ended
        answers = at_all(
            nodes,
            lambda node, end_s=repeat_until_s: node.trade(
                [0.0] * 10 * node.me, batch=16, repeat_until_s=end_s
            ),
        )
        assert [len(answer["latencies_s"]) for answer in answers] == [0, 10, 20]
    assert [node.engine.position for node in nodes] == [2 * 30 * 16] * 3
    assert len({node.engine.digest().root for node in nodes}) == 1
    assert nodes[0].engine.totals.trades > 0


def test_node_syncs_each_message_before_sending_it(nodes, monkeypatch):
    appended, synced, sent = {}, set(), []
    send = Link.send

    def record_send(link, frames):
        sent.extend(frame in synced for frame in frames)
        send(link, frames)

    monkeypatch.setattr(
        Journal, "append", lambda self, data: appended.setdefault(self, []).append(data)
    )
    monkeypatch.setattr(Journal, "sync", lambda self: synced.update(appended[self]))
    monkeypatch.setattr(Link, "send", record_send)
    at_all(nodes, lambda node: node.trade([0.0] * (node.me == 0), batch=1))
    # One entry, and from each of 3 nodes two votes and DONE; each message goes over 2 links.
    assert sent == [True] * 2 * (1 + 3 * 3)


def test_message_signed_by_another_node_is_rejected(nodes):
    nodes[1]._send([ENTRY, 0, []])
    with pytest.raises(ValueError, match="invalid signature from node 2"):
        nodes[0]._handle(2, nodes[1]._outbox[0])
