"""The guide's loops for rounds keep every bill exact, and the check notices a removed rule."""

import re

import pytest
from campaigns.blackbox.history import Violation
from campaigns.blackbox.round_markets import LOBBY, check_case, guide_loops
from campaigns.blackbox.run import Case, case_of
from support.edits import Edit, plant
from support.programs import ROOT
from support.repetition import distinct

import gossipbook as gb
from gossipbook import testing


def test_each_loop_has_at_most_ten_lines():
    _, *loops = guide_loops().strip().split("\n\n\n")
    assert [len(loop.splitlines()) <= 10 for loop in loops] == [True, True]


@pytest.mark.long
@pytest.mark.parametrize(("peers", "witnesses"), distinct([(4, 1), (5, 4)], in_ci=1))
def test_bills_equal_the_ledger_despite_a_killed_host_and_cut_off_billers(peers, witnesses):
    counts = check_case(case_of(peers=peers, witnesses=witnesses, has_guests=witnesses == 1))
    assert counts["kill the host"] == counts["cut off a biller"] == 1
    assert counts["trades"] and counts["bills of bots"] > counts["rounds"] > 1


@pytest.mark.long
@pytest.mark.release
def test_check_finds_a_host_that_lists_a_round_again(monkeypatch):
    plant(Edit("ListMarket.__post_init__", "bool(self.if_absent)", "False"), monkeypatch)
    with pytest.raises((Violation, ExceptionGroup)) as raised:
        check_case(case_of(peers=3, witnesses=1))
    assert "listed once" in repr(raised.value) or "rounds go on" in repr(raised.value)


@pytest.mark.long
def test_biller_is_cut_off_although_every_round_is_listed_after_its_close():
    slow = gb.Link(latency=(0.4, 0.4))
    counts = check_case(Case(testing.Schedule(peers=4, witnesses=4, link=slow, steps=())))
    assert counts["cut off a biller"] == 1
    assert counts["rounds"] > 1 and not counts["trades"]


def test_campaign_begins_with_the_market_that_the_guide_advises():
    page = (ROOT / "docs/guides/markets.md").read_text("utf-8")
    assert {eval(text) for text in re.findall(r'gb\.Market\("MUG-0".*?\)', page)} == {LOBBY}


@pytest.mark.long
def test_first_round_is_listed_although_the_witnesses_need_tunnels():
    """Found by ``black-box --variant=markets --seed=966350687136 --size=10``."""
    link, steps = gb.Link(latency=(0.005, 0.05)), (testing.TradeWithProgram(0),)
    schedule = testing.Schedule(peers=5, witnesses=4, dialable=(4,), link=link, steps=steps)
    assert check_case(Case(schedule, seed=3))["rounds"] > 1
