"""Real peers keep their guarantees under generated faults, as seen through the public API."""

from itertools import chain

import pytest
from campaigns.blackbox.run import case_of, cases, cases_with_funds, check_case, check_cases
from support.endings import ENDINGS
from support.repetition import repeated

import gossipbook as gb
from gossipbook.testing import Absence, Begin, Crash, End, Leave, MarketListing, Partition, RunFor

LIST_JAM = Begin(MarketListing(gb.Market("JAM")))
FINER_JAM = Begin(MarketListing(gb.Market("JAM", "0.5", "0.2")))
FINER_TEA = Begin(MarketListing(gb.Market("TEA", "0.1", "0.1")))


@pytest.mark.long
def test_guarantees_hold_in_a_few_schedules():
    counts = check_cases(cases(), draws=5, draw_seed=1)
    assert counts["trades"] and counts["retries"] and counts["cancel_orders"]


@pytest.mark.long
@pytest.mark.soak
def test_guarantees_hold_under_all_default_faults():
    counts = check_cases(cases(), draws=150, draw_seed=2)
    counts += check_cases(cases(("absence",)), draws=8, draw_seed=2)  # few defaults have a gap
    effects = "trades", "retries", "refusals", "unknown outcomes", "cancel_orders"
    effects += "new symbols", "finer units", "trades in gaps"
    assert all(counts[effect] >= 20 for effect in effects), counts


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "effect"),
    [
        ("lost_store", "wipes"),
        pytest.param("disk_full", "refusals", marks=pytest.mark.soak),
        pytest.param("clock", "ClockOffset", marks=pytest.mark.soak),
        pytest.param("absence", "gaps", marks=pytest.mark.soak),
        pytest.param("membership", "ended keys", marks=pytest.mark.soak),
    ],
)
@pytest.mark.parametrize("draws", repeated([12, 25], in_ci=1))
def test_guarantees_hold_when_rare_fault_coincides_with_crashes(kind, effect, draws):
    counts = check_cases(cases((kind, "crash")), draws=draws, draw_seed=3)
    assert counts[effect], counts


@pytest.mark.long
def test_guarantees_hold_however_programs_stop():
    stops = [(RunFor(700), Begin(Leave(1)), RunFor(100), End(number)) for number in range(5)]
    counts = check_case(case_of(*chain(*stops), peers=3, witnesses=1))
    assert all(counts[f"stops by {ending}"] for ending in ENDINGS), counts
    assert not counts["warnings at stops"]


@pytest.mark.long
def test_subscribers_lose_no_trade_at_a_listing():
    counts = check_cases(cases(("listing",)), draws=6, draw_seed=4)
    assert counts["new symbols"] and counts["finer units"] and counts["orders in later revisions"]


@pytest.mark.long
def test_peer_converges_after_missing_listings_in_a_partition():
    steps = RunFor(1500), Begin(Partition((0,))), LIST_JAM, FINER_TEA, FINER_JAM, RunFor(6000)
    counts = check_case(case_of(*steps, End(0)))
    assert counts["orders in later revisions"] and not counts["gaps"]


@pytest.mark.long
def test_member_recovers_its_trades_after_being_offline_during_listings():
    absence = Begin(Absence(0)), LIST_JAM, FINER_TEA, FINER_JAM, RunFor(3000), End(0)
    counts = check_case(case_of(RunFor(3000), *absence, RunFor(700), Begin(Crash(0)), End(4)))
    assert counts["trades in gaps"]


@pytest.mark.long
def test_guarantees_hold_with_funds_and_hours():
    counts = check_cases(cases_with_funds(), draws=12, draw_seed=7)
    effects = "trades", "insufficient-funds", "market-closed", "changes of hours", "closes"
    assert all(counts[effect] for effect in effects), counts
