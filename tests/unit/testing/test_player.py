"""Neither the player of real peers nor the simulator's passes over a wrong step in silence."""

import pytest
from support.scenario import GENESIS

import gossipbook as gb
from gossipbook.sim.strategies import run_schedule
from gossipbook.testing import Begin, Crash, End, RunFor, Schedule, Submit, run_programs

BID = gb.LimitOrder("ONE", "buy", price=1, quantity=1)


@pytest.mark.parametrize(
    ("step", "in_simulator"),
    [
        (Crash(1), gb.UsageError),
        (BID, gb.UsageError),
        ((RunFor(1), RunFor(2)), gb.UsageError),
        (None, gb.UsageError),
        (End(0), KeyError),
        (Begin(Crash(7)), IndexError),
        (Submit(7, (BID,)), IndexError),
    ],
)
def test_both_players_report_a_wrong_step(step, in_simulator):
    schedule = Schedule(2, steps=(step,))
    with pytest.raises(gb.UsageError, match=r"cannot play|there is no peer 7"):
        run_programs(schedule, GENESIS, {})
    if in_simulator is gb.UsageError:
        with pytest.raises(gb.UsageError, match=r"give a fault as Begin") as error:
            run_schedule(schedule, GENESIS)
        assert repr(step) in str(error.value)
    else:
        with pytest.raises(in_simulator) as error:
            run_schedule(schedule, GENESIS)
        assert f"{step!r}: peers are 0 to 1" in error.value.__notes__[0]


def test_real_peers_refuse_a_delay_that_only_the_simulator_has():
    with pytest.raises(gb.UsageError, match=r"verify_delay=.* cannot be applied"):
        run_programs(Schedule(2, verify_delay=(0, 0.01)), GENESIS, {})
