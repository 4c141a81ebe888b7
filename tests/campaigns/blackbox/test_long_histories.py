"""Schedules with long histories pass, and find the bugs that only such histories show."""

import pytest
from campaigns.blackbox.history import Violation
from campaigns.blackbox.run import check_cases, long_cases
from support.repetition import distinct

from gossipbook.replica.deferrals import Deferrals
from gossipbook.replica.second_digests import SecondDigests

pytestmark = pytest.mark.long


def play(*, witnesses, draws):
    drawn = long_cases(networks=[(max(3, witnesses), witnesses, None)])
    return check_cases(drawn, draws=draws, draw_seed=1, shrinks=False)


@pytest.mark.parametrize(("witnesses", "draws"), distinct([(0, 6), (4, 3)], in_ci=1))
def test_guarantees_hold_after_long_partitions_and_wrong_clocks(witnesses, draws):
    counts = play(witnesses=witnesses, draws=draws)
    assert counts["trades"] and counts["reads before replays"], counts


def test_own_order_that_waits_for_a_replay_is_found(monkeypatch):
    monkeypatch.setattr(Deferrals, "prompt_authors", lambda *_: [])
    with pytest.raises(Violation, match="reads its own writes"):
        play(witnesses=0, draws=20)


@pytest.mark.soak
def test_digest_of_the_wrong_second_is_found(monkeypatch):
    record = SecondDigests.record

    def skip_silently(self, second, engine, record_from):
        if second >= record_from:
            record(self, second, engine, record_from)

    monkeypatch.setattr(SecondDigests, "record", skip_silently)
    with pytest.raises(Violation, match="reports no divergence"):
        play(witnesses=0, draws=60)
