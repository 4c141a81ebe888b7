"""Member folders on the file systems that people have."""

import errno
import os
from pathlib import Path
from types import SimpleNamespace

import pytest

import gossipbook as gb
from gossipbook.peer.folder import member_folder
from gossipbook.peer.folder.member_folder import MemberFolder


def fill(path):
    folder = MemberFolder.find(path)
    with folder.preparing(None):
        return folder.load_or_create_key().peer_id


def test_link_to_an_empty_volume_is_filled_in_place_and_made_private(tmp_path):
    disk, link = tmp_path / "disk", tmp_path / "ann"
    link.symlink_to("disk")
    with pytest.raises(gb.UsageError, match="link to disk, which does not exist"):
        fill(link)
    (disk / "lost+found").mkdir(parents=True)
    disk.chmod(0o755)
    with pytest.raises(KeyError), MemberFolder(link).preparing(None):
        raise KeyError
    assert os.listdir(link) == ["lost+found"]
    assert fill(link) == gb.Keypair.load(disk / "me.key").peer_id
    assert disk.stat().st_mode & 0o777 == 0o700


def test_folder_is_found_in_any_spelling_unless_that_is_ambiguous(tmp_path):
    assert fill(tmp_path / "José") == fill(tmp_path / "JOSE\u0301") != fill(tmp_path / "jose")
    (tmp_path / "jose").rename(tmp_path / "josé")
    assert fill(tmp_path / "José") != fill(tmp_path / "josé")
    with pytest.raises(gb.UsageError, match="could mean"):
        fill(tmp_path / "JOSÉ")


@pytest.mark.parametrize("name", ["Con", "aux", "NUL", "com1", "prn.bot"])
def test_device_name_is_refused_only_on_windows(tmp_path, monkeypatch, name):
    assert fill(tmp_path / "linux" / name)
    monkeypatch.setattr(member_folder, "sys", SimpleNamespace(platform="win32"))
    with pytest.raises(gb.UsageError, match="Windows reserves"):
        fill(tmp_path / name)
    assert fill(tmp_path / "connie")


def test_missing_permissions_are_explained(tmp_path, monkeypatch, caplog):
    def deny(*_, **__):
        raise PermissionError(errno.EPERM, "Operation not permitted")

    monkeypatch.setattr(Path, "chmod", deny)
    assert fill(tmp_path / "ann") and "others may be able to read" in caplog.text
    monkeypatch.setattr(Path, "mkdir", deny)
    with pytest.raises(gb.StoreError, match="bob cannot be used: permission is denied"):
        fill(tmp_path / "bob")


def test_no_key_is_left_on_a_file_system_without_permissions(tmp_path, monkeypatch):
    monkeypatch.setattr(gb.Keypair, "_write_to", lambda _, path: (path.touch(), path.chmod(0o777)))
    with pytest.raises(gb.UsageError, match="ignores permissions"):
        fill(tmp_path / "ann")
    assert not os.listdir(tmp_path)
