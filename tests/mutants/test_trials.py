"""The mutation runner credits a kill only to a test that the mutant makes fail."""

import pytest
from mutants import mutations, sample
from support.programs import ROOT, run_python

TESTS = """
import gc, os, time
from gossipbook.log.clock import hlc_second

gc.freeze()  # as conftest.py does
def test_passes(): hlc_second(0)
def test_always_fails(): assert False
def test_fails_once():
    if not os.path.exists("failed"):
        open("failed", "w").close()
        assert False
def test_waits_for_a_busy_machine(): time.sleep(0.7 if hlc_second(1 << 16) else 0)
def test_kills(): assert hlc_second(1 << 16) == 0
def test_spins():
    while hlc_second(1 << 16): pass
"""

PROGRAM = """
from mutants import trials
from mutants.mutations import Mutant

trials.SLACK_S = 0.5
old, new = "(hlc >> COUNTER_BITS) // 1000", "(hlc >> COUNTER_BITS) * 1000"
for name in "test_it.py", "test_it.py::test_spins", "test_it.py::test_passes":
    plans = {Mutant("log/clock.py", "hlc_second", old, new, 1): [trials.Candidate(name)]}
    trials.run_trials(plans, lambda _, killer: print("killer", killer), jobs=1)
"""


@pytest.mark.long
def test_only_a_repeatable_failure_or_a_spin_kills(tmp_path):
    (tmp_path / "test_it.py").write_text(TESTS)
    done = run_python("-c", PROGRAM, cwd=tmp_path, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
    killers = [line.split()[1] for line in done.stdout.splitlines() if line.startswith("killer")]
    assert killers == ["test_it.py::test_kills", "test_it.py::test_spins", "None"], done


def test_every_reason_belongs_to_a_drawn_mutant():
    assert sample.equivalent_ids() <= {row.mutant.id for row in sample.load()}


def test_every_killer_still_exists():
    """A mutant whose code has been rewritten is gone, and needs no killer."""
    lost = [
        f"{row.mutant.id} {row.killer}"
        for row in sample.load()
        if row.killer and not is_defined(row.killer) and mutations.exists(row.mutant)
    ]
    assert not lost, "name their new killers, with `python -m tests.mutants ID --tests FILE`"


def is_defined(test_id):
    file, *_, function = test_id.partition("[")[0].split("::")
    return (ROOT / file).exists() and f"def {function}(" in (ROOT / file).read_text("utf-8")
