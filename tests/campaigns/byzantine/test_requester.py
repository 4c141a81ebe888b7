"""The autopilot withstands each act of a member's requests, and the judge finds a broken rule."""

import pytest
from campaigns.blackbox.history import Violation
from campaigns.byzantine import requester
from campaigns.byzantine.requester import ACTS, NO_OLD, NO_SEATS, play_requests
from support.repetition import distinct

from gossipbook.finality.autopilot import requests
from gossipbook.finality.autopilot.pilot import Autopilot
from gossipbook.finality.autopilot.requests import Requests
from gossipbook.replica.member_changes import MemberChange

pytestmark = pytest.mark.long


@pytest.mark.parametrize(
    ("seats", "acts"), distinct([(1, ACTS[::2]), (3, ACTS[1::2])], in_ci=1), ids=["1", "3"]
)
def test_requests_cost_little_and_honest_calls_pass(seats, acts):
    assert play_requests(0, seats=seats, acts=acts)["seconds"]


def submit_twice(autopilot, approval, submit=Autopilot._submit):
    submit(autopilot, approval)
    submit(autopilot, approval)


def includes_seats(payload, may_be_requested=requests.may_be_requested):
    return isinstance(payload, MemberChange) or may_be_requested(payload)


SABOTAGES = [
    (NO_OLD, requester.withholds_requests, (requests, "FRESH_MS", 600_000)),
    (NO_OLD, requester.replays_overtaken_changes, (Requests, "_passes", lambda *_: True)),
    (NO_SEATS, requester.asks_for_seats, (requests, "may_be_requested", includes_seats)),
    ("memory is bounded", requester.repeats_itself, (requests, "MAX_WAITING", 1_000)),
    ("a request costs", requester.asks_for_seats, (Autopilot, "_submit", submit_twice)),
    ("honest calls pass", requester.asks_for_seats, (Requests, "_must_wait", lambda *_: True)),
]


@pytest.mark.soak
@pytest.mark.parametrize(("rule", "act", "sabotage"), SABOTAGES)
def test_sabotage_is_found(rule, act, sabotage, monkeypatch):
    monkeypatch.setattr(*sabotage)
    with pytest.raises(Violation, match=f"^{rule}"):
        play_requests(0, seats=1, acts=[act])
