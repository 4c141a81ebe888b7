"""Child process of one run: reads a JSON request on stdin, and prints the JSON result.

Every result passes this boundary, which keeps other output away from it, converts the measures, and
notes what the run has read. The process exits when its parent does.
"""

import csv
import gc
import json
import os
import signal
import site
import sys
import sysconfig
import traceback
from contextlib import suppress
from importlib import import_module
from importlib.util import source_from_cache
from math import isnan
from pathlib import Path
from threading import Thread
from typing import Any, SupportsFloat

from gossipbook.errors import UsageError
from gossipbook.experiments.worlds import MissingFeature, Unsupported, module_of
from gossipbook.experiments.worlds._settings import RunSettings

SYSTEM_FOLDERS = "/proc", "/sys", "/etc", "/usr/share", "/usr/lib"
CODE_FOLDER = Path(__file__).parents[3]
"""The folder that contains the package: the unpacked archive."""
LIBRARY_FOLDERS = {"site-packages", "dist-packages"}


def main() -> None:
    """Execute one request."""
    request = json.loads(sys.stdin.readline())
    Thread(target=_exit_with_parent, daemon=True).start()
    signal.signal(signal.SIGTERM, _exit_quietly)
    output = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)
    sys.path += request["path"]
    reads = Reads()
    sys.addaudithook(reads.on_audit_event)
    result = execute(request)
    result["unarchived"] = result.get("unarchived", []) + reads.unarchived()
    result["modules"] = _module_files()
    sys.stdout.flush()
    print(json.dumps(result), file=output, flush=True)
    gc.freeze()  # collecting the cluster at exit would take a tenth of a short run's time


def _exit_with_parent() -> None:
    """End this process and its children when the parent closes stdin, or exits."""
    os.read(0, 1)
    if hasattr(os, "killpg"):
        with suppress(ProcessLookupError):  # not started as the leader of a group
            os.killpg(os.getpid(), signal.SIGTERM)
    os._exit(1)


def _exit_quietly(number: int, frame: object) -> None:
    """Unwind a cancelled run, so that it cleans up, and discard any traceback."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), 2)
    sys.exit(128 + number)


def _module_files() -> list[str]:
    """Return the files from which gossipbook's modules were imported."""
    files = []
    for name, module in sys.modules.copy().items():
        file = getattr(module, "__file__", None) if _is_ours(name) else None
        if file:
            files.append(file)
    return files


def _is_ours(module_name: str) -> bool:
    return module_name.partition(".")[0] == "gossipbook"


def execute(request: dict[str, Any]) -> dict[str, Any]:
    """Run the requested harness. The result has the key "measures" on success, "lacks" if the
    package lacks a required feature, and "error" otherwise. With "check", nothing runs: the
    result has "unused" for each of those settings.
    """
    settings = RunSettings(request["settings"], request["seed"], request.get("pickles"))
    try:
        harness = import_module(module_of(request["world"]))
        if "check" in request:
            planned = [RunSettings(values, 1, request["pickles"]) for values in request["check"]]
            return {"unused": [sorted(harness.check(values)) for values in planned]}
        measures = harness.run(settings, request["seed"])
        return {
            "measures": {str(name): _plain(name, value) for name, value in measures.items()},
            "unused": sorted(settings.unused),
            "unarchived": sorted(settings.unpickled),
        }
    except Exception as error:
        return _failure(error)


class Reads:
    """Collects the files that this process reads through Python."""

    def __init__(self) -> None:
        self._is_input: dict[str, bool] = {}  # false if the process wrote the file first
        libraries = sysconfig.get_path("stdlib"), *site.getsitepackages(), site.USER_SITE or "."
        archived = ".", str(CODE_FOLDER)
        self._known = [
            Path(folder).resolve() for folder in (*archived, *libraries, *SYSTEM_FOLDERS)
        ]

    def on_audit_event(self, event: str, arguments: tuple[Any, ...]) -> None:
        if event == "open":
            file, _, flags = arguments
            self._record(file, is_write=bool(flags & (os.O_WRONLY | os.O_TRUNC)))
        elif event == "sqlite3.connect":
            (database,) = arguments
            self._record(database, is_write=False)

    def _record(self, file: Any, *, is_write: bool) -> None:
        if isinstance(file, int):  # a descriptor, which is open already
            return
        path = os.path.abspath(os.fsdecode(file))
        if path.endswith(".pyc"):
            with suppress(ValueError):  # not in a cache
                path = source_from_cache(path)
        self._is_input.setdefault(path, not is_write)

    def unarchived(self) -> list[str]:
        """Return the files outside the run's archive, the installed libraries and the system."""
        paths = [Path(path) for path, is_input in self._is_input.items() if is_input]
        others = {path for path in paths if path.is_file() and not self._is_known(path.resolve())}
        for folder in map(Path, sys.path):
            if any(path.is_relative_to(folder) for path in others):
                others -= _installed_files(folder)
        return sorted(str(path.resolve()) for path in others)

    def _is_known(self, path: Path) -> bool:
        if LIBRARY_FOLDERS.intersection(path.parts):  # also those of another environment
            return True
        return any(map(path.is_relative_to, self._known))


def _installed_files(folder: Path) -> set[Path]:
    """Return the files that an installer has put into a folder, as `pip install --target` does."""
    files = set()
    for record in folder.glob("*.dist-info/RECORD"):
        lines = record.read_text(encoding="utf-8").splitlines()
        files |= {folder / row[0] for row in csv.reader(lines) if row}
    return files


def _plain(name: str, value: Any, *, is_sample: bool = False) -> Any:
    """Convert a measure for JSON. NaN marks an unavailable measure, and becomes None."""
    if hasattr(value, "tolist"):  # NumPy
        value = value.tolist()
    if value is None or isinstance(value, int) or (isinstance(value, str) and not is_sample):
        return value
    if isinstance(value, SupportsFloat):
        return None if isnan(value) else float(value)
    if isinstance(value, list | tuple) and not is_sample:
        return [_plain(name, sample, is_sample=True) for sample in value]
    if isinstance(value, dict) and not is_sample:
        return {str(key): _plain(name, item) for key, item in value.items()}
    raise UsageError(
        f"the measure {name!r} contains a {type(value).__name__}; "
        "return a number, a list of numbers, or text"
    )


def _failure(error: BaseException) -> dict[str, str]:
    """Describe an expected error in one sentence, and any other error by its traceback."""
    cause = error
    while isinstance(cause, BaseExceptionGroup):  # raised by a nursery
        cause = cause.exceptions[0]
    lacks_module = isinstance(cause, ImportError) and _is_ours(str(cause.name))
    if lacks_module or isinstance(cause, MissingFeature):
        return {"lacks": str(cause)}
    if isinstance(cause, ModuleNotFoundError):
        remedy = "install it there, or list its file in `inputs`"
        return {"error": f"{sys.executable} cannot import {cause.name}; {remedy}"}
    if isinstance(cause, Unsupported | UsageError):
        return {"error": str(cause)}
    if isinstance(cause, FileNotFoundError):
        error.add_note("A run's directory has only the files that the scenario lists in `inputs`.")
    # Without the run's own directory, equal failures of several runs are reported once.
    return {"error": "".join(traceback.format_exception(error)).replace(os.getcwd() + os.sep, "")}


if __name__ == "__main__":
    main()
