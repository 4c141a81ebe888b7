"""Counts the bytecodes that each Python function executes, with ``sys.settrace``.

It uses only the standard library, so that it can count the import of gossipbook.
"""

import gc
import re
import sys
from collections import Counter
from types import FrameType
from typing import Any

COMPREHENSION = re.compile(r"(\.<locals>)?\.<(genexpr|listcomp|setcomp|dictcomp)>")
"""The part of a qualified name that is dropped, to count such code with its enclosing function."""


class Meter:
    """Counts this thread's work inside a ``with`` block, including that of other trio tasks."""

    def __init__(self) -> None:
        self._tallies: dict[int, _Tally] = {}  # by id, since code of different files can be equal

    def __enter__(self) -> None:
        self._was_collecting = gc.isenabled()
        self._earlier_trace = sys.gettrace()
        gc.disable()  # finalizers would run at varying points
        for frame in _running_frames():  # such as trio's run loop
            self._trace(frame)
        sys.settrace(self._trace)

    def __exit__(self, *exception: object) -> None:
        sys.settrace(self._earlier_trace)
        for frame in _running_frames():
            frame.f_trace = None
            frame.f_trace_lines = True
            frame.f_trace_opcodes = False
        if self._was_collecting:
            gc.enable()

    def by_function(self) -> Counter[str]:
        """Return the bytecodes of each function that has run, by "module:qualified name"."""
        counts: Counter[str] = Counter()
        for tally in self._tallies.values():
            if tally.bytecodes and tally.code.co_filename != __file__:
                counts[tally.name] += tally.bytecodes
        return counts

    def _trace(self, frame: FrameType, event: str = "call", argument: object = None) -> Any:
        """Make a frame that starts or resumes report each bytecode to its function's tally."""
        key = id(frame.f_code)
        if key not in self._tallies:
            self._tallies[key] = _Tally(frame)
        frame.f_trace = self._tallies[key].count
        frame.f_trace_lines = False
        frame.f_trace_opcodes = True  # Python ignores this unless f_trace is set
        return frame.f_trace


class _Tally:
    """The count of one code object. It keeps that object alive, so that its id stays unique."""

    __slots__ = ("bytecodes", "code", "name")

    def __init__(self, frame: FrameType) -> None:
        self.bytecodes = 0
        self.code = code = frame.f_code
        if code.co_filename == "<string>":  # such as a dataclass's methods, which name no class
            self.name = f"<generated>:{code.co_name}"
        else:
            module = frame.f_globals.get("__name__")
            self.name = f"{module}:{COMPREHENSION.sub('', code.co_qualname)}"

    def count(self, frame: FrameType, event: str, argument: object) -> None:
        if event == "opcode":
            self.bytecodes += 1


def _running_frames() -> list[FrameType]:
    frames = [sys._getframe(1)]
    while caller := frames[-1].f_back:
        frames.append(caller)
    return frames
