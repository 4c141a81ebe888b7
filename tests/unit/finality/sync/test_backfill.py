"""Ledger backfill: peers fetch missing blocks from each other, and every read has a deadline."""

from itertools import pairwise

import pytest
from support.geneses import with_witness_terms
from support.scenario import limit

import gossipbook as gb
from gossipbook.finality.messages import decode_message, encode_message
from gossipbook.finality.sync.block_exchange import DEADLINE_US, Block, GetBlock
from gossipbook.sim import Cluster

GENESIS = with_witness_terms(gb.Genesis("club", [gb.Market("ONE")]), checkpoint_every=16)
BATCH = [limit("sell", 5), limit("buy", 5)] * 8


def traded(peers=2, batches=12):
    """Return a cluster with one ledger block per batch, and its final trades in order."""
    cluster, trades = Cluster(GENESIS, peers=peers, witnesses=1), []
    cluster.run_for(1)
    for _ in range(batches):
        cluster.peers[0].place(BATCH)
        trades += cluster.peers[0].trades("ONE", 8)
    cluster.run_for(1)
    return cluster, trades


def answer_with(cluster, index, forge):
    """Make a peer send ``forge(block)`` instead of each block, or nothing if that is None."""

    def outgoing(data):
        message = decode_message(data, max_size=len(data))
        if not isinstance(message, Block) or forge(message) == message:
            return True
        for link, _ in cluster.links_of(index) if forge(message) else ():
            cluster.send_raw(index, link, encode_message(forge(message)))
        return False

    cluster.peers[index].outgoing = outgoing


def requests(peer):
    return peer.statistics().gossip.sent_count.get("GetBlock", 0)


@pytest.mark.long
def test_new_peer_backfills_ledger_only_after_catching_up():
    cluster, trades = traded()
    newcomer = cluster.peers[cluster.join()]
    while not newcomer.caught_up:
        assert requests(newcomer) == 0
        cluster.step()
    cluster.run_for(2)
    assert newcomer.store.blocks == cluster.peers[0].store.blocks
    assert requests(newcomer) == 12, "each block once"
    cluster.partition({newcomer.index})
    assert newcomer.ledger("ONE") == trades


@pytest.mark.long
@pytest.mark.parametrize(
    "forge",
    [
        lambda block: block._replace(data=b"false"),
        lambda block: Block(block.id, b""),
        lambda _: None,
    ],
    ids=["false", "denied", "withheld"],
)
def test_ledger_read_succeeds_if_one_linked_peer_is_honest(forge):
    cluster, trades = traded(3)
    for index in (0, 1):
        answer_with(cluster, index, forge)
    newcomer = cluster.peers[cluster.join()]
    cluster.run_for(1)
    assert newcomer.ledger("ONE") == trades


@pytest.mark.long
def test_unavailable_ledger_block_is_reported_quickly_and_fetched_later():
    cluster, trades = traded()
    cluster.crash(1)
    cluster.peers[0].store.blocks.clear()
    newcomer = cluster.peers[cluster.join()]
    cluster.run_for(10)
    began = cluster.now
    with pytest.raises(gb.HistoryForgotten, match="lacks trades 0 to 63"):
        newcomer.ledger("ONE")
    assert cluster.now - began < 6
    assert newcomer.running.finality.backfill.missing_count > 0
    cluster.run_for(100)
    assert requests(newcomer) < 30, "retries back off"
    cluster.restart(1)
    cluster.run_for(10)
    assert newcomer.running.finality.backfill.missing_count == 0
    cluster.partition({newcomer.index})
    assert newcomer.ledger("ONE") == trades


def test_ledger_read_fails_by_deadline_if_links_do_not_reply():
    cluster, _ = traded(1)
    answer_with(cluster, 0, lambda _: None)
    newcomer = cluster.peers[cluster.join()]
    cluster.run_for(1)
    began = cluster.now
    with pytest.raises(gb.HistoryForgotten):
        newcomer.ledger("ONE")
    assert cluster.now - began <= DEADLINE_US / 1e6 + 0.5


def test_ledger_read_is_not_affected_by_failed_backfill_of_same_block():
    cluster, trades = traded()
    answer_with(cluster, 0, lambda _: None)
    answer_with(cluster, 1, lambda block: Block(block.id, b""))
    newcomer = cluster.peers[cluster.join()]
    cluster.run_for(15)
    answer_with(cluster, 1, lambda block: block)
    assert newcomer.ledger("ONE") == trades


@pytest.mark.long
def test_backfill_completes_under_loss():
    cluster, _ = traded()
    cluster.set_link(gb.Link(loss=0.3))
    newcomer = cluster.peers[cluster.join()]
    cluster.run_for(40)
    assert newcomer.store.blocks == cluster.peers[0].store.blocks


def test_nothing_is_pruned_before_its_trades_are_on_disk(monkeypatch):
    cluster, trades = traded(1, batches=0)
    (peer,) = cluster.peers
    monkeypatch.setattr(type(peer.store), "write_blocks", lambda *_: False)
    for _ in range(5):
        peer.place(BATCH)
        trades += peer.trades("ONE", 8)
    assert peer.store.checkpoint is None
    cluster.crash(0)
    monkeypatch.undo()
    cluster.restart(0)
    cluster.run_for(1)
    assert peer.store.checkpoint is not None
    assert peer.ledger("ONE") == trades


def test_ledger_block_requests_are_rate_limited_separately_from_votes():
    cluster, _ = traded()
    ((link, _),) = cluster.links_of(1)
    for id in [*cluster.peers[0].store.blocks] * 100:
        cluster.send_raw(1, link, encode_message(GetBlock(id)))
    cluster.run_for(0.1)
    assert cluster.peers[0].statistics().gossip.sent_count["Block"] <= 100
    (link,) = cluster.peers[0].running.links
    assert link.requests.refused_count == 0


def test_block_requests_on_a_fast_link_are_five_milliseconds_apart():
    cluster, _ = traded(1, batches=6)
    cluster.set_link(gb.Link(latency=(0.0001, 0.0001)))
    asked_us = []
    cluster.on_message(lambda sent: sent.kind == "GetBlock" and asked_us.append(cluster.now_us))
    cluster.join()
    cluster.run_for(2)
    assert min(later - earlier for earlier, later in pairwise(asked_us)) == 5_000


def test_archive_serves_its_trades_even_if_later_ones_are_unavailable():
    cluster, trades = traded(batches=7)
    witness, archive = cluster.peers
    witness.place(BATCH[:2])
    trades += witness.trades("ONE", 1)
    cluster.run_for(1)
    cluster.crash(1)
    for _ in range(4):
        witness.place(BATCH)
    blocks, witness.store.blocks = witness.store.blocks, {}
    for _ in ("state sync", "restart"):
        cluster.crash(1)
        cluster.restart(1)
        cluster.run_for(8)
        assert archive.ledger("ONE", limit=57) == trades
        with pytest.raises(gb.HistoryForgotten, match="lacks trades 57 to 64"):
            archive.ledger("ONE")
    witness.store.blocks |= blocks
    cluster.run_for(30)
    assert archive.ledger("ONE") == witness.ledger("ONE")
    assert (
        archive.running.finality.backfill.missing_count,
        archive.replica.pruned_history.anchors,
    ) == (
        0,
        {},
    )
