"""Members trade while their host is away. If they agree on one book, her return undoes no trade."""

from datetime import timedelta
from random import Random

import pytest
from oracles.judge import judge
from support.absent_host import (
    ABSENCES,
    HOST,
    agree,
    at,
    come_back,
    go_away,
    group,
    order,
    order_apart,
    trades_at,
    until_final,
)
from support.repetition import repeated

import gossipbook as gb

pytestmark = pytest.mark.long

LINKS = (
    gb.Link(latency=(0.001, 0.002)),
    gb.Link(latency=(0.01, 0.08)),
    gb.Link(latency=(0.05, 0.3)),
    gb.Link(latency=(0.01, 0.05), bandwidth=16_000),
    gb.Link(latency=(0.01, 0.05), loss=0.03),
)


@pytest.mark.parametrize("seed", repeated(range(400), in_ci=4))
def test_return_of_the_host_undoes_no_agreed_trade(seed):
    random = Random(seed)
    terms = random.choice([{}, {"closes": at(14)}, {"patient": True, "closes": at(14)}])
    expires = None if "patient" in terms else random.choice([None, timedelta(seconds=1)])
    size, link, is_open = random.randint(3, 6), random.choice(LINKS), random.random() < 0.3
    cluster = group(size, seed=seed, link=link, is_open=is_open, **terms)
    members, absence = range(1, size), ABSENCES[seed % len(ABSENCES)]
    cluster.run_for(3)
    if random.random() < 0.5:  # its expiry or the close is due on her return
        cluster.submit(1, order("buy", 52, 5, expires=expires and 4 * expires))
        until_final(cluster)
    go_away(cluster, absence)
    order_apart(cluster, members, random, count=random.choice([3, 10]), expires=expires)
    cluster.heal()
    agreed = agree(cluster, members)
    cluster.run_for(random.choice([12, 20]))
    if random.random() < 0.3:  # she first returns while nobody can reach her
        cluster.partition([HOST])
        come_back(cluster, absence)
        cluster.run_for(random.choice([0.5, 8]))
        cluster.heal()
    else:
        come_back(cluster, absence)
    until_final(cluster)
    cluster.run_until_converged()
    assert agreed and trades_at(cluster.peers[HOST], final=True) == agreed
    now_ms = cluster.peers[HOST].running.local_ms  # her links may have corrected her clock
    cluster.submit(1, order("buy", 1))
    until_final(cluster)
    assert cluster.peers[HOST].replica.sealed.time_ms >= now_ms, "time runs again"
    judge(cluster)
