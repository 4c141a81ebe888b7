"""``shielded`` differs from ``async with`` only in what a cancellation reaches."""

import signal
from contextlib import asynccontextmanager
from contextvars import ContextVar

import pytest
import trio
import trio.testing
from support.virtual_time import virtual_time

from gossipbook.util.contexts import background_tasks
from gossipbook.util.shielding import shielded


@asynccontextmanager
async def running(task, steps):
    async with background_tasks() as nursery:
        nursery.start_soon(task)
        try:
            yield nursery
        finally:
            steps.append("left")


@virtual_time
async def test_task_outlives_the_cancelled_block_and_ends_after_it():
    with trio.move_on_after(1) as scope:
        async with shielded(running(trio.sleep_forever, [])) as nursery:
            try:
                await trio.sleep_forever()
            finally:
                with trio.CancelScope(shield=True):
                    await trio.sleep(1)
                assert nursery.child_tasks
    assert scope.cancelled_caught and not nursery.child_tasks


@virtual_time
async def test_failing_task_cancels_the_block_before_the_context_is_left():
    async def fail():
        await trio.sleep(1)
        raise OSError("broken")

    steps = []
    with pytest.raises(ExceptionGroup) as caught:
        async with shielded(running(fail, steps)):
            try:
                await trio.sleep(60)
            except trio.Cancelled:
                with trio.CancelScope(shield=True):
                    await trio.sleep(1)
                steps.append("cleaned up")
                raise
    assert steps == ["cleaned up", "left"]
    assert [*map(type, caught.value.exceptions)] == [OSError]


@pytest.mark.parametrize("place", ["entering", "block", "leaving"])
@pytest.mark.parametrize("ending", [OSError, trio.TooSlowError, KeyboardInterrupt])
def test_error_timeout_and_ctrl_c_arrive_unwrapped_and_at_once(place, ending):
    @trio.lowlevel.enable_ki_protection
    async def reach(here):
        if here != place:
            return
        if ending is OSError:
            raise OSError("broken")
        if ending is KeyboardInterrupt:
            signal.raise_signal(signal.SIGINT)
        await trio.sleep(60)

    @asynccontextmanager
    async def context():
        await reach("entering")
        yield
        await reach("leaving")

    async def main():  # trio raises Ctrl-C in the main task
        with pytest.raises(ending), trio.fail_after(2):
            async with shielded(context()):
                await reach("block")
        assert trio.current_time() == (2 if ending is trio.TooSlowError else 0)

    handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
    finally:
        signal.signal(signal.SIGINT, handler)


@virtual_time
async def test_context_shares_its_variables_and_sees_the_blocks_exception():
    variable = ContextVar("variable")

    @asynccontextmanager
    async def context():
        variable.set("session")
        try:
            yield
        except KeyError as error:
            raise OSError(*error.args) from None

    with pytest.raises(OSError, match="session"):
        async with shielded(context()):
            raise KeyError(variable.get())
