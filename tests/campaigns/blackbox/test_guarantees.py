"""Real peers keep their guarantees under generated faults, as seen through the public API."""

from collections import Counter
from itertools import chain

import pytest
from campaigns.blackbox.run import (
    autopilot_cases,
    case_of,
    cases,
    cases_with_funds,
    check_case,
    check_cases,
    fork_story,
    idle_cases,
    patient_cases,
)
from support.endings import ENDINGS

import gossipbook as gb
from gossipbook.testing import Absence, Begin, Crash, End, Leave, MarketListing, Partition, RunFor

LIST_JAM = Begin(MarketListing(gb.Market("JAM")))
FINER_JAM = Begin(MarketListing(gb.Market("JAM", "0.5", "0.2")))
FINER_TEA = Begin(MarketListing(gb.Market("TEA", "0.1", "0.1")))


@pytest.mark.long
@pytest.mark.soak
def test_guarantees_hold_in_a_few_schedules():
    counts = check_cases(cases(), draws=5, draw_seed=1)
    assert counts["trades"] and counts["retries"] and counts["cancel_orders"]


@pytest.mark.long
def test_guarantees_hold_for_a_trader_who_forks_by_accident():
    case = case_of(*fork_story(author=1, holder=2), peers=3, witnesses=1)
    runs = (check_case(case._replace(seed=seed)) for seed in range(8))  # he may happen to be idle
    assert any(counts["survived forks"] for counts in runs)


@pytest.mark.long
@pytest.mark.soak
def test_guarantees_hold_under_all_default_faults():
    effects = "trades", "retries", "refusals", "unknown outcomes", "cancel_orders"
    effects += "new symbols", "finer units", "trades in gaps"
    counts = Counter()
    for draw_seed in range(2, 10):
        if counts["trades in gaps"] < 20:  # few default schedules have a gap
            counts += check_cases(cases(("absence",)), draws=8, draw_seed=draw_seed)
        if any(counts[effect] < 20 for effect in effects):
            counts += check_cases(cases(), draws=30, draw_seed=draw_seed)
    assert all(counts[effect] >= 20 for effect in effects), counts


@pytest.mark.long
@pytest.mark.release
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
def test_guarantees_hold_when_rare_fault_coincides_with_crashes(kind, effect):
    # Not every draw has the rare effect, so further ones follow until one does.
    draws = (check_cases(cases((kind, "crash")), draws=12, draw_seed=seed) for seed in range(3, 8))
    assert any(counts[effect] for counts in draws)


@pytest.mark.long
@pytest.mark.release
def test_guarantees_hold_when_faults_strike_an_idle_network():
    counts = check_cases(idle_cases(), draws=4, draw_seed=5, shrinks=False)
    assert counts["idle links"] and counts["trades"], counts


@pytest.mark.long
def test_guarantees_hold_when_a_crash_ends_a_rest():
    crash = Begin(Crash(0)), RunFor(1_000), End(0)
    case = case_of(RunFor(10_000), *crash, peers=4, rests=True, trading_begins_s=10.5)
    counts = check_case(case)
    assert counts["seconds at rest"] > 5 and counts["trades"], counts


@pytest.mark.long
@pytest.mark.release
def test_guarantees_hold_when_a_host_and_her_guests_sleep():
    drawn = cases(("sleep", "crash"), has_guests=True)
    counts = check_cases(drawn, draws=5, draw_seed=1, shrinks=False)
    assert counts["dates after sleeps"] > counts["Sleep"] + counts["Pause"], counts
    assert counts["Sleep"] and counts["Pause"] and counts["trades"], counts


@pytest.mark.long
def test_guarantees_hold_however_programs_stop():
    stops = [(RunFor(700), Begin(Leave(1)), RunFor(100), End(number)) for number in range(5)]
    counts = check_case(case_of(*chain(*stops), peers=3, witnesses=1))
    assert all(counts[f"stops by {ending}"] for ending in ENDINGS), counts
    assert not counts["warnings at stops"]


@pytest.mark.long
@pytest.mark.release
def test_subscribers_lose_no_trade_at_a_listing():
    counts = check_cases(cases(("listing",)), draws=6, draw_seed=4)
    assert counts["new symbols"] and counts["finer units"] and counts["orders in later revisions"]


@pytest.mark.long
def test_peer_converges_after_missing_listings_in_a_partition():
    steps = RunFor(1500), Begin(Partition((0,))), LIST_JAM, FINER_TEA, FINER_JAM, RunFor(6000)
    counts = check_case(case_of(*steps, End(0)))
    assert counts["orders in later revisions"] and not counts["gaps"]


@pytest.mark.long
@pytest.mark.release
def test_member_recovers_its_trades_after_being_offline_during_listings():
    absence = Begin(Absence(0)), LIST_JAM, FINER_TEA, FINER_JAM, RunFor(3000), End(0)
    counts = check_case(case_of(RunFor(3000), *absence, RunFor(700), Begin(Crash(0)), End(4)))
    assert counts["trades in gaps"]


@pytest.mark.long
@pytest.mark.release
def test_guarantees_hold_with_funds_and_hours():
    counts = check_cases(cases_with_funds(), draws=12, draw_seed=7)
    effects = "trades", "insufficient-funds", "market-closed", "changes of hours", "closes"
    assert all(counts[effect] for effect in effects), counts


@pytest.mark.long
@pytest.mark.release
def test_guarantees_hold_in_a_patient_market():
    counts = check_cases(patient_cases(), draws=6, draw_seed=1, shrinks=False)
    assert counts["patient trades"] and counts["market-closed"] and counts["closes"], counts


@pytest.mark.long
@pytest.mark.release
def test_guarantees_hold_while_the_autopilot_changes_the_witnesses():
    counts = check_cases(autopilot_cases(), draws=5, draw_seed=1, shrinks=False)
    assert counts["trades"] and counts["other witnesses"], counts
