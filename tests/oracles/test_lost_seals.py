"""A sole witness's documented loss passes the judge, and only under its exact condition."""

import pytest
from campaigns.simulated.schedules import play_and_check
from support.edits import Edit, plant

import gossipbook as gb
from gossipbook.sim.strategies import (
    Begin,
    Crash,
    End,
    Partition,
    RunFor,
    Schedule,
    Submit,
    make_genesis,
)

pytestmark = pytest.mark.long

TEA = gb.LimitOrder("MARKET-0", "buy", price=100, quantity=1)
ONLY_PEER_1_GETS_A_SEAL = RunFor(1000), Begin(Crash(2)), Submit(1, (TEA,)), RunFor(1000)


def play(*faults, store="lost"):
    """Begin the faults, and let the witness and peer 2 restart and trade."""
    restarts = Begin(Crash(0, store)), *map(Begin, faults), End(0), End(1)
    steps = *ONLY_PEER_1_GETS_A_SEAL, *restarts, RunFor(5000), Submit(2, (TEA,)), RunFor(60_000)
    schedule = Schedule(3, gb.Link(latency=(0.001, 0.002)), (0.0005, 0.002), (0.0, 0.0), steps)
    return play_and_check(schedule, make_genesis(1), 0, witnesses=1)


@pytest.mark.parametrize("absence", [Crash(1), Partition((1,))], ids=repr)
def test_absent_holder_gives_way_and_the_run_is_judged(absence):
    run = play(absence)
    assert run.tally["stranded"] == 1
    assert run.cluster.judged_at_step and len(run.cluster.correct_peers) == 3


def test_nobody_is_stranded_if_the_holder_is_present():
    assert play().tally["stranded"] == 0


def test_witness_that_ignores_a_linked_holder_fails(monkeypatch):
    bug = Edit(
        "SealExchange.on_seals",
        "network_id, before = ",
        "if not self._replica.head(self._own_id).length:\n    return 0\nnetwork_id, before = ",
    )
    plant(bug, monkeypatch)
    with pytest.raises(AssertionError, match="which is linked to it"):
        play()


def test_witness_that_forgets_a_seal_although_its_store_is_kept_fails(monkeypatch):
    def forget_and_restart(fault, cluster):
        cluster.peers[fault.peer].store.roll_back(0)
        cluster.restart(fault.peer)

    monkeypatch.setattr(Crash, "end", forget_and_restart)
    with pytest.raises(AssertionError, match="although it has kept its store"):
        play(Crash(1), store="kept")
