"""The thread that works for a store."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from threading import Event, get_ident

import pytest
import trio
from support.virtual_time import real_time

from gossipbook.storage.sqlite.worker import Worker

pytestmark = real_time

PATIENCE_S = 10


@pytest.fixture
def worker() -> Iterator[Worker]:
    worker = Worker()
    yield worker
    worker.end()


async def test_all_jobs_are_done_in_one_other_thread_and_their_results_come_back(
    worker: Worker,
) -> None:
    idents = {await worker.run(get_ident) for _ in range(100)}
    assert len(idents) == 1
    assert get_ident() not in idents


async def test_the_error_of_a_job_is_raised_and_the_next_job_runs(worker: Worker) -> None:
    with pytest.raises(ZeroDivisionError):
        await worker.run(lambda: 1 // 0)
    assert await worker.run(lambda: 1) == 1


async def test_cancelled_before_it_has_begun_a_job_is_not_done(worker: Worker) -> None:
    done: list[int] = []
    with trio.CancelScope() as scope:
        scope.cancel()
        await worker.run(lambda: done.append(1))
    assert await worker.run(lambda: list(done)) == []


async def test_a_job_that_has_begun_is_waited_for(worker: Worker) -> None:
    release = Event()

    async def cancel_and_release(scope: trio.CancelScope) -> None:
        scope.cancel()
        await trio.sleep(0.05)
        release.set()

    async with trio.open_nursery() as nursery:
        with trio.CancelScope() as scope:
            nursery.start_soon(cancel_and_release, scope)
            assert await worker.run(lambda: release.wait(PATIENCE_S))


async def test_a_job_left_under_way_is_not_taken_for_the_next_one(worker: Worker) -> None:
    """Ctrl-C ends the waiting for it."""
    assert await worker.run(lambda: "first") == "first"
    assert worker._bell is not None
    worker._jobs.append(lambda: None)
    worker._bell.send(b"\0")
    assert await worker.run(lambda: "next") == "next"


async def test_the_thread_ends_after_the_last_job(worker: Worker) -> None:
    thread = await worker.run(threading.current_thread)
    worker.end()
    with trio.fail_after(PATIENCE_S):
        while thread.is_alive():
            await trio.sleep(0.01)
