"""Real peers keep their guarantees behind NAT, and on slow links."""

from dataclasses import replace

import pytest
from campaigns.blackbox.run import case_of, cases, check_case, check_cases, over_tcp

import gossipbook as gb
from gossipbook.testing import Begin, Crash, End, LinkQuality, Partition, RunFor, Undialable


@pytest.mark.long
@pytest.mark.release
def test_guarantees_hold_behind_nat_from_start_to_end():
    counts = check_cases(cases(behind_nat=True), draws=7, draw_seed=5)
    assert counts["tunnels"] and counts["trades"], counts


@pytest.mark.long
@pytest.mark.release
def test_guarantees_hold_with_slow_links_nat_and_crashes():
    counts = check_cases(cases(("nat", "latency", "bandwidth", "crash")), draws=10, draw_seed=6)
    assert counts["Undialable"] and counts["LinkQuality"] and counts["trades"], counts


@pytest.mark.long
@pytest.mark.soak
def test_guarantees_hold_over_tcp_links():
    def has_partition(case):
        return any(isinstance(fault, Partition) for fault in case.schedule.faults)

    drawn = cases(("loss", "partition", "crash")).filter(has_partition).map(over_tcp)
    counts = check_cases(drawn, draws=6, draw_seed=7)
    assert counts["schedules over TCP"] and counts["Partition"] and counts["trades"], counts


@pytest.mark.long
@pytest.mark.release
def test_tunnels_on_slow_links_recover_after_the_only_relay_loses_its_store():
    distant = Begin(LinkQuality(gb.Link(latency=(1.0, 1.1))))
    case = case_of(RunFor(3000), distant, Begin(Crash(4, "lost")), End(1), RunFor(30_000))
    counts = check_case(case._replace(schedule=replace(case.schedule, dialable=(4,))))
    assert counts["tunnels"] == 6


@pytest.mark.long
@pytest.mark.release
def test_direct_links_replace_tunnels_when_ports_reopen():
    closed = [Begin(Undialable(index)) for index in range(4)]
    restart = Begin(Crash(0)), Begin(Crash(1)), End(4), End(5), RunFor(8000)
    reopening = [End(index) for index in range(4)]
    next_dials = RunFor(gb.GossipConfig().dial_backoff_limit_us // 1_000)
    counts = check_case(case_of(RunFor(1500), *closed, *restart, *reopening, next_dials))
    assert counts["trades"] and not counts["tunnels"]
