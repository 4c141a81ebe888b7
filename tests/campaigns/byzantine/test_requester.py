"""The autopilot withstands each act of a member's requests, and the judge finds a broken rule."""

import pytest
from campaigns.blackbox.history import Violation
from campaigns.byzantine import requester
from campaigns.byzantine.requester import ACTS, NO_OLD, NO_SEATS, play_requests
from support.edits import Edit, plant
from support.repetition import distinct, release_except

pytestmark = pytest.mark.long


@pytest.mark.parametrize(
    ("seats", "acts"), distinct([(1, ACTS[::2]), (3, ACTS[1::2])], in_ci=1), ids=["1", "3"]
)
def test_requests_cost_little_and_honest_calls_pass(seats, acts):
    assert play_requests(0, seats=seats, acts=acts)["seconds"]


SABOTAGES = {
    "old requests are fresh": (
        Edit("requests.FRESH_MS", ..., "600_000"),
        requester.withholds_requests,
        NO_OLD,
    ),
    "overtaken changes pass": (
        Edit("Requests._passes", ..., "return True"),
        requester.replays_overtaken_changes,
        NO_OLD,
    ),
    "seats may be requested": (
        Edit(
            "goals.may_be_requested",
            "match payload:",
            "if isinstance(payload, MemberChange):\n    return True\nmatch payload:",
        ),
        requester.asks_for_seats,
        NO_SEATS,
    ),
    "any number of requests wait": (
        Edit("requests.MAX_WAITING", ..., "1_000"),
        requester.repeats_itself,
        "memory is bounded",
    ),
    "approvals are submitted twice": (
        Edit(
            "Autopilot._submit",
            "self._review_at(",
            "again = Submit(-self._outbox.next_token(), (), approval)\n"
            "self._own.submit(again, self._outbox.now_us)\n"
            "self._review_at(",
        ),
        requester.asks_for_seats,
        "a request costs",
    ),
    "every request waits": (
        Edit("Requests._must_wait", ..., "return True"),
        requester.asks_for_seats,
        "honest calls pass",
    ),
}
"""Each bug with the act that exploits it, and the rule that it violates."""


@pytest.mark.parametrize("name", release_except(SABOTAGES, "seats may be requested"))
def test_sabotage_is_found(name, monkeypatch):
    bug, act, rule = SABOTAGES[name]
    plant(bug, monkeypatch)
    with pytest.raises(Violation, match=f"^{rule}"):
        play_requests(0, seats=1, acts=[act])
