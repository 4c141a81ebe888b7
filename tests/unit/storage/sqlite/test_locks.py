"""The lock of a store."""

import errno
import fcntl
import os
from pathlib import Path

import pytest

import gossipbook as gb
from gossipbook.storage.sqlite import files


def fail(code: int) -> None:
    raise OSError(code, os.strerror(code))


def test_lock_names_its_holder_until_it_is_released(tmp_path: Path) -> None:
    store = tmp_path / "me.db"
    Path(f"{store}.lock").write_text("12345678901234567890\n")  # left by a killed peer
    for _ in range(2):
        held = files.lock(store)
        with pytest.raises(gb.StoreError, match=rf"another peer \(process {os.getpid()}\)"):
            files.lock(store)
        files.unlock(held)


def test_unreadable_lock_file_still_shows_another_peer(tmp_path: Path, monkeypatch) -> None:
    held = files.lock(tmp_path / "me.db")
    with monkeypatch.context() as windows:
        windows.setattr(os, "read", lambda *_: fail(errno.EACCES))
        with pytest.raises(gb.StoreError, match=r"another peer \(process unknown\)"):
            files.lock(tmp_path / "me.db")
    files.unlock(held)


def test_lock_and_the_flock_of_released_peers_exclude_each_other(tmp_path: Path) -> None:
    with open(tmp_path / "me.db.lock", "wb") as released:
        held = files.lock(tmp_path / "me.db")
        with pytest.raises(BlockingIOError):
            fcntl.flock(released, fcntl.LOCK_EX | fcntl.LOCK_NB)
        files.unlock(held)
        fcntl.flock(released, fcntl.LOCK_EX | fcntl.LOCK_NB)
        with pytest.raises(gb.StoreError, match="in use by another peer"):
            files.lock(tmp_path / "me.db")
