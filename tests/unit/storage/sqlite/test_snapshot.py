"""Snapshots are consistent whatever a peer writes while they are taken."""

import os
import shutil

import pytest
from support.store_files import FilledStore, contents_of, filled, opened, written_by

import gossipbook as gb
from gossipbook.peer.offline.stored_peer import read_store
from gossipbook.storage.environment import is_transient
from gossipbook.storage.sqlite import snapshot
from gossipbook.storage.sqlite.database import LogFile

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
    with pytest.raises(snapshot.FileChanged), snapshot.unchanged(path):
        os.utime(path, (1, 1))


@pytest.mark.parametrize(
    ("error", "raised"),
    [(gb.StoreError, snapshot.FileChanged), (KeyboardInterrupt, KeyboardInterrupt)],
)
def test_change_voids_an_error_of_the_read_but_no_interruption(tmp_path, error, raised):
    filled(path := tmp_path / "peer.db")
    with pytest.raises(raised), snapshot.unchanged(path):
        os.utime(path, (1, 1))
        raise error


@pytest.mark.parametrize(
    ("starts_first", "lengths"), [(True, [2]), (False, [2, 3])], ids=["before", "during"]
)
def test_read_succeeds_whenever_the_peer_starts(tmp_path, monkeypatch, starts_first, lengths):
    """A peer that has started is read once, in a copy. A later one voids the read in place."""
    store = FilledStore(tmp_path / "peer.db")
    store.commit(ENTRIES[:2])
    store.close()
    running = FilledStore(store.path) if starts_first else None
    read, found = LogFile.read, []

    def read_and_write(file, **options):
        loaded = read(file, **options)
        found.append(len(loaded.entries))
        if len(found) == 1:
            with monkeypatch.context() as patch:
                patch.setattr(LogFile, "read", read)
                peer = running or FilledStore(store.path)
            peer.commit(ENTRIES[2:3])
            peer.close()
        return loaded

    os.utime(store.path, (1, 1))  # so that a write shows, however coarse the file system's clock
    monkeypatch.setattr(LogFile, "read", read_and_write)
    assert len(read_store(store.path, packs=True).loaded.entries) == lengths[-1]
    assert found == lengths
