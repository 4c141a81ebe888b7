"""Snapshots are consistent whatever a peer writes while they are taken."""

import os
import shutil

import pytest
from support.store_files import FilledStore, contents_of, filled, opened, written_by

import gossipbook as gb
from gossipbook.storage.environment import is_transient
from gossipbook.storage.sqlite import snapshot

ENTRIES = written_by(1, 60)


def write_during_copies(monkeypatch, write):
    """Call ``write`` after the main file was copied, and before its log is."""
    copyfile = shutil.copyfile

    def copy_and_write(source, target):
        copyfile(source, target)
        if str(source).endswith(".db"):
            write()

    monkeypatch.setattr(shutil, "copyfile", copy_and_write)


@pytest.mark.parametrize("has_log", [True, False])
@pytest.mark.parametrize("ends_with_log", [True, False])
def test_copy_is_repeated_if_the_log_was_reused(tmp_path, monkeypatch, has_log, ends_with_log):
    store = FilledStore(tmp_path / "peer.db")
    store.commit(ENTRIES[:2])
    if not has_log:
        store.file.make_durable()

    def write():
        if store.states[-1].length() == 2:
            store.commit(ENTRIES[2:59])
            store.file.make_durable()
            if ends_with_log:
                store.commit(ENTRIES[59:])

    write_during_copies(monkeypatch, write)
    snapshot.copy_database(store.path, tmp_path / "copy")
    expected, loaded = store.close(), opened(tmp_path / "copy")
    assert (contents_of(loaded), loaded.damage) == (expected, [])


@pytest.mark.parametrize("reuses_log", [False, True])
def test_busy_peer_fails_the_copy_only_if_it_always_reuses_its_log(
    tmp_path, monkeypatch, reuses_log
):
    store, entries = FilledStore(tmp_path / "peer.db"), iter(ENTRIES)
    store.commit([next(entries)])

    def write():
        if reuses_log:
            store.file.make_durable()
        store.commit([next(entries)])

    write_during_copies(monkeypatch, write)
    if reuses_log:
        with pytest.raises(gb.StoreError, match="changes faster") as refusal:
            snapshot.copy_database(store.path, tmp_path / "copy")
        assert is_transient(refusal.value)
    else:
        snapshot.copy_database(store.path, tmp_path / "copy")
        assert len(opened(tmp_path / "copy").entries) == 2
    store.close()


def test_read_in_place_is_void_if_the_file_changes(tmp_path):
    filled(path := tmp_path / "peer.db")
    with pytest.raises(gb.StoreError, match="changed while") as refusal, snapshot.unchanged(path):
        os.utime(path, (1, 1))
    assert is_transient(refusal.value)
