"""Despite write failures, a simulated store always holds a gapless log of each author."""

from types import SimpleNamespace

import pytest
from oracles.judge import judge
from oracles.stores import StoresWithoutGaps
from reference.authors import TestAuthor
from support.repetition import repeated
from support.scenario import cluster_of, limit

from gossipbook.randomness import SeededRandom


@pytest.mark.long
@pytest.mark.parametrize("number", repeated(range(20), in_ci=1))
def test_no_store_has_a_gap_under_frequent_disk_failures(number: int) -> None:
    """Disks are slow and intermittently full, and peers crash at random."""
    random = SeededRandom(number)
    cluster = cluster_of(4, seed=number, store_delay=(0.001, 0.08))
    cluster.on_step(StoresWithoutGaps())
    for _ in range(60):
        for index in range(4):
            if cluster.peers[index].alive:
                cluster.submit_nowait(index, limit("buy", 90 + random.below(20)))
        index = random.below(4)
        if random.chance(30_000):
            cluster.set_store_failing(index, not cluster.peers[index].store.failing)
        if random.chance(12_000):
            if cluster.peers[index].alive:
                cluster.crash(index)
            else:
                cluster.restart(index)
        cluster.run_for(random.between(1, 200) / 1_000)
    for peer in cluster.peers:
        cluster.set_store_failing(peer.index, False)
        if not peer.alive:
            cluster.restart(peer.index)
    cluster.run_until_converged(30)
    assert cluster.counters.writes_failed > 5 and cluster.counters.crashes > 0
    judge(cluster)
    for peer in cluster.peers:  # crash all at once, so that only stored state survives
        cluster.crash(peer.index)
    for peer in cluster.peers:
        cluster.restart(peer.index)
    cluster.run_until_converged(30)
    judge(cluster)


def test_oracle_accepts_a_store_that_regrew_in_another_order_and_finds_a_gap() -> None:
    ann, bob, cat = (
        [author.write(hlc=number + 1) for number in range(4)]
        for author in map(TestAuthor, (1, 2, 3))
    )
    store, check = SimpleNamespace(), StoresWithoutGaps()
    cluster = SimpleNamespace(peers=[SimpleNamespace(index=0, store=store)])
    for store.entries in [cat[0], bob[0]], [ann[0], bob[0], ann[1]]:
        check(cluster)
    store.entries.append(ann[3])
    with pytest.raises(AssertionError, match="holds 2 entries"):
        check(cluster)
