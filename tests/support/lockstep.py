"""Runs asyncio's thread and trio's in turns, so that a test can cancel a call at an exact step."""

import asyncio
import threading

import anyio
import trio

MAX_STEPS = 5_000


class Lockstep(trio.abc.Instrument):
    """While entered, trio's thread runs one iteration of its loop for each ``step``. Each iteration
    advances the clock by ten milliseconds. Afterwards, the clock jumps whenever trio is idle.
    """

    def __init__(self):
        self.clock = trio.testing.MockClock()
        self._is_stepping = False
        self._may_run, self._has_paused = threading.Semaphore(0), threading.Semaphore(0)

    def before_run(self):
        self._token = trio.lowlevel.current_trio_token()
        self.tasks = set()
        """The live trio tasks."""

    def task_spawned(self, task):
        self.tasks.add(task)

    def task_exited(self, task):
        self.tasks.discard(task)

    def before_io_wait(self, timeout):
        if self._is_stepping:
            self._has_paused.release()
            self._may_run.acquire()
            self.clock.jump(0.01)

    def __enter__(self):
        self._token.run_sync_soon(setattr, self, "_is_stepping", True)
        self._has_paused.acquire()
        return self

    def __exit__(self, *_):
        self._is_stepping = False
        self._token.run_sync_soon(setattr, self.clock, "autojump_threshold", 0)
        self._may_run.release()

    def step(self):
        self._token.run_sync_soon(int)  # so that trio does not wait for I/O
        self._may_run.release()
        assert self._has_paused.acquire(timeout=60)


async def run_steps(step, start, stop):
    """Run numbered steps: an even one iterates asyncio's loop, and an odd one calls ``step``."""
    for number in range(start, stop):
        if number % 2:
            step()
        else:
            await asyncio.sleep(0)


async def finish(step, awaitable):
    """Run steps until the awaitable is done, and return its result."""
    task = asyncio.ensure_future(awaitable)
    for _ in range(MAX_STEPS):
        if task.done():
            return task.result()
        await run_steps(step, 0, 2)
    raise AssertionError(f"{task} hangs")


class Cancelling:
    """One way to cancel a call, at each of its steps in turn::

        async for task in Cancelling(way, step).each_step(call):

    The ways are "once", "twice" in a row, "again later", and with an anyio "scope", which cancels
    on every iteration of the loop. The last task is the first that ends before its cancellation.
    """

    WAYS = "once", "twice", "again later", "scope"

    def __init__(self, way, step):
        self._way, self._step = way, step
        self._was_too_late = False

    async def each_step(self, call):
        for count in range(MAX_STEPS):
            yield await self.cancel_after(count, call)
            if self._was_too_late:
                assert count > 2, "the call ended before it could be cancelled"
                return

    async def cancel_after(self, count, call):
        """Return the finished task of a call that was cancelled after ``count`` steps."""
        scope = anyio.CancelScope()

        async def run():
            with scope:
                return await call()
            raise asyncio.CancelledError

        task = asyncio.create_task(run())
        await run_steps(self._step, 0, count)
        self._was_too_late = task.done()
        if self._was_too_late:
            return task
        if self._way == "scope":
            scope.cancel()
        else:
            task.cancel()
        if self._way in ("twice", "again later"):
            await run_steps(self._step, 0, 1 if self._way == "twice" else 4)
            task.cancel()
        await asyncio.sleep(0)  # trio may not get a turn before the next call
        for _ in range(MAX_STEPS):
            if task.done():
                break
            await run_steps(self._step, 1, 3)
        assert task.done(), f"a cancellation after {count} steps hangs"
        # A cancelled anyio scope lets a call end normally, and cancels the next one.
        assert task.cancelled() or self._way == "scope", f"cancellation lost after {count} steps"
        return task
