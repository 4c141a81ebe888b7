"""The text of events."""

import pytest

from gossipbook.gossip.framework.witness_events import FinalityStalled, WitnessStatus
from gossipbook.identity import PeerId


@pytest.mark.parametrize(
    ("present", "needed", "cause", "absence", "beginning"),
    [
        (0, 1, "offline", "offline", "0 witnesses are connected, 1 is needed; too few"),
        (1, 3, "offline", "offline", "1 witness is connected, 3 are needed; too few"),
        (3, 3, "faults", "offline", "too few witnesses are able to vote"),
        (1, 3, "faults", "indirect", "too few witnesses are able to vote"),
        (1, 3, "behind", "offline", "there are later seals"),
    ],
)
def test_stall_counts_linked_witnesses_only_if_more_links_would_help(
    present, needed, cause, absence, beginning
):
    voting = WitnessStatus(PeerId(b"a" * 32))
    away = WitnessStatus(PeerId(b"b" * 32), "away", absence=absence)
    stall = FinalityStalled(present, needed, (voting, away), cause)
    assert stall.cause_in_words.startswith(beginning)


@pytest.mark.parametrize(("cause", "advice"), [("offline", "Start the witnesses"), ("faults", "")])
def test_lost_votes_hide_no_other_remedy(cause, advice):
    witnesses = (WitnessStatus(bytes(32)), WitnessStatus(bytes([1] * 32), "lost votes"))
    remedy = FinalityStalled(present=1, needed=2, witnesses=witnesses, cause=cause).remedy
    assert remedy.startswith(advice or "Start the other members") and "`rejoin`" in remedy
