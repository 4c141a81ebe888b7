"""After consensus has lacked a quorum for minutes, it finalizes within seconds of recovery."""

import os

import pytest
from oracles.exemptions import (
    UNCONVERGED,
)
from oracles.judge import judge
from support.repetition import distinct
from support.scenario import GENESIS, limit

import gossipbook as gb
from gossipbook.randomness import SeededRandom

RECOVERY_S = 5.0
LATENCIES = [(0.001, 0.002), (0.01, 0.05), (0.08, 0.12)]
OFFLINE_FAULTS = ["crash", "leave", "cut off together", "cut off alone"]
ONLINE_FAULTS = ["wrong clock", "full disk"]


def seconds_until_final(seed: int, kind: str, *, minutes: int) -> float:
    """Disable f + 1 witnesses for ``minutes``, and return the seconds from recovery to finality."""
    random = SeededRandom(seed)
    witnesses = random.choice([4, 5, 7])
    link = gb.sim.Link(latency=random.choice(LATENCIES), loss=random.choice([0.0, 0.02]))
    cluster = gb.sim.Cluster(GENESIS, peers=witnesses, witnesses=witnesses, seed=seed, link=link)
    cluster.run_for(2)
    faulty = random.sample(list(range(witnesses)), (witnesses - 1) // 3 + 1)
    healthy = [index for index in range(witnesses) if index not in faulty]

    def order() -> None:
        side = random.choice(["buy", "sell"])
        cluster.submit(random.choice(healthy), limit(side, random.between(97, 103)))

    order()
    clock_s = random.choice([-7200, -5, 5, 7200])
    for index in faulty:
        if kind in ("crash", "leave"):
            getattr(cluster, kind)(index)
        elif kind == "wrong clock":
            cluster.set_clock_offset(index, clock_s)
        elif kind == "full disk":
            cluster.set_store_failing(index, True)
    if kind == "cut off together":
        cluster.partition(faulty)
    elif kind == "cut off alone":
        cluster.partition(*({index} for index in faulty))
    for _ in range(6):
        cluster.run_for(minutes * 10 + random.between(0, 1_000) / 1_000)
        order()
    for index in faulty:
        if kind in ("crash", "leave"):
            cluster.restart(index)
        cluster.set_clock_offset(index, 0)
        cluster.set_store_failing(index, False)
    cluster.heal()
    back_s = cluster.now
    while not all(peer.replica.oldest_unsealed_ms() is None for peer in cluster.peers):
        assert cluster.now < back_s + 60, cluster.transcript()
        cluster.run_for(0.05)
    judge(cluster, UNCONVERGED)
    return cluster.now - back_s


@pytest.mark.long
@pytest.mark.parametrize(
    ("seed", "kind"),
    distinct([(54, "cut off together"), (18, "cut off together"), (73, "cut off alone")], in_ci=1),
)
def test_finality_resumes_quickly_after_a_two_minute_partition(seed: int, kind: str) -> None:
    """Regression: these seeds took 20 s, because the redial backoff kept growing."""
    assert seconds_until_final(seed, kind, minutes=2) <= RECOVERY_S


@pytest.mark.long
@pytest.mark.release
@pytest.mark.parametrize("kind", OFFLINE_FAULTS + ONLINE_FAULTS)
def test_finality_resumes_quickly_after_long_stalls(kind: str) -> None:
    """``STALLS=100`` runs 100 stalls of each kind. The median and worst times are printed."""
    took_s = sorted(
        seconds_until_final(seed, kind, minutes=1 + seed * 7 % 25)
        for seed in range(int(os.environ.get("STALLS", "2")))
    )
    print(f"{kind}: median {took_s[len(took_s) // 2]:.1f} s, worst {took_s[-1]:.1f} s")
    assert took_s[-1] <= RECOVERY_S
