"""Runs and their rows: each result is kept at once, and not measured again.

A run is a world, its settings, a seed and the code under test. Its row is a line of JSON, appended
when the run ends: flat, with every setting, the seed, the commit and all measures. A list (a curve
over time, single deliveries) stands there as its median, and whole in a file beside it.

Each run has a process of its own, in a folder with a copy of the code. So a sweep may go on while
the code is edited, another commit's package runs under today's worlds, and memory is that of one
run. Any ``Executor`` can start these processes: threads here, or the workers of a Dask cluster.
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

from bench.scenario import ScenarioError

ROOT = Path(__file__).resolve().parent.parent

Row = dict[str, Any]


class Code(NamedTuple):
    """The package under test, with the worlds of today."""

    commit: str
    digest: str
    archive: bytes


class Run(NamedTuple):
    """One measurement to make."""

    world: str
    settings: dict[str, Any]
    seed: int
    code: Code

    @property
    def id(self) -> str:
        """A hash, equal for runs that would measure the same."""
        what = [self.world, self.settings, self.seed, self.code.digest]
        return sha256(json.dumps(what, sort_keys=True).encode()).hexdigest()[:16]


def codes_of(against: Iterable[str], *, own: Path | None = None) -> list[Code]:
    """Return the checkout's code, followed by that of each other commit, with distinct names."""
    others = {code.commit: code for code in (code_of(commit, own=own) for commit in against)}
    ours = code_of(own=own)
    return [ours._replace(commit="checkout") if ours.commit in others else ours, *others.values()]


def code_of(commit: str | None = None, *, own: Path | None = None) -> Code:
    """The package as it stands here, or as it was at a commit. Raises ScenarioError.

    ``own``: a file of the user's, which worlds import as ``bench.worlds._own``.
    """
    files = _files(ROOT / "bench" / "worlds") | {"bench/__init__.py": b""}
    files["hostile/strangers.py"] = (ROOT / "tests/hostile/strangers.py").read_bytes()
    if commit is None:
        name = _git("describe", "--always", "--dirty", "--exclude=*").decode().strip() or "unknown"
        files |= _files(ROOT / "gossipbook")
    else:
        name = _git("rev-parse", "--short", "--verify", f"{commit}^{{commit}}").decode().strip()
        if not name:
            raise ScenarioError(f"--against {commit}: git knows no such commit; see `git log`")
        if not (package := _git("archive", "--format=zip", name, "gossipbook")):
            raise ScenarioError(f"--against {commit}: it has no gossipbook; give a later commit")
        with ZipFile(io.BytesIO(package)) as old:
            files |= {path: old.read(path) for path in old.namelist() if not path.endswith("/")}
    if own is not None:
        files["bench/worlds/_own.py"] = own.read_bytes()
    digest = sha256(repr(sorted(files.items())).encode()).hexdigest()[:12]
    packed = io.BytesIO()
    with ZipFile(packed, "w", ZIP_DEFLATED) as archive:
        for path, data in files.items():
            archive.writestr(path, data)
    return Code(name, digest, packed.getvalue())


def _git(*arguments: str) -> bytes:
    """The output of git; empty if git fails or is not installed."""
    try:
        return subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True).stdout
    except FileNotFoundError:
        return b""


def _files(folder: Path) -> dict[str, bytes]:
    found = (path for path in sorted(folder.rglob("*")) if path.is_file())
    paths = (path for path in found if path.parent.name != "__pycache__")
    return {path.relative_to(ROOT).as_posix(): path.read_bytes() for path in paths}


def measure(archive: bytes, digest: str, request: str) -> dict[str, Any]:
    """Unpack the code, and let a fresh process answer the request.

    This runs on Dask workers too, so it uses nothing but the standard library and this module.
    """
    folder = _unpacked(archive, digest)
    path = os.pathsep.join(filter(None, [str(folder), os.environ.get("PYTHONPATH")]))
    process = subprocess.Popen(
        [sys.executable, "-m", "bench.worlds"],
        cwd=folder,
        env={**os.environ, "PYTHONPATH": path, "PYTHONDONTWRITEBYTECODE": ""},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    with process:
        assert process.stdin is not None and process.stdout is not None
        process.stdin.write(request + "\n")
        process.stdin.flush()  # stdin stays open: the process ends when this one does
        output = process.stdout.read()
    if not output:
        return {"error": f"the process ended with status {process.returncode} and no answer"}
    answer: dict[str, Any] = json.loads(output)
    return answer


def _unpacked(archive: bytes, digest: str) -> Path:
    """Return a temporary folder with the code. Later runs reuse it, and its bytecode."""
    # Windows has no user ids, but a temporary folder for each user.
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
        except OSError:  # another run was faster
            shutil.rmtree(fresh)
    if user is not None and folder.stat().st_uid != user:
        raise PermissionError(f"{folder} belongs to another user; set TMPDIR to your own folder")
    os.utime(folder)
    return folder


class Rows:
    """The rows of one scenario in a file, lists beside them."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._lists = path.with_suffix(".lists.jsonl")
        self._question = path.with_suffix(".question.json")
        self.by_run: dict[str, Row] = {row["run"]: row for row in _lines(path)}

    def add(self, scenario: str, run: Run, measures: dict[str, Any]) -> None:
        """Keep the measures of a run. Lists are written first, so that a row proves them
        complete."""
        clash = run.settings.keys() & measures.keys()
        assert not clash, f"{run.world} measures what is a setting: {clash}"
        lists = {name: value for name, value in measures.items() if isinstance(value, list)}
        _append(self._lists, {"run": run.id, **lists})
        middles = {name: middle(value) for name, value in lists.items()}
        row: Row = {"run": run.id, "scenario": scenario, "world": run.world}
        row |= {"commit": run.code.commit, "seed": run.seed, **run.settings, **measures, **middles}
        _append(self.path, row)
        self.by_run[run.id] = row

    def ask(self, runs: Iterable[Run]) -> None:
        """Remember which runs answer the latest question, and for which commit: commits with equal
        packages share their runs."""
        self.path.parent.mkdir(parents=True, exist_ok=True)
        asked = [{"run": run.id, "commit": run.code.commit} for run in runs]
        self._question.write_text(json.dumps(asked))

    def answer(self, *, lists: bool = False) -> list[Row]:
        """The existing rows of the latest question, in its order; with ``lists``, whole lists
        instead of medians."""
        asked = json.loads(self._question.read_text()) if self._question.exists() else []
        asked = [{"run": run} if isinstance(run, str) else run for run in asked]  # earlier format
        rows = [self.by_run[run["run"]] | run for run in asked if run["run"] in self.by_run]
        found = {one["run"]: one for one in (_lines(self._lists) if lists else ())}
        return [row | found.get(row["run"], {}) for row in rows]


def middle(values: Iterable[float | None]) -> float | None:
    """The median; None if there are no values."""
    known = [value for value in values if value is not None]
    return median(known) if known else None


def _lines(path: Path) -> Iterator[Row]:
    """The complete lines: an interrupted write may have left part of one."""
    for line in path.read_text().splitlines() if path.exists() else ():
        if line.startswith("{") and line.endswith("}"):
            yield json.loads(line)


def _append(path: Path, row: Row) -> None:
    """Append a line, even after an incomplete one."""
    with path.open("ab+") as file:
        if file.tell() and file.seek(-1, os.SEEK_END) and file.read() != b"\n":
            file.write(b"\n")
        file.write(json.dumps(row).encode() + b"\n")


def carry_out(
    runs: Sequence[Run],
    *,
    jobs: int,
    dask: str | None,
    done: Callable[[Run, dict[str, Any]], None],
    tell: Callable[[str], None],
) -> None:
    """Make the runs, ``jobs`` at a time; hand over each answer as it comes, and report progress."""
    if not runs:
        return
    started_s, finished, waiting = monotonic(), 0, iter(runs)
    pending: dict[Future[dict[str, Any]], Run] = {}

    def measure_anywhere(archive: bytes, digest: str, request: str) -> dict[str, Any]:
        # Dask pickles a module's function by its name, which a cluster may be unable to import.
        # A local function has no such name, so its code is sent, with the code that it calls.
        return measure(archive, digest, request)

    with _executor(jobs, dask) as (executor, jobs):
        while True:
            while len(pending) < jobs and (run := next(waiting, None)) is not None:
                request = {"world": run.world, "settings": run.settings, "seed": run.seed}
                task = run.code.archive, run.code.digest, json.dumps(request)
                pending[executor.submit(measure_anywhere, *task)] = run
            if not pending:
                return
            for future in wait(pending, 30, FIRST_COMPLETED).done:
                done(pending.pop(future), _answer_of(future))
                finished += 1
            passed_s = monotonic() - started_s
            left_s = passed_s / max(1, finished) * (len(runs) - finished)
            left = f"; about {left_s:,.0f} s left" if finished and left_s else ""
            tell(f"{finished} of {len(runs)} runs, {passed_s:,.0f} s{left}")


def _answer_of(future: Future[dict[str, Any]]) -> dict[str, Any]:
    """Return a run's answer. A full disk or a lost worker fails this run, and not the others."""
    try:
        return future.result()
    except Exception as error:
        return {"error": f"{type(error).__name__}: {error}"}


@contextmanager
def _executor(jobs: int, dask: str | None) -> Iterator[tuple[Executor, int]]:
    """An executor, and how many runs it takes at a time: threads here, or the workers of a
    cluster."""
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
