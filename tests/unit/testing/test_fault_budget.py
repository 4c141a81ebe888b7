"""Under the autopilot, a generated fault destroys no store or key that the quorum needs."""

from types import SimpleNamespace

import pytest
from support.planted_bugs import pasted

import gossipbook as gb
from gossipbook import testing
from gossipbook.replica.member_changes import Admit, Demote
from gossipbook.replica.membership import Proposal
from gossipbook.testing import Begin, Crash, End, KeyLoss, Leave, RunFor, Schedule
from gossipbook.testing.early_end import DrawnSteps
from gossipbook.testing.fault_budget import tolerates

A, B, C = (gb.Keypair.from_seed(bytes([number]) * 32).peer_id for number in range(3))
GENESIS = gb.Genesis("shop", [gb.Market("TEA")], members=[A], witnesses=[A], quorum="majority")
HANDOVER = RunFor(3_000), Begin(Leave(0)), End(0), RunFor(2_000)


def view(witnesses, *pending):
    proposals = [Proposal(change, (), 1) for change in pending]
    return SimpleNamespace(witnesses=witnesses, proposals=proposals, is_majority=True)


@pytest.mark.parametrize(
    ("views", "wiped", "expected"),
    [
        ([view([A])], {B}, True),
        ([view([A]), view([A, B])], {B}, False),
        ([view([A], Admit(B, True))], {B}, False),
        ([view([A, B, C])], {B}, True),
        ([view([A, B, C])], {B, C}, False),
        ([view([A, B, C], Demote(C))], {B}, False),
    ],
)
def test_loss_must_leave_a_quorum_in_each_view_and_after_pending_changes(views, wiped, expected):
    assert tolerates(views, wiped) is expected


@pytest.mark.long
@pytest.mark.parametrize(
    ("steps", "played"),
    [
        (DrawnSteps([*HANDOVER, Begin(KeyLoss(1))]), Crash(1)),
        (DrawnSteps([*HANDOVER, Begin(Crash(1, "lost")), End(1)]), Crash(1)),
        (DrawnSteps([*HANDOVER, Begin(KeyLoss(0))]), KeyLoss(0)),
        ((*HANDOVER, Begin(Crash(1, "lost"))), Crash(1, "lost")),
    ],
    ids=["key", "store", "no witness", "written"],
)
def test_only_a_drawn_loss_at_the_new_sole_witness_becomes_a_crash(steps, played):
    schedule = Schedule(2, witnesses=1, steps=steps)
    with pytest.raises(AssertionError, match="the peers have converged") as caught:
        testing.run_programs(schedule, GENESIS, {}, autopilot=True, grace=0, check=lambda _: False)
    assert pasted(caught.value).faults == [Leave(0), played]
