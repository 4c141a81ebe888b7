"""Only the drawing of schedules needs Hypothesis."""

import pytest
from support.programs import run_python

SCRIPT = """
import sys
sys.modules["hypothesis"] = None
import gossipbook as gb
from gossipbook import testing

print(testing.run_programs(testing.Schedule(peers=1), gb.Genesis("test", [gb.Market("TEA")]), {}))
testing.schedules
"""


@pytest.mark.long
def test_written_schedule_runs_and_drawing_one_names_the_extra():
    done = run_python("-c", SCRIPT)
    assert "the peers have converged" in done.stdout
    assert "pip install '.[testing]'" in done.stderr
