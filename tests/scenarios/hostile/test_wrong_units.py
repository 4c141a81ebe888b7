"""A visitor whose timestamps have the wrong unit, in an open network without witnesses.

Its orders are valid, and dated 1970. So each needs a replay of the whole history.
"""

from dataclasses import dataclass
from datetime import UTC, datetime
from random import Random

import pytest
from oracles.judge import judge
from reference.authors import TestAuthor
from support.repetition import repeated
from support.scenario import limit

import gossipbook as gb
from gossipbook.finality.messages import encode_message
from gossipbook.gossip.fetching import News
from gossipbook.log.clock import hlc_at
from gossipbook.log.entry import encode_run
from gossipbook.sim.adversaries import Adversary

pytestmark = pytest.mark.long

REGULAR, RETURNER, VISITOR = range(3)
GENESIS = gb.Genesis("open", [gb.Market("ONE")])
WRONG_HLC = {
    "unshifted": lambda time_ms: time_ms,
    "seconds": lambda time_ms: hlc_at(time_ms // 1_000),
}


@dataclass(kw_only=True)
class WrongUnit(Adversary):
    unit: str

    def act(self):
        self._write(WRONG_HLC[self.unit](self.peer.running.local_ms), [self._order()])


@pytest.mark.parametrize("seed", repeated(range(8), in_ci=1))
@pytest.mark.parametrize("unit", repeated([*WRONG_HLC], in_ci=1))
def test_peer_catches_up_while_the_visitor_keeps_ordering(unit, seed, monkeypatch):
    random = Random(seed)
    # Pauses of up to a second, as after 80,000 orders.
    monkeypatch.setattr("gossipbook.replica.market.REPLAY_COST_US", random.randint(60, 120))
    cluster = gb.sim.Cluster(GENESIS, peers=3, witnesses=0, seed=seed)
    for _ in range(5):
        cluster.submit(REGULAR, [limit(price=1)] * 250)
    cluster.run_for(1)
    visitor = WrongUnit(cluster, VISITOR, unit=unit, interval_s=random.uniform(0.01, 0.03))
    visitor.begin()
    returner = cluster.peers[RETURNER]
    for _ in range(3):
        cluster.crash(RETURNER)
        cluster.run_for(random.uniform(0.1, 0.5))
        order_count = 1_250 + visitor.acts
        cluster.restart(RETURNER)
        returner.replica.watched = True
        cluster.run_for(3)
        assert returner.caught_up and len(returner.commands("ONE")) >= order_count
    visitor.stop()
    cluster.run_until_converged()
    judge(cluster)


@pytest.mark.parametrize("unit", WRONG_HLC)
@pytest.mark.parametrize("start", [None, datetime(2025, 1, 1, tzinfo=UTC)])
def test_only_a_genesis_with_a_start_refuses_the_visitors_orders(start, unit):
    genesis = gb.Genesis("open", [gb.Market("ONE")], start=start)
    cluster = gb.sim.Cluster(genesis, peers=3, witnesses=0)
    cluster.run_for(1)
    regular = cluster.peers[REGULAR]
    entry = TestAuthor(9, cluster.genesis).write(hlc=WRONG_HLC[unit](regular.running.local_ms))
    cluster.peers[VISITOR].correct = False
    for link, _ in cluster.links_of(VISITOR):
        cluster.send_raw(VISITOR, link, encode_message(News((encode_run([entry]),))))
    cluster.run_for(1)
    assert regular.entry_count == (0 if start else 1)
