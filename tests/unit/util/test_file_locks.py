"""File locks: this system's, and those of Windows on a fake of its API."""

import ctypes
import os
import runpy
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

import gossipbook as gb
from gossipbook.storage.sqlite import files
from gossipbook.util import file_locks


class Kernel32:
    """A fake of the locking calls of Windows, for one file."""

    def __init__(self) -> None:
        self.holders: dict[tuple[int, ...], int | None] = {}
        self.last_error = 33  # ERROR_LOCK_VIOLATION

    def LockFile(self, handle: ctypes.c_void_p, *region: int) -> bool:
        return self.holders.setdefault(region, handle.value) == handle.value

    def UnlockFile(self, handle: ctypes.c_void_p, *region: int) -> bool:
        return self.holders.pop(region) == handle.value


@pytest.fixture
def windows(monkeypatch: pytest.MonkeyPatch) -> Kernel32:
    runtime = Kernel32()
    monkeypatch.setattr(ctypes, "get_last_error", lambda: runtime.last_error, raising=False)
    with monkeypatch.context() as importing:
        importing.setattr(sys, "platform", "win32")
        importing.setattr(ctypes, "WinDLL", lambda *_, **__: runtime, raising=False)
        importing.setitem(sys.modules, "msvcrt", SimpleNamespace(get_osfhandle=int))
        module = runpy.run_path(file_locks.__file__)
    for name in ("lock_descriptor", "unlock_descriptor"):
        monkeypatch.setattr(files, name, module[name])
    for name in ("pread", "pwrite", "O_CLOEXEC"):
        monkeypatch.delattr(os, name, raising=False)
    return runtime


@pytest.mark.parametrize("system", ["native", "windows"])
def test_lock_names_its_holder_until_it_is_released(
    system: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    if system == "windows":
        request.getfixturevalue("windows")
    store = tmp_path / "me.db"
    Path(f"{store}.lock").write_text("12345678901234567890\n")  # left by a killed peer
    for _ in range(2):
        held = files.lock(store)
        with pytest.raises(gb.StoreError, match=rf"another peer \(process {os.getpid()}\)"):
            files.lock(store)
        files.unlock(held)


def test_windows_lock_leaves_the_process_id_readable(windows: Kernel32, tmp_path: Path) -> None:
    held = files.lock(tmp_path / "me.db")
    assert list(windows.holders) == [(32, 0, 1, 0)]
    files.unlock(held)
    assert not windows.holders


def test_windows_drive_without_locks_is_not_blamed_on_another_peer(
    windows: Kernel32, tmp_path: Path
) -> None:
    windows.holders[32, 0, 1, 0], windows.last_error = None, 50  # ERROR_NOT_SUPPORTED
    with pytest.raises(gb.StoreError, match="grants no lock"):
        files.lock(tmp_path / "me.db")


def test_lock_excludes_the_flock_of_released_peers(tmp_path: Path) -> None:
    fcntl = pytest.importorskip("fcntl")
    with open(tmp_path / "me.db.lock", "wb") as released:
        fcntl.flock(released, fcntl.LOCK_EX | fcntl.LOCK_NB)
        with pytest.raises(gb.StoreError, match="in use by another peer"):
            files.lock(tmp_path / "me.db")
