"""Execution of benchmark runs, and storage of their results so that no run is repeated.

A run consists of a harness (the scenario key ``world``), its settings, a seed and the code under
test. When it ends, its row is appended to a file as a line of flat JSON with the settings, seed,
commit and measures. For a list-valued measure, such as a time series, the row has the median and a
second file has the whole list.

Each run gets its own process, in a directory with a copy of the code. Therefore the code can be
edited during a sweep, another commit's package can run under the current harnesses, and memory
measures cover a single run. Any ``Executor`` can start these processes: local threads, or the
workers of a Dask cluster.
"""

from __future__ import annotations

import io
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Executor, Future, ThreadPoolExecutor, wait
from contextlib import closing, contextmanager, suppress
from hashlib import sha256
from pathlib import Path
from statistics import median
from time import monotonic, time
from typing import Any, NamedTuple
from zipfile import ZIP_DEFLATED, ZipFile

from gossipbook.experiments.scenario import ROOT, ScenarioError

Row = dict[str, Any]


class Code(NamedTuple):
    """A zip archive of the package under test and the current harnesses."""

    commit: str
    digest: str
    archive: bytes


class Run(NamedTuple):
    """One execution of a harness with given settings, seed and code."""

    world: str
    settings: dict[str, Any]
    seed: int
    code: Code

    @property
    def id(self) -> str:
        """A hash of all inputs of the run, under which its result is stored."""
        identity = [self.world, self.settings, self.seed, self.code.digest]
        return sha256(json.dumps(identity, sort_keys=True).encode()).hexdigest()[:16]


def archive_codes(against: Iterable[str], *, own: Path | None = None) -> list[Code]:
    """Return a code archive of the checkout, followed by one for each commit in ``against``. The
    archives have distinct names.
    """
    others = {code.commit: code for code in (archive_code(commit, own=own) for commit in against)}
    ours = archive_code(own=own)
    return [ours._replace(commit="checkout") if ours.commit in others else ours, *others.values()]


def archive_code(commit: str | None = None, *, own: Path | None = None) -> Code:
    """Archive the package from the working tree, or from ``commit``.

    ``own`` is a user's Python file, which harnesses import as ``bench.worlds._own``. Raises
    ScenarioError if the commit does not exist or has no package.
    """
    files = _files(ROOT / "bench" / "worlds") | {"bench/__init__.py": b""}
    if commit is None:
        name = _git("describe", "--always", "--dirty", "--exclude=*").decode().strip() or "unknown"
        files |= _files(ROOT / "gossipbook")
    else:
        name = _git("rev-parse", "--short", "--verify", f"{commit}^{{commit}}").decode().strip()
        if not name:
            raise ScenarioError(f"--against {commit}: no such commit; see `git log`")
        if not (package := _git("archive", "--format=zip", name, "gossipbook")):
            raise ScenarioError(
                f"--against {commit}: this commit has no gossipbook package; use a later commit"
            )
        with ZipFile(io.BytesIO(package)) as old:
            files |= {path: old.read(path) for path in old.namelist() if not path.endswith("/")}
    files |= _files(ROOT / "gossipbook" / "experiments")
    if own is not None:
        files["bench/worlds/_own.py"] = own.read_bytes()
    digest = sha256(repr(sorted(files.items())).encode()).hexdigest()[:12]
    packed = io.BytesIO()
    with ZipFile(packed, "w", ZIP_DEFLATED) as archive:
        for path, data in files.items():
            archive.writestr(path, data)
    return Code(name, digest, packed.getvalue())


def _git(*arguments: str) -> bytes:
    """Return the standard output of git, which is empty if git fails or is not installed."""
    try:
        return subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True).stdout
    except FileNotFoundError:
        return b""


def _files(folder: Path) -> dict[str, bytes]:
    found = (path for path in sorted(folder.rglob("*")) if path.is_file())
    paths = (path for path in found if path.parent.name != "__pycache__")
    return {path.relative_to(ROOT).as_posix(): path.read_bytes() for path in paths}


def measure(archive: bytes, digest: str, request: str) -> dict[str, Any]:
    """Unpack the code, execute the request in a new process, and return the result.

    This function also runs on Dask workers, so it may use only the standard library and this
    module.
    """
    folder = _unpacked(archive, digest)
    path = os.pathsep.join(filter(None, [str(folder), os.environ.get("PYTHONPATH")]))
    process = subprocess.Popen(
        [sys.executable, "-m", "gossipbook.experiments.worlds"],
        cwd=folder,
        env={**os.environ, "PYTHONPATH": path, "PYTHONDONTWRITEBYTECODE": ""},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    with process:
        assert process.stdin is not None and process.stdout is not None
        process.stdin.write(request + "\n")
        process.stdin.flush()  # stdin stays open, so that the child exits when this process does
        output = process.stdout.read()
    if not output:
        return {"error": f"the run exited with status {process.returncode} and no result"}
    answer: dict[str, Any] = json.loads(output)
    return answer


def _unpacked(archive: bytes, digest: str) -> Path:
    """Return a temporary directory with the unpacked code. Later runs reuse the directory,
    including the compiled bytecode.
    """
    # Windows has no user ids, but each user has a separate temporary directory.
    user = os.getuid() if hasattr(os, "getuid") else None
    name = f"gossipbook-bench-{user}-"
    folder = Path(tempfile.gettempdir()) / f"{name}{digest}"
    if not folder.exists():
        for old in folder.parent.glob(f"{name}*"):
            with suppress(OSError):  # another run may be deleting it
                if time() - old.stat().st_mtime > 86_400:  # unused for a day
                    shutil.rmtree(old)
        with ZipFile(io.BytesIO(archive)) as files:
            fresh = Path(tempfile.mkdtemp(prefix=name, dir=folder.parent))
            files.extractall(fresh)
        try:
            fresh.rename(folder)
        except OSError:  # another run unpacked the code first
            shutil.rmtree(fresh)
    if user is not None and folder.stat().st_uid != user:
        raise PermissionError(f"{folder} belongs to another user; set TMPDIR to your own folder")
    os.utime(folder)
    return folder


class Rows:
    """The stored results of one scenario: a file of rows, and a file of list-valued measures."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._lists = path.with_suffix(".lists.jsonl")
        self._query_path = path.with_suffix(".question.json")
        self.by_run: dict[str, Row] = {row["run"]: row for row in _lines(path)}

    def add(self, scenario: str, run: Run, measures: dict[str, Any]) -> None:
        """Persist a run's measures. List-valued measures go to a separate file first, so they are
        complete whenever the run's result row exists.
        """
        clash = run.settings.keys() & measures.keys()
        assert not clash, f"{run.world} has measures with the names of settings: {clash}"
        lists = {name: value for name, value in measures.items() if isinstance(value, list)}
        _append(self._lists, {"run": run.id, **lists})
        medians = {name: median_or_none(value) for name, value in lists.items()}
        row: Row = {"run": run.id, "scenario": scenario, "world": run.world}
        row |= {"commit": run.code.commit, "seed": run.seed, **run.settings, **measures, **medians}
        _append(self.path, row)
        self.by_run[run.id] = row

    def record_query(self, runs: Iterable[Run]) -> None:
        """Record which runs the current command selects, so that ``latest`` can return their rows.

        Each run's commit is recorded too, because commits with identical packages share one stored
        run.
        """
        self.path.parent.mkdir(parents=True, exist_ok=True)
        query = [{"run": run.id, "commit": run.code.commit} for run in runs]
        self._query_path.write_text(json.dumps(query))

    def latest(self, *, lists: bool = False) -> list[Row]:
        """Return the stored rows of the runs last passed to ``record_query``, in the same order.

        With ``lists``, list-valued measures are returned whole instead of as medians.
        """
        query = json.loads(self._query_path.read_text()) if self._query_path.exists() else []
        query = [{"run": run} if isinstance(run, str) else run for run in query]  # earlier format
        rows = [self.by_run[run["run"]] | run for run in query if run["run"] in self.by_run]
        by_run = {entry["run"]: entry for entry in (_lines(self._lists) if lists else ())}
        return [row | by_run.get(row["run"], {}) for row in rows]


def median_or_none(values: Iterable[float | None]) -> float | None:
    """Return the median of the values that are not None, or None if there are none."""
    present = [value for value in values if value is not None]
    return median(present) if present else None


def _lines(path: Path) -> Iterator[Row]:
    """Yield the rows of a file, skipping lines that an interrupted write left incomplete."""
    for line in path.read_text().splitlines() if path.exists() else ():
        if line.startswith("{") and line.endswith("}"):
            yield json.loads(line)


def _append(path: Path, row: Row) -> None:
    """Append a row on a new line, even if the file ends in an incomplete line."""
    with path.open("ab+") as file:
        if file.tell() and file.seek(-1, os.SEEK_END) and file.read() != b"\n":
            file.write(b"\n")
        file.write(json.dumps(row).encode() + b"\n")


def execute_runs(
    runs: Sequence[Run],
    *,
    jobs: int,
    dask: str | None,
    on_result: Callable[[Run, dict[str, Any]], None],
    report: Callable[[str], None],
) -> None:
    """Execute the runs, ``jobs`` at a time, passing each result to ``on_result`` as it arrives."""
    if not runs:
        return
    started_s, finished, waiting = monotonic(), 0, iter(runs)
    pending: dict[Future[dict[str, Any]], Run] = {}

    def measure_by_value(archive: bytes, digest: str, request: str) -> dict[str, Any]:
        # Dask pickles a module-level function by name, which the cluster may be unable to import. A
        # local function is pickled by value, together with the code that it calls.
        return measure(archive, digest, request)

    with _executor(jobs, dask) as (executor, jobs):
        while True:
            while len(pending) < jobs and (run := next(waiting, None)) is not None:
                request = {"world": run.world, "settings": run.settings, "seed": run.seed}
                task = run.code.archive, run.code.digest, json.dumps(request)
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

    register_pickle_by_value(sys.modules[__name__])  # the workers need not have this file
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
        yield client.get_executor(pure=False), threads
