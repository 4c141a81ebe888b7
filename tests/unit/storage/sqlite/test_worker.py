"""The store's worker thread."""

import socket
import threading
from collections.abc import Iterator
from threading import Event, get_ident

import pytest
import trio
from support.virtual_time import real_time

from gossipbook.storage.sqlite.worker import Worker

pytestmark = real_time

TIMEOUT_S = 10


@pytest.fixture
def worker() -> Iterator[Worker]:
    worker = Worker()
    yield worker
    worker.end()


async def test_jobs_run_in_one_worker_thread_and_return_results(
    worker: Worker,
) -> None:
    idents = {await worker.run(get_ident) for _ in range(100)}
    assert len(idents) == 1
    assert get_ident() not in idents


async def test_job_error_is_raised_and_next_job_runs(worker: Worker) -> None:
    with pytest.raises(ZeroDivisionError):
        await worker.run(lambda: 1 // 0)
    assert await worker.run(lambda: 1) == 1


async def test_job_cancelled_before_start_does_not_run(worker: Worker) -> None:
    done: list[int] = []
    with trio.CancelScope() as scope:
        scope.cancel()
        await worker.run(lambda: done.append(1))
    assert await worker.run(lambda: list(done)) == []


async def test_started_job_completes_despite_cancellation(worker: Worker) -> None:
    release = Event()

    async def cancel_and_release(scope: trio.CancelScope) -> None:
        scope.cancel()
        await trio.sleep(0.05)
        release.set()

    async with trio.open_nursery() as nursery:
        with trio.CancelScope() as scope:
            nursery.start_soon(cancel_and_release, scope)
            assert await worker.run(lambda: release.wait(TIMEOUT_S))


async def test_result_of_interrupted_job_is_not_returned_for_the_next_job(worker: Worker) -> None:
    """Ctrl-C can interrupt the wait for a job."""
    assert await worker.run(lambda: "first") == "first"
    assert worker._wakeup is not None
    worker._jobs.append(lambda: None)
    worker._wakeup.send(b"\0")
    assert await worker.run(lambda: "next") == "next"


async def test_end_stops_the_thread(worker: Worker) -> None:
    thread = await worker.run(threading.current_thread)
    worker.end()
    with trio.fail_after(TIMEOUT_S):
        while thread.is_alive():
            await trio.sleep(0.01)


async def test_idle_thread_outlives_the_default_socket_timeout(worker: Worker) -> None:
    socket.setdefaulttimeout(0.001)
    try:
        first = await worker.run(get_ident)
    finally:
        socket.setdefaulttimeout(None)
    await trio.sleep(0.05)
    assert await worker.run(get_ident) == first
