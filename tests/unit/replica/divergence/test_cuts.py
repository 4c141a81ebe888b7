"""Peers rehash (scrub) their books periodically to detect memory corruption. Markets are scrubbed
in rotation, so the cost per second is constant.
"""

from collections import Counter

import pytest
from reference.authors import GENESIS, START_MS, TestAuthor, at, buy
from support.scenario import events_of, limit

import gossipbook as gb
from gossipbook.book.matching import MatchingEngine
from gossipbook.log.seal import Seal
from gossipbook.replica.market import ReplicaSettings
from gossipbook.storage.restoring import new_replica


def idle_cluster(*, markets: int, used: range, witnesses: int) -> gb.sim.Cluster:
    """Return a cluster of two peers, with a resting order in each market listed in ``used``."""
    genesis = gb.Genesis("idle", [gb.Market(f"M{index}") for index in range(markets)])
    cluster = gb.sim.Cluster(genesis, peers=2, witnesses=witnesses, seed=1)
    cluster.run_for(0.5)
    cluster.submit(0, [limit(quantity=5, market=f"M{index}") for index in used])
    cluster.run_for(4)
    return cluster


def count_calls(monkeypatch: pytest.MonkeyPatch, method: str) -> Counter[str]:
    """Count the calls of an engine's method by market."""
    counts, original = Counter[str](), getattr(MatchingEngine, method)

    def counting(engine: MatchingEngine, *arguments: int) -> object:
        counts[engine.market.symbol] += 1
        return original(engine, *arguments)

    monkeypatch.setattr(MatchingEngine, method, counting)
    return counts


@pytest.mark.parametrize("witnesses", [0, 2])
def test_four_non_empty_markets_are_rehashed_per_second_in_rotation(
    witnesses: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    used = range(0, 30, 3)
    cluster = idle_cluster(markets=30, used=used, witnesses=witnesses)
    scrubs, cuts = count_calls(monkeypatch, "scrub"), cluster.peers[0].replica.cuts
    now_ms = (cluster.epoch_us + cluster.now_us) // 1_000
    for second in (1, 1, 2, 3, 3, 4, 5):
        cuts.recent(local_ms=now_ms + 1_000 * second, count=1)
    assert scrubs == {f"M{index}": 2 for index in used}


def test_idle_peer_recomputes_digests_only_for_rehashed_markets(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster = idle_cluster(markets=30, used=range(30), witnesses=2)
    scrubs, digests = count_calls(monkeypatch, "scrub"), count_calls(monkeypatch, "digest")
    cluster.run_for(3)
    assert scrubs and digests == scrubs


@pytest.mark.parametrize("witnesses", [0, 2])
@pytest.mark.parametrize("market", ["M0", "M11"])
def test_idle_network_repairs_corruption_in_any_market(market: str, witnesses: int) -> None:
    cluster = idle_cluster(markets=12, used=range(12), witnesses=witnesses)
    assert cluster.corrupt(1, market)
    cluster.run_for(8)  # three passes of scrubbing, and the comparison
    healed = [event for event in events_of(cluster, 1, gb.Divergence) if event.status == "healed"]
    assert [event.market for event in healed] == [market]
    assert cluster.peers[1].book(market) == cluster.peers[0].book(market)


def test_cut_is_recorded_at_the_first_seal_of_each_second() -> None:
    replica = new_replica(GENESIS.changed(witnesses=[TestAuthor(1).author]))
    for number, offset_ms in enumerate((1_000, 1_999, 2_000, 2_001, 5_500), 1):
        time_ms = START_MS + offset_ms
        replica.seal(Seal.make(replica.genesis.network_id, number, replica.sealed.id, time_ms, []))
        replica.apply_pending(now_us=time_ms * 1_000, local_ms=time_ms)
    assert [cut.number for cut in replica.cuts.kept()] == [1, 3, 5]


def cuts_beside_tails(tails: list[int], *, gap_us: int) -> tuple[list[int], int]:
    """Commit the first seals of eight seconds, ``gap_us`` apart, while each market has a tail of
    this many orders. Return the numbers of the cuts, and how many commands were rolled back.
    """
    author = TestAuthor(1)
    replica = new_replica(
        GENESIS.changed(witnesses=[author.author]), ReplicaSettings(free_undo=100)
    )
    author.network_id = network_id = replica.genesis.network_id
    for market, count in enumerate(tails):
        replica.add(
            [author.write(*[buy(1, market=market)] * count, hlc=at(market))], local_ms=START_MS
        )
    for number in range(1, 9):
        time_ms = START_MS + 1_000 * number
        replica.seal(Seal.make(network_id, number, replica.sealed.id, time_ms, []))
        replica.apply_pending(now_us=number * gap_us, local_ms=time_ms)
    return [cut.number for cut in replica.cuts.kept()], replica.undone_count


@pytest.mark.parametrize(
    ("tails", "gap_us", "numbers"),
    [
        pytest.param([100], 0, [1, 2, 3, 4, 5, 6, 7, 8], id="cheap cuts are not paced"),
        pytest.param([200], 0, [], id="a burst"),
        pytest.param([100, 100], 0, [], id="tails add up"),
        pytest.param([200], 2_399, [3, 5, 7], id="within the pause"),
        pytest.param([200], 2_400, [2, 3, 4, 5, 6, 7, 8], id="3 x 400 steps x 2 us apart"),
    ],
)
def test_expensive_cut_waits_three_times_its_cost(
    tails: list[int], gap_us: int, numbers: list[int]
) -> None:
    assert cuts_beside_tails(tails, gap_us=gap_us) == (numbers, len(numbers) * sum(tails))


@pytest.mark.long
@pytest.mark.parametrize("is_backlog_older", [False, True])
def test_returning_member_does_not_replay_its_backlog_for_each_missed_second(
    is_backlog_older: bool,
) -> None:
    cluster = idle_cluster(markets=1, used=range(1), witnesses=1)
    cluster.partition([0], [1])
    batches = [[limit(market="M0")] * 256] * 24
    for second in range(31):
        if second == (0 if is_backlog_older else 30):
            receipts = [receipt for batch in batches for receipt in cluster.submit(1, batch)]
        cluster.submit(0, limit(market="M0"))
        cluster.run_for(1)
    cluster.run_for(2)  # the guest matches its tail
    before = cluster.peers[1].replica.undone_count
    cluster.heal()
    cluster.run_for(15)
    assert cluster.peers[1].is_final(receipts[-1])
    assert cluster.peers[1].replica.undone_count - before <= 3 * len(receipts)


@pytest.mark.long
def test_corruption_is_repaired_while_every_cut_and_every_replay_is_expensive() -> None:
    genesis = gb.Genesis("busy", [gb.Market("M0")])
    options = {"link": gb.Link((0.2, 0.2)), "settings": ReplicaSettings(free_undo=4)}
    cluster = gb.sim.Cluster(genesis, peers=2, witnesses=2, seed=1, **options)
    cluster.run_for(3)
    cluster.submit(0, limit(quantity=5, market="M0"))
    cluster.run_for(2)
    unfilled = gb.LimitOrder("M0", "buy", price=1, quantity=1, time_in_force="ioc")
    for step in range(140):
        if step == 30:
            assert cluster.corrupt(1, "M0")
        for peer in cluster.peers:
            cluster.submit(peer.index, unfilled)
            peer.depth("M0")  # matches the tail
            assert step < 20 or peer.replica.market("M0").tail_cost > 4
        cluster.run_for(0.05)
    assert [event.status for event in events_of(cluster, 1, gb.Divergence)] == ["claimed", "healed"]
