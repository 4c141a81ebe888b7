"""Peers rehash (scrub) their books periodically to detect memory corruption. Markets are scrubbed
in rotation, so the cost per second is constant.
"""

from collections import Counter

import pytest
from reference.authors import GENESIS, START_MS, TestAuthor
from support.scenario import events_of, limit

import gossipbook as gb
from gossipbook.book.matching import MatchingEngine
from gossipbook.log.seal import Seal
from gossipbook.replica.replica import Replica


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
    replica = Replica(GENESIS.changed(witnesses=[TestAuthor(1).author]))
    for number, offset_ms in enumerate((1_000, 1_999, 2_000, 2_001, 5_500), 1):
        time_ms = START_MS + offset_ms
        replica.seal(Seal.make(replica.genesis.network_id, number, replica.sealed.id, time_ms, []))
        replica.apply_pending(now_us=time_ms * 1_000, local_ms=time_ms)
    assert [cut.number for cut in replica.cuts.kept()] == [1, 3, 5]
