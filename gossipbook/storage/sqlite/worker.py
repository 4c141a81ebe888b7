"""A thread for the blocking calls of a store, one after the other.

``trio.to_thread`` serves any number of tasks, and takes nearly twice the processor time to hand
over one call. An order that comes alone would pay all of that.
"""

from __future__ import annotations

import os
import socket
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from threading import Thread
from typing import TypeVar

import trio

from gossipbook.errors import StoreError
from gossipbook.util.clocks import is_virtual_time
from gossipbook.util.descriptors import close_on_fork

T = TypeVar("T")


class Worker:
    """Runs calls in its thread; in virtual time, when nothing may take real time, in the caller's
    thread."""

    def __init__(self) -> None:
        self._jobs: deque[Callable[[], None]] = deque()
        self._bell: socket.socket | None = None  # rung for every job, and back when it is done
        self._process_id = os.getpid()

    @property
    def is_inherited(self) -> bool:
        """Whether this process is a forked child of the one that owns the thread."""
        return os.getpid() != self._process_id

    async def run(self, work: Callable[[], T]) -> T:
        """The result of ``work``, or what it raises. Once begun it cannot be cancelled."""
        if self.is_inherited:
            raise StoreError(
                f"this store was opened by process {self._process_id} and cannot be used after a "
                "fork; use the peer in that process only"
            )
        if is_virtual_time():
            await trio.lowlevel.checkpoint()
            return work()
        results: list[T] = []
        errors: list[BaseException] = []

        def job() -> None:
            try:
                results.append(work())
            except BaseException as error:
                errors.append(error)

        await trio.lowlevel.checkpoint_if_cancelled()
        bell = self._bell or self._start()
        self._jobs.append(job)
        bell.send(b"\0")
        while not (results or errors):  # Ctrl-C may have left the job before under way
            try:
                await trio.lowlevel.wait_readable(bell)
            except trio.Cancelled:  # what has begun goes on; most waits need no shield
                with trio.CancelScope(shield=True):
                    await trio.lowlevel.wait_readable(bell)
            bell.recv(1)
        if errors:
            raise errors.pop()
        return results[0]

    def end(self) -> None:
        """End the thread after the calls that it was given."""
        if self._bell is not None:
            self._bell.close()

    def _start(self) -> socket.socket:
        self._bell, bell = socket.socketpair()
        close_on_fork(self._bell)  # the thread ends when the last copy of it is closed
        Thread(target=self._work, args=(bell,), name="gossipbook store", daemon=True).start()
        return self._bell

    def _work(self, bell: socket.socket) -> None:
        with bell, suppress(OSError):  # the store has ended the thread
            while bell.recv(1):
                self._jobs.popleft()()
                bell.send(b"\0")
