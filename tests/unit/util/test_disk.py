"""File and directory sync on each platform."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from gossipbook.util import disk
from gossipbook.util.disk import sync_descriptor, sync_folder


def failing(number: int) -> object:
    def fail(*_: object) -> None:
        raise OSError(number, os.strerror(number))

    return fail


@pytest.mark.parametrize("number", [errno.EINVAL, errno.ENOTSUP, errno.EBADF])
def test_sync_folder_ignores_unsupported_fsync(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    monkeypatch.setattr(os, "fsync", failing(number))
    sync_folder(tmp_path)


@pytest.mark.parametrize("number", [errno.EACCES, errno.EPERM])
def test_sync_folder_ignores_directory_that_cannot_be_opened(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    """Windows cannot open any directory."""
    monkeypatch.setattr(os, "open", failing(number))
    sync_folder(tmp_path)


@pytest.mark.parametrize("number", [errno.EIO, errno.ENOSPC])
def test_sync_folder_raises_on_disk_failure(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    monkeypatch.setattr(os, "fsync", failing(number))
    with pytest.raises(OSError, match=os.strerror(number)):
        sync_folder(tmp_path)


class MacOS:
    """A fake macOS `fcntl` module, whose drive may or may not support F_FULLFSYNC."""

    F_FULLFSYNC = 51

    def __init__(self, *, is_supported: bool) -> None:
        self.asked: list[int] = []
        self._is_supported = is_supported

    def fcntl(self, descriptor: int, request: int) -> None:
        self.asked.append(request)
        if not self._is_supported:
            raise OSError(errno.ENOTSUP, "Operation not supported")


@pytest.mark.parametrize("is_supported", [True, False])
def test_macos_uses_full_fsync_and_falls_back_to_fsync(
    monkeypatch: pytest.MonkeyPatch, is_supported: bool
) -> None:
    system, synced = MacOS(is_supported=is_supported), []
    monkeypatch.setattr(disk, "fcntl", system)
    monkeypatch.setattr(os, "fsync", synced.append)
    sync_descriptor(7)
    assert (system.asked, synced) == ([51], [] if is_supported else [7])
