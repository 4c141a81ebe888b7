"""Runs tests against mutants. The tests are collected once, and each trial is a forked process.

A test kills a mutant if it fails or exceeds its CPU time, and passes unmutated. Only CPU time is
limited, and a failure must repeat, so a busy machine kills nothing.
"""

import faulthandler
import gc
import os
import resource
import signal
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, as_completed
from contextlib import suppress
from multiprocessing import get_context
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import pytest
from _pytest.runner import runtestprotocol
from _pytest.warnings import catch_warnings_for_item
from hypothesis.internal.conjecture.engine import ConjectureRunner
from mutants import mutations
from mutants.mutations import Mutant

SLOWDOWN, SLACK_S = 4, 3.0
"""A mutated test may take this multiple of its unmutated CPU time, plus the slack."""

BLOCKED_S = 120
"""The real time after which a test is abandoned, without a verdict."""

MEMORY_BYTES = 6 * 2**30
PASSED, BLOCKED, FAILED, TOO_SLOW = 0, 1, 2, -signal.SIGPROF

_items: dict[str, pytest.Item] = {}


class Candidate(NamedTuple):
    test: str
    """The id of a test, or of a file or function with several."""
    cpu_s: float = 0.0
    """Its unmutated CPU time, if that is known."""


class _Run(NamedTuple):
    status: int
    last: int
    cpu_s: float


def run_trials(
    plans: dict[Mutant, list[Candidate]], report: Callable[[Mutant, str | None], None], jobs: int
) -> None:
    """Report the first of each mutant's candidates that kills it. Soak tests are omitted."""

    class Plugin:
        def pytest_runtestloop(self, session) -> bool:
            _items.clear()
            _items.update((item.nodeid, item) for item in session.items)
            mutations.loaded_functions()
            gc.freeze()
            with ProcessPoolExecutor(jobs, get_context("fork")) as pool:
                trials = {pool.submit(_find_killer, *plan): plan[0] for plan in plans.items()}
                for trial in as_completed(trials):
                    report(trials[trial], trial.result())
            return True

    files = {candidate.test.split("::")[0] for plan in plans.values() for candidate in plan}
    files = sorted(filter(os.path.exists, files)) or [__file__]
    options = ["-qq", "--tb=line", "--capture=sys", "-m", "not soak", "-p", "no:cacheprovider"]
    options += ["-W", "ignore::pytest.PytestAssertRewriteWarning"]
    status = pytest.main([*options, *files], [Plugin()]) if plans else pytest.ExitCode.OK
    if status not in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED):
        raise SystemExit(f"the trials have failed: {status!r}")


def _find_killer(mutant: Mutant, plan: list[Candidate]) -> str | None:
    untried = [Candidate(test, cpu_s) for name, cpu_s in plan for test in _tests_of(name)]
    while untried:
        status, last, _ = _run(mutant, untried)
        suspect, untried = untried[last], untried[last + 1 :]
        if status not in (PASSED, BLOCKED) and _is_killer(mutant, suspect.test):
            return suspect.test
    return None


def _tests_of(name: str) -> list[str]:
    if name in _items:
        return [name]
    return [test for test in _items if test.startswith((f"{name}::", f"{name}["))]


def _is_killer(mutant: Mutant, test: str) -> bool:
    control = _run(None, [Candidate(test, BLOCKED_S)])
    if control.status != PASSED:
        return False
    return _run(mutant, [Candidate(test, control.cpu_s)]).status in (FAILED, TOO_SLOW)


def _run(mutant: Mutant | None, candidates: list[Candidate]) -> _Run:
    """Run tests in a child process, until one does not pass."""
    with TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        progress = Path(folder, "progress")
        if (pid := os.fork()) == 0:
            status = FAILED
            try:
                status = _run_here(mutant, candidates, progress)
            finally:
                os._exit(status)
        _, status, usage = os.wait4(pid, 0)
        with suppress(ProcessLookupError):
            os.killpg(pid, signal.SIGKILL)  # whatever its tests have started
        assert progress.exists(), f"cannot apply {mutant}"
        cpu_s = usage.ru_utime + usage.ru_stime
        return _Run(os.waitstatus_to_exitcode(status), progress.stat().st_size - 1, cpu_s)


def _run_here(mutant: Mutant | None, candidates: list[Candidate], progress: Path) -> int:
    os.setsid()
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES, MEMORY_BYTES))
    nowhere = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nowhere, 1)
    os.dup2(nowhere, 2)
    ConjectureRunner.shrink_interesting_examples = lambda _: None
    items = [_items[candidate.test] for candidate in candidates]
    items[0].config._tmp_path_factory._basetemp = progress.parent
    if mutant is not None:
        mutations.apply(mutant)
    for candidate, item, following in zip(candidates, items, [*items[1:], None], strict=True):
        with progress.open("ab") as file:
            file.write(b".")
        signal.setitimer(signal.ITIMER_PROF, SLOWDOWN * candidate.cpu_s + SLACK_S)
        faulthandler.dump_traceback_later(BLOCKED_S, file=nowhere, exit=True)
        with catch_warnings_for_item(item.config, item.ihook, "runtest", item):
            reports = runtestprotocol(item, log=False, nextitem=following)
        if any(report.failed for report in reports):
            return FAILED
    return PASSED
