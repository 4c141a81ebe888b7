"""A failing Hypothesis test reports one example's log, and shrinks without a line tracer."""

import logging
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.scenario import GENESIS

from gossipbook import testing


def test_failure_has_only_its_own_log(caplog):
    report = logging.root.handlers[-1].stream

    @given(st.booleans())
    def holds(fails):
        def check(peers):
            logging.getLogger("bot").warning("fails: %s", fails)
            return not fails

        testing.run_programs(testing.Schedule(1), GENESIS, {}, check=check)

    with pytest.raises(AssertionError) as failure:
        holds()
    logging.getLogger("bot").warning("afterwards")

    notes = "".join(failure.value.__notes__)
    assert notes.count("fails: ") == notes.count("fails: True") == 1
    assert "fails" not in report.getvalue() and "afterwards" in report.getvalue()
    assert "fails: False" in caplog.text


@pytest.mark.long
def test_failure_is_not_repeated_to_explain_it():
    runs = []

    @given(st.integers())
    def holds(_):
        testing.run_programs(testing.Schedule(1), GENESIS, {}, check=runs.append)
        raise OverflowError

    with pytest.raises(OverflowError):
        holds()
    assert len(runs) < 20


def is_traced():
    if sys.version_info < (3, 12):
        return "hypothesis" in repr(sys.gettrace())
    return sys.monitoring.get_tool(3) and sys.monitoring.get_events(3)


@pytest.mark.long
def test_tracer_of_hypothesis_is_suspended_during_a_run():
    before, during, after = [], [], []

    @given(st.integers(0, 100))
    def holds(number):
        before.append(is_traced())
        testing.run_programs(
            testing.Schedule(1), GENESIS, {}, check=lambda _: during.append(is_traced())
        )
        after.append(is_traced())
        assert number < 5

    with pytest.raises(AssertionError):
        holds()
    if not any(before):
        pytest.skip("another tracer is active")
    assert not any(during) and after == before
