"""One-shot breakpoints: ends a pause when a program reaches an await for the first time.

A schedule is drawn without knowing the program, so it cannot say at what time a line runs. It says
``RunFor(2_500, until="await")`` instead, and its next step injects the fault. In this loop, three
such pauses end at the three lines in turn, and a fourth lasts its full 2.5 s::

    while True:
        await requote(peer, "TEA")
        await requote(peer, "JAM")
        await trio.sleep(1)

A trio instrument inspects each task of the program whenever it suspends. Its *place* is its call
stack, reduced to the user's lines. So each await of a helper function counts once for each caller,
and a loop has no new places after its first iteration. Each place ends one pause in a run, even if
the program restarts.

Whether the task is inside ``Peer.submit`` is part of the place, since a call may first submit and
then wait for finality. The task of ``nursery.start_soon(peer.submit, order)`` has no line of the
user's, so it takes those of the task that owns the nursery.
"""

import gc
from collections.abc import Iterator
from types import CodeType, FrameType
from typing import Any, NamedTuple

import trio

from gossipbook.peer.peer import Peer
from gossipbook.sim.schedule import RunFor
from gossipbook.testing.activity import is_user_code, program_line, program_of
from gossipbook.testing.timeline import Timeline

_SUBMIT = Peer.submit.__code__
"""All trading methods call it."""
_WRAPPERS = ("anext_awaitable", "async_generator_asend", "async_generator_athrow")
"""CPython's awaitables that have no attribute for what they wrap."""


class _Place(NamedTuple):
    peer: int
    lines: tuple[tuple[CodeType, int], ...]
    is_submit: bool


class Places(trio.abc.Instrument):
    """Plays the pauses of one run that have an ``until``, and remembers where they have ended."""

    def __init__(self, timeline: Timeline) -> None:
        self._timeline = timeline
        self._used: set[_Place] = set()
        self._pause = RunFor(0)
        self._scope = trio.CancelScope()

    async def play(self, pause: RunFor) -> None:
        self._pause, self._scope = pause, trio.CancelScope()
        trio.lowlevel.add_instrument(self)
        try:
            with self._scope:
                await trio.sleep(pause.milliseconds / 1000)
        finally:
            trio.lowlevel.remove_instrument(self)

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        peer = program_of(task)
        if peer is None or self._pause.program not in (None, peer):
            return
        has_ended = task.coro.cr_frame is None
        if has_ended or self._scope.cancel_called:
            return
        frames = list(_await_frames(task))
        own = list(filter(is_user_code, frames))
        is_submit = any(frame.f_code is _SUBMIT for frame in frames)
        if is_submit and not own:
            own = _frames_of_starter(task)
        place = _Place(peer, tuple((frame.f_code, frame.f_lineno) for frame in own), is_submit)
        if own and place not in self._used and (is_submit or self._pause.until == "await"):
            self._used.add(place)
            action = "submits" if is_submit else "waits"
            lines = ", called ".join(program_line([frame]) for frame in reversed(own))
            self._timeline.add(f"the program {action} {lines}", peer)
            self._scope.cancel()


def _frames_of_starter(task: trio.lowlevel.Task) -> list[FrameType]:
    """Return the user's frames in the nearest ancestor that has any."""
    while task.parent_nursery is not None:
        task = task.parent_nursery.parent_task
        if own := list(filter(is_user_code, _await_frames(task))):
            return own
    return []


def _await_frames(task: trio.lowlevel.Task) -> Iterator[FrameType]:
    """Yield a waiting task's frames, outermost first. trio's own walk ends at an ``anext`` that has
    a default.
    """
    awaited: Any = task.coro
    while awaited is not None:
        if type(awaited).__name__ in _WRAPPERS:
            frame, awaited = None, gc.get_referents(awaited)[0]
        elif hasattr(awaited, "cr_frame"):
            frame, awaited = awaited.cr_frame, awaited.cr_await
        elif hasattr(awaited, "ag_frame"):
            frame, awaited = awaited.ag_frame, awaited.ag_await
        elif hasattr(awaited, "gi_frame"):
            frame, awaited = awaited.gi_frame, awaited.gi_yieldfrom
        else:
            return
        if frame is not None:
            yield frame
