"""Propagation tracking, verified against the messages sent and the peers' logs."""

from collections import Counter

import pytest
from support.repetition import repeated
from support.scenario import GENESIS, limit, trade

import gossipbook as gb
from gossipbook.finality.messages import decode_message
from gossipbook.gossip.fetching import News
from gossipbook.log.entry import decode_run
from gossipbook.sim.arrivals import Arrival
from gossipbook.sim.sent_message import SentMessage, fate_of


class Observer:
    """Records the contents of all logs after each step, and the entries in all messages."""

    def __init__(self, cluster: gb.sim.Cluster) -> None:
        self.held_since: dict[tuple[bytes, int], float] = {}  # by entry and peer
        self.deliveries_seen: list[
            tuple[bytes, int, int, float]
        ] = []  # entry, sender, receiver, time
        self.carriers: list[tuple[bytes, SentMessage]] = []
        cluster.on_step(self._scan_logs)
        cluster.on_message(self._record_message)

    def _scan_logs(self, cluster: gb.sim.Cluster) -> None:
        for peer in cluster.peers:
            if peer.alive:
                for log in peer.replica.logs.values():
                    for entry in log.entries:
                        self.held_since.setdefault((entry.id, peer.index), cluster.now)

    def _record_message(self, message: SentMessage) -> None:
        if message.kind == "News":
            news = decode_message(message.data, max_size=message.size_bytes)
            assert isinstance(news, News)
            for run in news.runs:
                for entry in decode_run(run, GENESIS.network_id):
                    self.carriers.append((entry.id, message))
                    self.deliveries_seen += [
                        (entry.id, message.sender, message.receiver, at_s)
                        for at_s in message.arrives_s
                    ]


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(4), in_ci=1))
def test_only_the_delivery_that_is_appended_counts_as_first_arrival(
    seed: int,
) -> None:
    link = gb.Link(loss=0.2, duplication=0.1, reordering=0.2)
    cluster = gb.sim.Cluster(
        GENESIS, peers=12, seed=seed, link=link, verify_delay=(0, 0.01), track_arrivals=True
    )
    cluster.run_for(1)
    observer = Observer(cluster)
    trade(cluster, 30, at=[0, 1, 2])
    cluster.run_until_converged(60)
    cluster.run_for(2)
    deliveries = Counter(  # a frame that arrives on a closed link is not delivered
        (entry, message.receiver)
        for entry, message in observer.carriers
        for _ in fate_of(message).received_s
    )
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
            assert arrival.at_s == observer.held_since[receipt.entry_id, arrival.peer]
            assert arrival.sender is not None
            assert arrival.hops == hops[arrival.sender] + 1
            assert any(
                (entry, sender, receiver) == (receipt.entry_id, arrival.sender, arrival.peer)
                and at_s <= arrival.at_s
                for entry, sender, receiver, at_s in observer.deliveries_seen
            )
        longest = max(longest, *hops.values())
        copies = Counter(copy.peer for copy in cluster.copies(receipt))
        for peer in range(12):
            delivered = deliveries[receipt.entry_id, peer]
            assert copies[peer] == delivered - (peer != author.peer)
    assert longest >= 2
    assert sum(len(cluster.copies(receipt)) for receipt in cluster.receipts) > 30


def test_out_of_order_entry_arrives_when_its_predecessor_does() -> None:
    """The entry's recorded sender is the peer that delivered it, not the peer that later delivered
    its predecessor.
    """
    cluster = gb.sim.Cluster(GENESIS, peers=3, track_arrivals=True)
    cluster.run_for(1)
    cluster.peers[0].outgoing = lambda data: data[1] != 0  # drop its News messages
    first = cluster.submit(0, limit())
    cluster.run_for(0.1)
    cluster.peers[0].outgoing = None
    second = cluster.submit(0, limit())
    cluster.run_for(3)
    first_arrivals, second_arrivals = (
        {arrival.peer: arrival for arrival in cluster.arrivals(receipt)}
        for receipt in (first, second)
    )
    assert first_arrivals.keys() == second_arrivals.keys() == {0, 1, 2}
    assert all(first_arrivals[peer].at_s == second_arrivals[peer].at_s for peer in (1, 2))
    assert first_arrivals[1].at_s > 1.11
    assert {second_arrivals[1].sender, second_arrivals[2].sender} == {0}


def test_arrival_tracking_preserves_the_trace_and_appears_in_the_transcript() -> None:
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


def test_first_arrival_is_recorded_when_the_author_persists_the_entry() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=3, track_arrivals=True)
    cluster.run_for(1)
    pending = cluster.submit_nowait(1, limit())
    while not pending.done:
        cluster.step()
    assert pending.receipts is not None
    assert cluster.arrivals(pending.receipts[0]) == (Arrival(1, cluster.now, None, 0),)


def test_arrivals_require_tracking_and_a_receipt_from_the_same_cluster() -> None:
    untracked, other = gb.sim.Cluster(GENESIS), gb.sim.Cluster(GENESIS, seed=1, track_arrivals=True)
    receipt = untracked.submit(0, limit())
    for query in (untracked.arrivals, untracked.copies):
        with pytest.raises(gb.UsageError, match="track_arrivals=True"):
            query(receipt)
    for query in (other.arrivals, other.copies):
        with pytest.raises(gb.UsageError, match="was not issued by this cluster"):
            query(receipt)


def test_batch_with_a_long_array_header_reaches_the_gossiper_and_counts_as_copies() -> None:
    cluster = gb.sim.Cluster(
        GENESIS, peers=2, gossiper=gb.sim.Gossiper, repair=False, track_arrivals=True
    )
    cluster.run_for(1)
    receipts = [cluster.submit(0, limit()) for _ in range(42)]
    scattered = sorted(cluster.gossiper_of(0).entries)[::2]  # 21 runs
    for _ in range(2):
        cluster.gossiper_of(0).push(1, scattered)
        cluster.run_for(0.1)
    assert sorted(cluster.gossiper_of(1).entries) == scattered
    assert [len(cluster.copies(receipt)) for receipt in receipts] == [1, 0] * 21
