"""Finds the files that a run has read from outside its archive, which prevent reusing its row."""

import csv
import os
import site
import sys
import sysconfig
import zoneinfo
from contextlib import suppress
from importlib.util import source_from_cache
from pathlib import Path
from typing import Any

SYSTEM_FOLDERS = "/proc", "/sys", "/etc", "/usr/share", "/usr/lib", "/System/Library"
CONDA_FOLDERS = "etc", "fonts", "lib", "Library", "share", "ssl"
"""The folders of a conda environment with what other installations take from the system."""
FONT_CACHE = "fontlist-v*.json"
"""The file that `import matplotlib.pyplot` reads in the user's home folder."""
CODE_FOLDER = Path(__file__).parents[3]
"""The folder that contains the package: the unpacked archive."""
LIBRARY_FOLDERS = {"site-packages", "dist-packages"}


class Reads:
    """Collects the files that this process reads through Python."""

    def __init__(self) -> None:
        self._is_input: dict[str, bool] = {}  # false if the process wrote the file first
        libraries = sysconfig.get_path("stdlib"), *site.getsitepackages(), site.USER_SITE or "."
        archived = ".", str(CODE_FOLDER)
        self._system = _system_folders()
        self._known = [Path(folder).resolve() for folder in (*archived, *libraries, *self._system)]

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
        # This runs within imports, so it must use no name whose own import may be lazy and pending.
        self._is_input.setdefault(os.path.abspath(os.fsdecode(file)), not is_write)

    def unarchived(self) -> list[str]:
        """Return the files outside the run's archive, the installed libraries and the system."""
        paths = [_source_of(path) for path, is_input in self._is_input.items() if is_input]
        others = {path for path in paths if path.is_file() and not self._is_known(path)}
        for folder in map(Path, sys.path):
            if any(path.is_relative_to(folder) for path in others):
                others -= _installed_files(folder)
        return sorted(str(path.resolve()) for path in others)

    def _is_known(self, path: Path) -> bool:
        # A system's file may be a link that leads elsewhere, as /etc/localtime does on macOS.
        if any(map(path.is_relative_to, self._system)) or path.match(FONT_CACHE):
            return True
        target = path.resolve()
        if LIBRARY_FOLDERS.intersection(target.parts):  # also those of another environment
            return True
        return any(map(target.is_relative_to, self._known))


def _source_of(path: str) -> Path:
    """Return the module that a file of cached bytecode stands for, or else the file itself."""
    if path.endswith(".pyc"):
        with suppress(ValueError):  # not in a cache
            return Path(source_from_cache(path))
    return Path(path)


def _system_folders() -> list[str]:
    """Return the folders with the system's own data, such as time zones and certificates."""
    folders = [*SYSTEM_FOLDERS, *zoneinfo.TZPATH]
    if sys.platform == "win32":
        folders.append(os.environ["SYSTEMROOT"])
    if Path(sys.base_prefix, "conda-meta").is_dir():
        folders += [os.path.join(sys.base_prefix, folder) for folder in CONDA_FOLDERS]
    return folders


def _installed_files(folder: Path) -> set[Path]:
    """Return the files that an installer has put into a folder, as `pip install --target` does."""
    files = set()
    for record in folder.glob("*.dist-info/RECORD"):
        lines = record.read_text(encoding="utf-8").splitlines()
        files |= {folder / row[0] for row in csv.reader(lines) if row}
    return files
