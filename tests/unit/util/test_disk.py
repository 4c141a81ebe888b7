"""Atomic writes, and file and directory sync on each platform."""

import errno
import os
import sqlite3
import stat
from contextlib import closing
from pathlib import Path

import pytest
from support.acls import AUDITOR_READS, DEFAULT, acl_of, let_auditor_read

import gossipbook as gb
from gossipbook.util import disk
from gossipbook.util.disk import remove_drafts, sync_descriptor, sync_folder, write_file, writing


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


@pytest.fixture
def path(tmp_path: Path):
    """Return a free path, and set the usual umask."""
    umask = os.umask(0o022)
    yield tmp_path / "file"
    os.umask(umask)


def mode_of(file: Path | int) -> int:
    return stat.S_IMODE(os.stat(file).st_mode)


@pytest.mark.parametrize("replace", [True, False])
def test_content_is_synced_before_it_gets_its_name_and_the_folder_after(path, replace, monkeypatch):
    synced = []

    def sync(descriptor):
        status = os.fstat(descriptor)
        synced.append((stat.S_ISDIR(status.st_mode) or status.st_size, path.exists()))

    monkeypatch.setattr(os, "fsync", sync)
    write_file(path, "für\n", replace=replace)
    assert synced == [(5, False), (True, True)]
    assert path.read_bytes() == b"f\xc3\xbcr\n" and os.listdir(path.parent) == ["file"]


@pytest.mark.parametrize("error", [KeyboardInterrupt, OSError])
def test_interrupted_write_leaves_the_old_file_and_no_draft(path, error):
    path.write_text("old")
    with pytest.raises(error), writing(path, replace=True) as file:
        file.write(b"new")
        raise error
    assert path.read_text() == "old" and os.listdir(path.parent) == ["file"]


@pytest.mark.parametrize("call", ["fsync", "replace"])
def test_failing_disk_leaves_the_old_file_and_no_draft(path, call, monkeypatch):
    path.write_text("old")
    monkeypatch.setattr(os, call, failing(errno.EIO))
    with pytest.raises(OSError, match="Input/output error"):
        write_file(path, "new", replace=True)
    assert path.read_text() == "old" and os.listdir(path.parent) == ["file"]


def test_concurrent_writers_do_not_mix_their_content(path):
    with writing(path, replace=True) as file:
        file.write(b"the last to finish")
        write_file(path, "other", replace=True)
    assert path.read_text() == "the last to finish"


@pytest.mark.parametrize("has_links", [True, False])
def test_file_that_appears_meanwhile_is_not_replaced(path, has_links, monkeypatch):
    if not has_links:
        monkeypatch.setattr(os, "link", failing(errno.EPERM))
    with pytest.raises(FileExistsError), writing(path, replace=False):
        path.write_text("other")
    assert path.read_text() == "other" and os.listdir(path.parent) == ["file"]


@pytest.mark.parametrize(
    ("old", "private", "expected"),
    [
        *((None, False, 0o644), (0o600, False, 0o600), (0o664, False, 0o664)),
        *((None, True, 0o600), (0o644, True, 0o600)),
    ],
)
def test_mode_is_kept_and_never_wider_meanwhile(path, old, private, expected, monkeypatch):
    if old:
        path.touch()
        path.chmod(old)
    created, open_descriptor = [], os.open

    def watched(*arguments):
        created.append(mode_of(descriptor := open_descriptor(*arguments)))
        return descriptor

    monkeypatch.setattr(os, "open", watched)
    write_file(path, "new", replace=True, private=private)
    assert mode_of(path) == expected and not created[0] & ~expected


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file away")
def test_file_that_root_replaces_keeps_its_owner(path):
    path.touch(0o600)
    os.chown(path, 1234, 5678)
    write_file(path, "new", replace=True)
    assert (path.stat().st_uid, path.stat().st_gid) == (1234, 5678)


def test_symbolic_link_is_a_taken_name_and_survives_a_replacement(path):
    (link := path.with_name("link")).symlink_to(path)
    with pytest.raises(FileExistsError):
        write_file(link, "first", replace=False)
    for text in ("first", "second"):
        write_file(link, text, replace=True)
        assert link.is_symlink() and path.read_text() == text


@pytest.mark.parametrize("make", [os.mkfifo, os.mkdir])
def test_only_a_regular_file_is_replaced(path, make):
    make(path)
    with pytest.raises(OSError, match="Not a regular file"):
        write_file(path, "new", replace=True)


def test_only_the_drafts_of_one_file_are_removed(path):
    with writing(path, replace=True) as file:
        left = Path(file.name)
    others = ["file", "file.new", f"{left.name}.copy", f"other-{left.name}"]
    for name in (left.name, *others):
        path.with_name(name).touch()
    remove_drafts(path)
    assert sorted(os.listdir(path.parent)) == sorted(others)


def test_longest_name_can_be_written(path):
    write_file(longest := path.with_name("😀" * 63), "new", replace=False)
    assert longest.read_text() == "new"


def test_error_names_the_file_and_not_its_draft(path):
    with pytest.raises(FileNotFoundError) as caught:
        write_file(path / "inner", "new", replace=True)
    assert str(caught.value).endswith(f": '{path}/inner'")


def test_removal_of_drafts_spares_those_of_a_file_whose_long_name_begins_alike(tmp_path):
    first, second = (tmp_path / f"{'market-maker-' * 5}{number}" for number in (1, 2))
    with writing(first, replace=True) as draft:
        remove_drafts(second)
        draft.write(b"whole")
    assert first.read_bytes() == b"whole"


def test_replaced_file_keeps_its_acl(path):
    path.touch(0o600)
    let_auditor_read(path)
    write_file(path, "new", replace=True)
    assert (acl_of(path), mode_of(path)) == (AUDITOR_READS, 0o640)


def test_replaced_file_does_not_gain_the_default_acl_of_its_folder(path):
    path.touch()
    path.chmod(0o640)
    let_auditor_read(path.parent, DEFAULT)
    write_file(path, "new", replace=True)
    assert (acl_of(path), mode_of(path)) == (None, 0o640)


def test_mask_of_an_acl_that_cannot_be_copied_does_not_go_to_the_group(path, monkeypatch):
    path.touch(0o600)
    let_auditor_read(path)
    monkeypatch.setattr(os, "setxattr", failing(errno.ENOSPC))
    write_file(path, "new", replace=True)
    assert mode_of(path) == 0o600


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file to any group")
@pytest.mark.parametrize(("old", "expected"), [(0o640, 0o600), (0o664, 0o644)])
def test_rights_of_a_group_do_not_go_to_another(path, old, expected, monkeypatch):
    path.touch()
    path.chmod(old)
    os.chown(path, -1, 5678)
    monkeypatch.setattr(os, "fchown", failing(errno.EPERM))
    write_file(path, "new", replace=True)
    assert mode_of(path) == expected


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("name", ["ann.key", "link"])
def test_key_file_is_never_replaced_however_it_was_saved(tmp_path, encoding, name):
    gb.Keypair.generate().save(key := tmp_path / "ann.key")
    key.write_text(f"\r\n{key.read_text()}", encoding)
    (tmp_path / "link").symlink_to(key)
    with pytest.raises(OSError, match="A key file is never overwritten"):
        write_file(tmp_path / name, "new", replace=True)
    gb.Keypair.load(key)


def test_database_is_never_replaced(tmp_path):
    with closing(sqlite3.connect(store := tmp_path / "ann.db")) as connection:
        connection.execute("CREATE TABLE entries (id)")
    before = store.read_bytes()
    with pytest.raises(OSError, match="A database is never overwritten"):
        write_file(store, "new", replace=True)
    assert store.read_bytes() == before
