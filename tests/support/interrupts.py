"""Sends Ctrl-C to a trio program at a chosen line of the package, to try each line in turn."""

import gc
import signal
import sys
from contextlib import contextmanager
from pathlib import Path

import gossipbook

PACKAGE = str(Path(gossipbook.__file__).parent)
HANG_S = 30


class Hangs(BaseException):
    """The program has not ended after Ctrl-C."""


def lines_of(run, *folders):
    """Return the lines of these subpackages that ``run()`` executes in this thread, in order."""
    lines = {}
    with _tracing(folders, lines.setdefault):
        run()
    return list(lines)


def outcome_of_ctrl_c(run, line):
    """Call ``run()``, and send Ctrl-C when it first reaches the line. Return the type of the
    exception that ends it, or None. If the line is not reached, return KeyboardInterrupt too.
    """
    sent = []

    def interrupt(reached):
        if reached == line and not sent:
            sent.append(line)
            signal.raise_signal(signal.SIGINT)

    def give_up(*_):
        raise Hangs

    previous = signal.signal(signal.SIGALRM, give_up)
    signal.alarm(HANG_S)
    try:
        with _tracing([line[0]], interrupt):
            run()
    except BaseException as error:
        return type(error)
    finally:
        signal.alarm(0)
        signal.signal(signal.SIGALRM, previous)
        gc.collect()  # so that a leak is blamed on this line
    return None if sent else KeyboardInterrupt


@contextmanager
def _tracing(paths, on_line):
    prefixes = tuple(str(Path(PACKAGE, path)) for path in paths)

    def trace(frame, event, _):
        if not frame.f_code.co_filename.startswith(prefixes):
            return None
        if event == "line":
            on_line((frame.f_code.co_filename[len(PACKAGE) + 1 :], frame.f_lineno))
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        yield
    finally:
        sys.settrace(previous)
