"""What has to survive a power loss is synced, by the means that each system has."""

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
def test_a_folder_that_cannot_be_synced_is_left_to_the_system(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    monkeypatch.setattr(os, "fsync", failing(number))
    sync_folder(tmp_path)


@pytest.mark.parametrize("number", [errno.EACCES, errno.EPERM])
def test_a_folder_that_cannot_be_opened_is_left_to_the_system(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    """Windows opens none."""
    monkeypatch.setattr(os, "open", failing(number))
    sync_folder(tmp_path)


@pytest.mark.parametrize("number", [errno.EIO, errno.ENOSPC])
def test_a_disk_that_fails_is_told(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    monkeypatch.setattr(os, "fsync", failing(number))
    with pytest.raises(OSError, match=os.strerror(number)):
        sync_folder(tmp_path)


class MacOS:
    """Its `fcntl`, with a drive that knows the request or not."""

    F_FULLFSYNC = 51

    def __init__(self, *, knows: bool) -> None:
        self.asked: list[int] = []
        self._knows = knows

    def fcntl(self, descriptor: int, request: int) -> None:
        self.asked.append(request)
        if not self._knows:
            raise OSError(errno.ENOTSUP, "Operation not supported")


@pytest.mark.parametrize("knows", [True, False])
def test_macos_is_asked_to_empty_the_drives_cache(
    monkeypatch: pytest.MonkeyPatch, knows: bool
) -> None:
    system, synced = MacOS(knows=knows), []
    monkeypatch.setattr(disk, "fcntl", system)
    monkeypatch.setattr(os, "fsync", synced.append)
    sync_descriptor(7)
    assert (system.asked, synced) == ([51], [] if knows else [7])
