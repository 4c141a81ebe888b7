"""The worker thread that runs a store's blocking calls, one at a time.

``trio.to_thread`` is not used, because it needs nearly twice the CPU time per call. That overhead
matters when orders are written one by one.
"""

import os
import socket
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from threading import Lock, Thread, Timer

import trio

from gossipbook.errors import StoreError
from gossipbook.storage.environment import explain
from gossipbook.util.clocks import is_virtual_time
from gossipbook.util.descriptors import close_on_fork


class Worker:
    """A dedicated thread for blocking calls. Under virtual time, calls run in the caller's thread
    instead.
    """

    def __init__(self) -> None:
        self._jobs: deque[Callable[[], None]] = deque()
        self._wakeup: socket.socket | None = None  # one byte per job, and one back when it is done
        self._process_id = os.getpid()
        self._turn = Lock()  # held during a job, and during the deferred call
        self._timer: Timer | None = None

    @property
    def is_inherited(self) -> bool:
        """Whether this process is a forked child of the process that started the worker thread."""
        return os.getpid() != self._process_id

    async def run[T](self, work: Callable[[], T]) -> T:
        """Run ``work``, and return its result or raise its error. Work that has started cannot be
        cancelled.
        """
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
        wakeup = self._wakeup or self._start()
        self._jobs.append(job)
        wakeup.send(b"\0")
        while not (results or errors):  # after Ctrl-C, the previous job may still be running
            try:
                await trio.lowlevel.wait_readable(wakeup)
            except trio.Cancelled:  # a started job must finish; shield only when needed
                with trio.CancelScope(shield=True):
                    await trio.lowlevel.wait_readable(wakeup)
            wakeup.recv(1)
        if errors:
            raise errors.pop()
        return results[0]

    def defer(self, work: Callable[[], None], *, delay_s: float) -> None:
        """Run ``work`` between two jobs after a delay, also if the event loop is blocked then.

        Only a job or deferred work may call this. It does nothing if a call is already deferred,
        or under virtual time.
        """
        if self._timer is None and self._wakeup is not None:
            timer = Timer(delay_s, self._run_deferred, [work])
            timer.name, timer.daemon = "gossipbook store timer", True
            with suppress(RuntimeError):  # no thread starts while the interpreter exits
                timer.start()
                self._timer = timer

    def end(self) -> None:
        """Stop the thread once the submitted calls have finished, and drop a deferred call."""
        if self._wakeup is not None:
            self._wakeup.close()

    def _start(self) -> socket.socket:
        try:
            self._wakeup, wakeup = socket.socketpair()
        except OSError as error:
            raise StoreError(f"the store's thread cannot be started: {explain(error)}") from error
        for end in (self._wakeup, wakeup):
            end.setblocking(True)  # a new socket has the program's ``socket.setdefaulttimeout``
        close_on_fork(self._wakeup)  # the thread ends when the last copy of it is closed
        Thread(target=self._work, args=(wakeup,), name="gossipbook store", daemon=True).start()
        return self._wakeup

    def _work(self, wakeup: socket.socket) -> None:
        with wakeup, suppress(OSError):  # raised if the store has closed its end
            while wakeup.recv(1):
                with self._turn:
                    self._jobs.popleft()()
                wakeup.send(b"\0")
        with self._turn:
            if self._timer is not None:
                self._timer.cancel()

    def _run_deferred(self, work: Callable[[], None]) -> None:
        with self._turn:
            self._timer = None
            work()
