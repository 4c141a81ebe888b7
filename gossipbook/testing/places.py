"""Ends a pause when a program reaches a new place, so that the next fault strikes it there.

A place is the stack of the user's lines at which a task waits. So a helper function is a new place
for each of its callers, and a loop has no new places after its first turn. A call such as ``place``
first submits and then waits for something else, which makes two places.
"""

from types import CodeType
from typing import NamedTuple

import trio

from gossipbook.peer.peer import Peer
from gossipbook.sim.schedule import RunFor
from gossipbook.testing.activity import is_user_code, program_line, program_of
from gossipbook.testing.timeline import Timeline

_SUBMIT = Peer.submit.__code__
"""All trading methods call it."""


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
        frames = [frame for frame, _ in task.iter_await_frames()]
        own = list(filter(is_user_code, frames))
        is_submit = any(frame.f_code is _SUBMIT for frame in frames)
        place = _Place(peer, tuple((frame.f_code, frame.f_lineno) for frame in own), is_submit)
        if own and place not in self._used and (is_submit or self._pause.until == "await"):
            self._used.add(place)
            action = "submits" if is_submit else "waits"
            lines = ", called ".join(program_line([frame]) for frame in reversed(own))
            self._timeline.add(f"the program {action} {lines}", peer)
            self._scope.cancel()
