"""The SQLite store: the conformance suite, and the outcome of writes when the disk fails.

Failures are injected through SQLite's hooks: an authorizer that denies an insert or a commit, and a
limit on the page count. ``tests/campaigns/crash`` injects failures into system calls.
"""

import errno
import itertools
import logging
import sqlite3
import threading
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio
from reference.authors import GENESIS
from support.cancellation import cancelled_after
from support.store_files import (
    OWNER,
    checkpoint_after,
    filled,
    overwrite,
    proof_against,
    tamper,
    written_by,
)
from support.virtual_time import real_time, virtual_time
from unit.storage.suite import NEXT, Place, StoreSuite, check_entries, load_from

import gossipbook as gb
from gossipbook.errors import StoreError, WriteRolledBack, WriteUndecided
from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.peer.offline.stored_peer import read_store
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.stored import Write
from gossipbook.storage.interface import Store
from gossipbook.storage.sqlite import database
from gossipbook.storage.sqlite.database import LogFile
from gossipbook.storage.sqlite.store import OpenSqliteStore


class BreakableStore(gb.SqliteStore):
    """A store whose inserts can be forbidden."""

    @asynccontextmanager
    async def open(self, genesis: Genesis, peer_id: PeerId) -> AsyncIterator[OpenSqliteStore]:
        async with super().open(genesis, peer_id) as self.in_use:
            yield self.in_use


def forbid(store: OpenSqliteStore, action: int | None, detail: str | None = None) -> None:
    """Make SQLite deny one kind of statement. None allows all statements again."""

    def authorize(asked: int, subject: str | None, *_: object) -> int:
        refused = asked == action and detail in (None, subject)
        return sqlite3.SQLITE_DENY if refused else sqlite3.SQLITE_OK

    assert store._file is not None
    store._file._connection.set_authorizer(None if action is None else authorize)


class SqliteSuite(StoreSuite):
    @pytest.fixture
    def place(self, tmp_path: Path) -> Place:
        return lambda: BreakableStore(tmp_path / "peer.db")

    def set_failing(self, store: Store, failing: bool) -> None:
        assert isinstance(store, BreakableStore)
        forbid(store.in_use, sqlite3.SQLITE_INSERT if failing else None)


@real_time
class TestSqliteStore(SqliteSuite):
    """The store conformance suite, run on ``SqliteStore`` with a worker thread."""


@virtual_time
class TestSqliteStoreInVirtualTime(SqliteSuite):
    """The conformance suite in virtual time, without a worker thread."""


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "peer.db"


@pytest.fixture
def place(path: Path) -> Place:
    return lambda: gb.SqliteStore(path)


# ------------------------------------------------------------------ a write that fails


@virtual_time
async def test_full_disk_error_names_file_and_remedy(path: Path, place: Place) -> None:
    log = written_by(1, 200)
    async with gb.SqliteStore(path).open(GENESIS, OWNER) as store:
        await store.write(Write(log[:2]))
        assert store._file is not None
        limit = "PRAGMA max_page_count = {}"
        store._file._connection.execute(limit.format(9))
        with pytest.raises(WriteRolledBack, match="make room on the disk") as refusal:
            await store.write(Write(log[2:]))
        assert str(path) in str(refusal.value)
        store._file._connection.execute(limit.format(1_000_000))
        await store.write(Write(log[2:]))
    check_entries(await load_from(place), log)


@virtual_time
async def test_failed_commit_is_checked_and_raises_write_rolled_back(
    place: Place, path: Path
) -> None:
    log = written_by(1, 3)
    async with gb.SqliteStore(path).open(GENESIS, OWNER) as store:
        await store.write(Write(log[:1]))
        before = store._file
        forbid(store, sqlite3.SQLITE_TRANSACTION, "COMMIT")
        with pytest.raises(WriteRolledBack, match="check the disk"):
            await store.write(Write(log[1:], [proof_against(9)], 7))
        assert store._file is not before, "the file was reopened to check the outcome"
        await store.write(Write(log[1:]))
    kept = await load_from(place)
    check_entries(kept, log)
    assert kept.proofs == []


def failing_after(monkeypatch: pytest.MonkeyPatch, *, commit: bool) -> Callable[[], None]:
    """Make every append fail in COMMIT; ``commit`` selects whether the data is written anyway.

    Return a function that removes the fault.
    """
    real_append = LogFile.append

    def append(self: LogFile, *arguments: Any, **options: Any) -> None:
        if commit:
            real_append(self, *arguments, **options)
        self.committing = True
        raise sqlite3.OperationalError("disk I/O error")

    monkeypatch.setattr(LogFile, "append", append)
    return lambda: monkeypatch.setattr(LogFile, "append", real_append)


@virtual_time
@pytest.mark.parametrize(
    ("commit", "method", "error"),
    [
        (True, "read", StoreError("the disk does not answer")),
        (False, "read", StoreError("the disk does not answer")),
        # After a failed sync, readable data may not be on disk.
        (True, "make_durable", sqlite3.OperationalError("disk I/O error")),
    ],
)
async def test_write_is_undecided_until_file_can_be_read_and_synced(
    place: Place,
    path: Path,
    monkeypatch: pytest.MonkeyPatch,
    commit: bool,
    method: str,
    error: Exception,
) -> None:
    log = written_by(1, 3)
    async with gb.SqliteStore(path).open(GENESIS, OWNER) as store:
        await store.write(Write(log[:1]))
        remove_fault = failing_after(monkeypatch, commit=commit)
        with monkeypatch.context() as broken:
            broken.setattr(LogFile, method, raising(error))
            with pytest.raises(WriteUndecided, match=str(error)) as raised:
                await store.write(Write(log[1:2]))
            assert str(path) in str(raised.value)
            for _ in range(2):
                with pytest.raises(WriteUndecided):
                    await store.was_written(log[1:2])
        remove_fault()
        assert await store.was_written(log[1:2]) == commit
        await store.write(Write(log[1 + commit :]))
    check_entries(await load_from(place), log)


@virtual_time
async def test_failed_commit_without_entries_counts_as_rolled_back(
    place: Place, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A write without entries is idempotent, so its actual outcome does not matter."""
    async with gb.SqliteStore(path).open(GENESIS, OWNER) as store:
        for commit in (True, False):
            remove_fault = failing_after(monkeypatch, commit=commit)
            with pytest.raises(WriteRolledBack):
                await store.write(Write(proofs=[proof_against(8)], clock_high_water=3))
            remove_fault()
            await store.write(Write(proofs=[proof_against(8)], clock_high_water=3))
    assert list((await load_from(place)).proofs) == [proof_against(8)]


@virtual_time
@pytest.mark.parametrize("commit", [True, False])
async def test_write_with_checkpoint_is_durable_only_if_checkpoint_is_stored(
    place: Place, path: Path, monkeypatch: pytest.MonkeyPatch, commit: bool
) -> None:
    """The entries alone prove nothing: after a state sync, a peer rewrites entries that the file
    already had.
    """
    log = written_by(1, 3)
    checkpoint = checkpoint_after(7, log[:2], written_by(2, 4))
    async with gb.SqliteStore(path).open(GENESIS, OWNER) as store:
        await store.write(Write(log))
        write = Write(log[2:], checkpoint=checkpoint, is_anew=True)
        remove_fault = failing_after(monkeypatch, commit=commit)
        if commit:
            await store.write(write)
        else:
            with pytest.raises(WriteRolledBack):
                await store.write(write)
        remove_fault()
    kept = await load_from(place)
    assert (kept.checkpoint, len(kept.entries)) == ((checkpoint, 1) if commit else (None, 3))


@virtual_time
async def test_failed_archive_copy_rolls_back_the_write(
    place: Place, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = written_by(1, 3)
    async with gb.SqliteStore(path, keep="all").open(GENESIS, OWNER) as store:
        await store.write(Write(log))
        monkeypatch.setattr(database, "sync_descriptor", no_space)
        with pytest.raises(WriteRolledBack, match="make room on the disk"):
            await store.write(Write(checkpoint=checkpoint_after(7, log), is_anew=True))
    check_entries(await load_from(place), log)


# ------------------------------------------------------------------ a file that changes while open


@virtual_time
async def test_missing_file_is_not_recreated_while_running(
    place: Place, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The file's folder may reappear, and a new store would reuse sequence numbers."""
    log = written_by(1, 3)
    elsewhere = path.with_name("moved.db")
    async with gb.SqliteStore(path).open(GENESIS, OWNER) as store:
        await store.write(Write(log[:1]))
        assert store._file is not None
        store._file.make_durable()
        remove_fault = failing_after(monkeypatch, commit=False)
        path.rename(elsewhere)
        with pytest.raises(WriteUndecided, match=str(path)):
            await store.write(Write(log[1:]))
        with pytest.raises(WriteUndecided):
            await store.was_written(log[1:])
        assert not path.exists()
        remove_fault()
        elsewhere.rename(path)
        assert not await store.was_written(log[1:])
        await store.write(Write(log[1:]))
    check_entries(await load_from(place), log)


@virtual_time
async def test_corruption_found_while_running_is_repaired_at_next_start(
    place: Place, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A repair would leave the file with fewer entries than the running replica, so the replica
    could not append to the file.
    """
    filled(path)
    log = written_by(1, 6)
    async with gb.SqliteStore(path).open(GENESIS, OWNER) as store:
        remove_fault = failing_after(monkeypatch, commit=False)
        signature = written_by(2, 5)[2].signature
        overwrite(path, path.read_bytes().index(signature), b"\0\0\0\0")
        damaged = path.read_bytes()
        with pytest.raises(WriteUndecided, match="checksum differs"):
            await store.write(Write(log[5:]))
        remove_fault()
        with pytest.raises(WriteUndecided):
            await store.write(Write(log[5:]))
        assert path.read_bytes() == damaged
    kept = await load_from(place)
    assert "checksum differs" in kept.damage[0]
    assert len(kept.entries) == 12


# ------------------------------------------------------------------ opening


@virtual_time
async def test_corruption_is_logged_and_returned_in_stored_state(
    place: Place, path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    filled(path)
    tamper(path, "DELETE FROM entries WHERE author = 1 AND seq >= 3")
    with caplog.at_level(logging.WARNING, "gossipbook.storage"):
        kept = await load_from(place)
    assert (kept.own_length, kept.own_suspect, len(kept.entries)) == (5, False, 13)
    assert len(kept.damage) == 2 and "3 entries are left of 5" in kept.damage[0]
    for problem in kept.damage:
        assert f"{path}: {problem}" in caplog.messages
    tamper(path, "DELETE FROM meta")
    kept = await load_from(place)
    assert kept.damage and kept.own_suspect


@virtual_time
async def test_store_accepts_str_or_path(path: Path) -> None:
    for given in (str(path), path):
        store = gb.SqliteStore(given)
        assert (store.path, repr(store)) == (path, f"SqliteStore({str(path)!r})")
        async with store.open(GENESIS, OWNER):
            pass


@real_time
async def test_file_operations_run_in_worker_thread(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    threads: dict[str, threading.Thread] = {}

    def spied(name: str) -> Callable[..., object]:
        method = getattr(LogFile, name)

        def spy(*arguments: object, **options: object) -> object:
            threads[name] = threading.current_thread()
            return method(*arguments, **options)

        return spy

    for name in ("__init__", "load", "append", "close"):
        monkeypatch.setattr(LogFile, name, spied(name))
    async with gb.SqliteStore(path).open(GENESIS, OWNER) as store:
        await store.write(Write(written_by(1, 1)))
    assert len(threads) == 4 and threading.main_thread() not in threads.values()


@real_time
async def test_cancelled_open_releases_the_lock(place: Place, path: Path) -> None:
    """The ``open`` call is cancelled after each of its steps in turn."""
    filled(path)

    async def open_and_close() -> None:
        async with gb.SqliteStore(path).open(GENESIS, OWNER):
            await trio.lowlevel.checkpoint()

    cancelled = 0
    for step_count in itertools.count():
        attempt = await cancelled_after(step_count, open_and_close)
        assert attempt.error is None
        cancelled += attempt.cancelled
        assert len((await load_from(place)).entries) == 15
        if not attempt.was_interrupted:
            break
    assert cancelled > 0


# ------------------------------------------------------------------ the next network


@real_time
@pytest.mark.parametrize("step", ["_archive", "rename"])
async def test_failed_switch_to_next_network_can_be_retried(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    entries, new = written_by(1, 3), Write(checkpoint=Checkpoint.of(NEXT), is_anew=True)
    async with gb.SqliteStore(tmp_path / "peer.db").open(GENESIS, OWNER) as store:
        await store.write(Write(entries))
        with monkeypatch.context() as patch:
            where = LogFile if step == "_archive" else database
            patch.setattr(where, step, no_space)
            with pytest.raises(WriteRolledBack, match="No space left"):
                await store.go_on(NEXT, new)
        assert store.genesis == GENESIS
        await store.go_on(NEXT, new)
        assert store.genesis == NEXT and store.stored.entries == []
    archive = read_store(tmp_path / "peer.db.until-0")
    assert archive.genesis == GENESIS and len(archive.loaded.entries) == 3


@real_time
async def test_switch_to_next_network_fails_if_old_file_cannot_be_synced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Replacing the file deletes its write-ahead log, so a crash could lose unsynced commits."""
    path, make_durable = tmp_path / "peer.db", LogFile.make_durable

    def fails(file: LogFile) -> None:
        no_space() if file.path == path else make_durable(file)

    async with gb.SqliteStore(path).open(GENESIS, OWNER) as store:
        monkeypatch.setattr(LogFile, "make_durable", fails)
        with pytest.raises(WriteRolledBack, match="No space left"):
            await store.go_on(NEXT, Write(checkpoint=Checkpoint.of(NEXT), is_anew=True))
        monkeypatch.undo()
        assert store.genesis == GENESIS


def raising(error: Exception) -> Callable[..., None]:
    def fail(*_: object, **__: object) -> None:
        raise error

    return fail


no_space = raising(OSError(errno.ENOSPC, "No space left on device"))
