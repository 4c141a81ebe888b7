"""Real peers keep their guarantees under generated faults, as seen through the public API."""

import pytest
from blackbox.history import Violation
from blackbox.run import cases, check_cases, search

import gossipbook as gb
from gossipbook import testing


def test_guarantees_hold_in_a_few_schedules():
    counts = check_cases(cases(), draws=5, draw_seed=1)
    assert counts["trades"] and counts["retries"] and counts["cancel_orders"]


@pytest.mark.long
def test_guarantees_hold_under_all_default_faults():
    counts = check_cases(cases(), draws=150, draw_seed=2)
    effects = "trades", "retries", "refusals", "unknown outcomes", "cancel_orders"
    assert all(counts[effect] >= 20 for effect in effects), counts


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "effect"),
    [
        ("lost_store", "wipes"),
        ("disk_full", "refusals"),
        ("clock", "ClockOffset"),
        ("absence", "gaps"),
        ("membership", "ended keys"),
    ],
)
def test_guarantees_hold_where_a_rare_fault_meets_crashes(kind, effect):
    counts = check_cases(cases((kind, "crash")), draws=25, draw_seed=3)
    assert counts[effect], counts


@pytest.mark.long
@pytest.mark.xfail(raises=Violation, reason="a listing ends the network, and drops its last trades")
def test_subscribers_lose_no_trade_at_a_listing():
    search(
        ("listing",), lambda error: getattr(error, "rule", "") == "a subscription loses no trade"
    )


@pytest.mark.long
@pytest.mark.xfail(raises=gb.NotConverged, reason="a listing ends the network for those who see it")
def test_peer_that_is_cut_off_during_a_listing_converges():
    search(
        ("partition", "listing"),
        lambda error: isinstance(error, gb.NotConverged) and ", 0 links," in str(error),
    )


def test_listings_are_the_only_kind_left_out():
    assert set(testing.FAULT_KINDS) - set(testing.DEFAULT_FAULTS) == {"listing"}
