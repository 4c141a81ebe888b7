"""The way of an order, against what the messages and the peers' logs tell of it."""

from __future__ import annotations

from collections import Counter

import pytest
from support.scenario import GENESIS, limit, trade

import gossipbook as gb
from gossipbook.gossip.fetching import News
from gossipbook.log.entry import decode_run
from gossipbook.protocol.messages import decode_message
from gossipbook.sim.arrivals import Arrival
from gossipbook.sim.sent_message import SentMessage


class Witness:
    """Looks at all logs after each step, and reads all messages."""

    def __init__(self, cluster: gb.sim.Cluster) -> None:
        self.held_since: dict[tuple[bytes, int], float] = {}  # by entry and peer
        self.brought: list[tuple[bytes, int, int, float]] = []  # entry, sender, receiver, time
        cluster.on_step(self._look)
        cluster.on_message(self._read)

    def _look(self, cluster: gb.sim.Cluster) -> None:
        for peer in cluster.peers:
            if peer.alive:
                for log in peer.replica.logs.values():
                    for entry in log.entries:
                        self.held_since.setdefault((entry.id, peer.index), cluster.now)

    def _read(self, message: SentMessage) -> None:
        if message.kind == "News":
            news = decode_message(message.data, max_size=message.size_bytes)
            assert isinstance(news, News)
            for run in news.runs:
                for entry in decode_run(run, GENESIS.network_id):
                    self.brought += [
                        (entry.id, message.sender, message.receiver, at_s)
                        for at_s in message.arrives_s
                    ]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_arrivals_match_the_growth_of_logs_and_all_others_are_copies(seed: int) -> None:
    link = gb.Link(loss=0.2, duplication=0.1, reordering=0.2)
    cluster = gb.sim.Cluster(
        GENESIS, peers=12, seed=seed, link=link, verify_delay=(0, 0.01), track_arrivals=True
    )
    cluster.run_for(1)
    witness = Witness(cluster)
    trade(cluster, 30, at=[0, 1, 2])
    cluster.run_until_converged(60)
    cluster.run_for(2)
    deliveries = Counter((entry, receiver) for entry, _, receiver, _ in witness.brought)
    longest = 0
    for receipt in cluster.receipts:
        arrivals = cluster.arrivals(receipt)
        author, *others = arrivals
        assert cluster.peers[author.peer].peer_id == receipt.command_id.author
        assert (author.sender, author.hops) == (None, 0)
        assert sorted(arrival.peer for arrival in arrivals) == list(range(12))
        assert list(arrivals) == sorted(arrivals, key=lambda arrival: arrival.at_s)
        hops = {arrival.peer: arrival.hops for arrival in arrivals}
        for arrival in others:
            assert arrival.at_s == witness.held_since[receipt.entry_id, arrival.peer]
            assert arrival.sender is not None
            assert arrival.hops == hops[arrival.sender] + 1
            assert any(
                (entry, sender, receiver) == (receipt.entry_id, arrival.sender, arrival.peer)
                and at_s <= arrival.at_s
                for entry, sender, receiver, at_s in witness.brought
            )
        longest = max(longest, *hops.values())
        copies = Counter(copy.peer for copy in cluster.copies(receipt))
        for peer in range(12):
            came = deliveries[receipt.entry_id, peer]
            assert copies[peer] == came - (peer != author.peer)
    assert longest >= 2
    assert sum(len(cluster.copies(receipt)) for receipt in cluster.receipts) > 30


def test_an_entry_that_waits_for_the_one_before_arrives_with_it() -> None:
    """And from the peer that brought it, not from the one that closed the gap."""
    cluster = gb.sim.Cluster(GENESIS, peers=3, track_arrivals=True)
    cluster.run_for(1)
    cluster.peers[0].outgoing = lambda data: data[1] != 0  # no news leave it
    first = cluster.submit(0, limit())
    cluster.run_for(0.1)
    cluster.peers[0].outgoing = None
    second = cluster.submit(0, limit())
    cluster.run_for(3)
    one, two = (
        {arrival.peer: arrival for arrival in cluster.arrivals(receipt)}
        for receipt in (first, second)
    )
    assert one.keys() == two.keys() == {0, 1, 2}
    assert all(one[peer].at_s == two[peer].at_s for peer in (1, 2))
    assert one[1].at_s > 1.11
    assert {two[1].sender, two[2].sender} == {0}


def test_tracking_arrivals_changes_no_trace_and_is_in_the_transcript() -> None:
    traces = set()
    for track_arrivals in (False, True):
        cluster = gb.sim.Cluster(GENESIS, peers=4, track_arrivals=track_arrivals)
        gb.sim.adversaries.Garbage(cluster, 3).begin()
        trade(cluster, 10, at=[0, 1, 2])
        traces.add(cluster.trace_hash)
    assert len(traces) == 1
    again: dict[str, gb.sim.Cluster] = {}
    exec(cluster.transcript(), again)
    assert [again["cluster"].arrivals(receipt) for receipt in again["cluster"].receipts] == [
        cluster.arrivals(receipt) for receipt in cluster.receipts
    ]


def test_a_pending_submit_has_arrived_nowhere_until_it_is_on_disk() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=3, track_arrivals=True)
    cluster.run_for(1)
    pending = cluster.submit_nowait(1, limit())
    while not pending.done:
        cluster.step()
    assert pending.receipts is not None
    assert cluster.arrivals(pending.receipts[0]) == (Arrival(1, cluster.now, None, 0),)


def test_arrivals_need_tracking_and_a_receipt_of_the_same_cluster() -> None:
    quiet, other = gb.sim.Cluster(GENESIS), gb.sim.Cluster(GENESIS, seed=1, track_arrivals=True)
    receipt = quiet.submit(0, limit())
    for ask in (quiet.arrivals, quiet.copies):
        with pytest.raises(gb.UsageError, match="track_arrivals=True"):
            ask(receipt)
    for ask in (other.arrivals, other.copies):
        with pytest.raises(gb.UsageError, match="no entry that was written in this cluster"):
            ask(receipt)
