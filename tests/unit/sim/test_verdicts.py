"""Only None and true verdicts pass, wherever a user's check is called."""

from decimal import Decimal

import numpy as np
import pytest
import trio
from support.scenario import GENESIS

import gossipbook as gb
from gossipbook import testing
from gossipbook.sim import Cluster
from gossipbook.sim.strategies import ClusterMachine
from gossipbook.sim.verdicts import require_pass


@pytest.mark.parametrize("result", [None, True, np.True_, np.array(True), 3, Decimal(1), [GENESIS]])
def test_none_and_true_verdicts_pass(result):
    require_pass(result, "it")


@pytest.mark.parametrize("result", [False, np.False_, 0, Decimal(0), []])
def test_false_verdict_fails(result):
    with pytest.raises(AssertionError, match="it returned"):
        require_pass(result, "it")


@pytest.mark.parametrize(
    "result",
    ["too many", [np.False_], (False, "why"), {0: False}, iter([]), all, KeyError(), np.ones(2)],
)
def test_result_that_is_no_verdict_is_refused_with_its_type(result):
    with pytest.raises(gb.UsageError, match=f"a {type(result).__name__}, which is not a verdict"):
        require_pass(result, "it")


def test_run_programs_fails_on_numpys_false():
    with pytest.raises(AssertionError, match="the check returned"):
        testing.run_programs(testing.Schedule(1), GENESIS, {}, check=lambda _: np.False_)


@pytest.mark.parametrize(
    ("check", "error"), [(lambda _: False, AssertionError), (trio.sleep, gb.UsageError)]
)
def test_step_raises_for_a_false_or_async_check(check, error):
    cluster = Cluster(GENESIS, peers=2)
    cluster.on_step(check)
    with pytest.raises(error, match="on_step returned"):
        cluster.run_for(1)


@pytest.mark.parametrize("moment", [ClusterMachine.check, ClusterMachine.teardown])
def test_machine_fails_if_must_hold_returns_false(moment):
    class Broken(ClusterMachine):
        def must_hold(self):
            return False

    with pytest.raises(AssertionError, match="must_hold returned False"):
        moment(Broken())
