"""A fork server that starts test processes quickly, by importing everything once.

``ForkServer`` is the client. It starts a subprocess with the fault-injection library preloaded,
which runs each task in a forked child and kills the child at its deadline. Run as a program, this
file is the server: it reads one JSON task per line from standard input, and replies with the
child's exit status.
"""

import json
import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from types import TracebackType
from typing import Any

TESTS = Path(__file__).parents[2]

HANG_TIMEOUT_S = 60.0
"""The time after which a process that is still running is considered hung."""

PRELOADED = (
    "gossipbook.peer.open_peers",
    "gossipbook.peer.final.runtime",
    "gossipbook.peer.offline.continuation",
)
"""Modules that gossipbook imports on first use, so that every forked process would import them."""


@dataclass(frozen=True)
class ExitStatus:
    """The exit status of a process. ``code`` is the exit code, or the negated signal number."""

    code: int
    hung: bool
    seconds: float


class ForkServer:
    """A context manager that runs tasks in processes with disk fault injection."""

    def __init__(self, library: Path, *, sabotage: str = "") -> None:
        """Start the server. With the name of a ``sabotage``, all its processes have that bug."""
        paths = [str(TESTS.parent), str(TESTS)]
        self._process = subprocess.Popen(
            [sys.executable, str(Path(__file__)), sabotage],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env={**os.environ, "LD_PRELOAD": str(library), "PYTHONPATH": os.pathsep.join(paths)},
        )

    def __enter__(self) -> ForkServer:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        with suppress(BrokenPipeError):
            self._process.communicate()  # the server exits at the end of its input

    def run(self, task: dict[str, Any], *, kill_after_s: float | None = None) -> ExitStatus:
        """Run a task in a new process, and kill it if it still runs after ``kill_after_s``."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(json.dumps({"task": task, "kill_after_s": kill_after_s}) + "\n")
        self._process.stdin.flush()
        answer = self._process.stdout.readline()
        assert answer, f"the fork server ended with {self._process.wait()}"
        return ExitStatus(**json.loads(answer))


# -------------------------------------------------------------------- server


def serve(sabotage: str) -> None:
    """Run the tasks from standard input until it is closed."""
    import gc

    from campaigns.crash import child, continuation, ledger
    from support.tiny_windows import inherit_tiny_windows

    inherit_tiny_windows()
    for module in PRELOADED:
        import_module(module)
    if sabotage:
        from campaigns.crash.sabotage import SABOTAGES
        from pytest import MonkeyPatch
        from support.edits import plant

        plant(SABOTAGES[sabotage].bug, MonkeyPatch())

    programs = dict.fromkeys(continuation.SCENARIOS, continuation)
    programs |= dict.fromkeys(ledger.SCENARIOS, ledger)
    gc.collect()
    gc.freeze()  # keeps the collector from touching, and so copying, shared pages
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGCHLD})
    for line in sys.stdin:
        request = json.loads(line)
        started = time.monotonic()
        pid = os.fork()
        if pid == 0:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGCHLD})
            task = request["task"]
            _run_child(programs.get(task["scenario"], child), task)
        code, hung = _wait(pid, request["kill_after_s"])
        status = {"code": code, "hung": hung, "seconds": time.monotonic() - started}
        print(json.dumps(status), flush=True)


def _run_child(child: Any, task: dict[str, Any]) -> None:
    code = 1
    try:
        import faulthandler
        import traceback

        log = os.open(Path(task["folder"], "child.log"), os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        os.dup2(log, 1)
        os.dup2(log, 2)
        faulthandler.dump_traceback_later(HANG_TIMEOUT_S - 5, file=sys.stderr)
        try:
            code = child.run(task)
        except BaseException:
            traceback.print_exc()
    finally:
        sys.stderr.flush()
        os._exit(code)


def _wait(pid: int, kill_after_s: float | None) -> tuple[int, bool]:
    """Wait for the child, killing it at the deadline. Return its exit code and whether it hung."""
    signal.sigtimedwait({signal.SIGCHLD}, HANG_TIMEOUT_S if kill_after_s is None else kill_after_s)
    ended, status = os.waitpid(pid, os.WNOHANG)
    if ended == 0:
        os.kill(pid, signal.SIGKILL)
        _, status = os.waitpid(pid, 0)
        signal.sigtimedwait({signal.SIGCHLD}, 0)
    return os.waitstatus_to_exitcode(status), ended == 0 and kill_after_s is None


if __name__ == "__main__":
    serve(sys.argv[1])
