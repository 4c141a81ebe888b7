"""Execution of runs by local threads or by the workers of a Dask cluster, with progress reports."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Executor, Future, ThreadPoolExecutor, wait
from contextlib import closing, contextmanager
from time import monotonic
from typing import Any

from gossipbook.experiments import launch
from gossipbook.experiments.rows import Run
from gossipbook.experiments.scenario import ScenarioError


def execute_runs(
    runs: Sequence[Run],
    *,
    context: dict[str, Any],
    jobs: int,
    dask: str | None,
    on_result: Callable[[Run, dict[str, Any]], None],
    report: Callable[[str], None],
) -> None:
    """Execute the runs, ``jobs`` at a time, passing each result to ``on_result`` as it arrives.

    ``context`` is added to each request.
    """
    if not runs:
        return
    started_s, finished, waiting = monotonic(), 0, iter(runs)
    pending: dict[Future[dict[str, Any]], Run] = {}
    measure = launch.measure

    def measure_by_value(archive: bytes, digest: str, request: str) -> dict[str, Any]:
        # Dask pickles a module-level function by name, which the cluster may be unable to import. A
        # local function is pickled by value, together with the code that it calls.
        return measure(archive, digest, request)

    with _executor(jobs, dask) as (executor, jobs):
        while True:
            while len(pending) < jobs and (run := next(waiting, None)) is not None:
                request = {"world": run.world, "settings": run.settings, "seed": run.seed}
                task = run.code.archive, run.code.digest, json.dumps(request | context)
                pending[executor.submit(measure_by_value, *task)] = run
            if not pending:
                return
            for future in wait(pending, 30, FIRST_COMPLETED).done:
                on_result(pending.pop(future), _result_of(future))
                finished += 1
            passed_s = monotonic() - started_s
            left_s = passed_s / max(1, finished) * (len(runs) - finished)
            left = f"; about {left_s:,.0f} s left" if finished and left_s else ""
            report(f"{finished} of {len(runs)} runs, {passed_s:,.0f} s{left}")


def _result_of(future: Future[dict[str, Any]]) -> dict[str, Any]:
    """Return a run's result. An error, such as a full disk or lost worker, fails only this run."""
    try:
        return future.result()
    except Exception as error:
        return {"error": f"{type(error).__name__}: {error}"}


@contextmanager
def _executor(jobs: int, dask: str | None) -> Iterator[tuple[Executor, int]]:
    """Yield a thread pool or a Dask executor, and the number of runs that it executes at a time."""
    if dask is None:
        with ThreadPoolExecutor(jobs) as pool:
            yield pool, jobs
        return
    from cloudpickle import register_pickle_by_value
    from distributed import Client

    register_pickle_by_value(launch)
    try:
        client = Client(dask)
    except (OSError, ValueError) as error:
        raise ScenarioError(
            f"--dask {dask}: {error}; give the address of a running scheduler, as tcp://HOST:PORT"
        ) from None
    with closing(client):
        if not (threads := sum(client.nthreads().values())):
            raise ScenarioError(
                f"--dask {dask}: the cluster has no workers; start one with `dask worker {dask}`"
            )
        yield client.get_executor(pure=False), min(jobs, threads)
