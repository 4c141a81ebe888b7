"""The main file of an open store is up to date without its write-ahead log, as after a kill."""

import os
import shutil
import sqlite3
import threading
import time
from contextlib import closing

import pytest
import trio
from reference.authors import GENESIS
from support.store_files import OWNER, opened, written_by
from support.store_ledgers import block
from support.virtual_time import real_time, virtual_time

import gossipbook as gb
from gossipbook.replica.stored import Write
from gossipbook.storage.sqlite import snapshot
from gossipbook.storage.sqlite import store as store_module
from gossipbook.storage.sqlite.database import LogFile
from gossipbook.storage.sqlite.ledger_file import LedgerFile

LAG_S = 0.02
TIMEOUT_S = 20
ENTRIES = written_by(1, 100)  # too few for SQLite to move the log by itself


@pytest.fixture
def path(tmp_path, monkeypatch):
    monkeypatch.setattr(store_module, "MAIN_FILE_LAG_S", LAG_S)
    return tmp_path / "peer.db"


def count_in_main_file(store) -> int:
    """Return how many entries a copy of only the main file has."""
    with store._worker._turn:  # not in the middle of an update
        copy = shutil.copyfile(store._path, store._path.with_name("alone.db"))
    loaded = opened(copy)
    assert not loaded.damage
    return len(loaded.entries)


def block_until(condition) -> None:
    deadline_s = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline_s
        time.sleep(LAG_S)


@real_time
async def test_each_write_reaches_the_main_file_although_the_event_loop_is_blocked(path):
    async with gb.SqliteStore(path).open(GENESIS, OWNER) as store:
        await store.write(Write(ENTRIES[:1]))
        block_until(lambda: count_in_main_file(store) == 1)
        await store.write(Write(ENTRIES[1:2]))
        block_until(lambda: count_in_main_file(store) == 2)


@pytest.mark.long
@real_time
async def test_writes_without_a_pause_do_not_postpone_the_update(path, monkeypatch):
    monkeypatch.setattr(store_module, "MAIN_FILE_LAG_S", 0.2)
    async with gb.SqliteStore(path).open(GENESIS, OWNER) as store:
        for entry in ENTRIES:
            await store.write(Write([entry]))
            await trio.sleep(0.01)
        assert count_in_main_file(store) > 0


@real_time
async def test_failed_update_is_repeated_without_another_write(path, monkeypatch):
    copy_log, outcomes = LogFile.copy_log, iter([False, False])
    monkeypatch.setattr(LogFile, "copy_log", lambda file: next(outcomes, True) and copy_log(file))
    async with gb.SqliteStore(path).open(GENESIS, OWNER) as store:
        await store.write(Write(ENTRIES[:1]))
        block_until(lambda: count_in_main_file(store) == 1)


@pytest.mark.long
@pytest.mark.skipif(os.name != "posix", reason="needs flock")
@real_time
async def test_copy_that_outlasts_the_interval_succeeds_and_only_postpones_the_update(
    path, monkeypatch
):
    copyfile, entries = shutil.copyfile, iter(ENTRIES)

    def copy_slowly(source, target):
        copyfile(source, target)
        if source == path:
            for _ in range(2):
                time.sleep(3 * LAG_S)
                trio.from_thread.run(store.write, Write([next(entries)]))

    async with gb.SqliteStore(path).open(GENESIS, OWNER) as store:
        await store.write(Write([next(entries)]))
        with monkeypatch.context() as patch:
            patch.setattr(shutil, "copyfile", copy_slowly)
            await trio.to_thread.run_sync(snapshot.copy_database, path, path.with_name("copy"))
        count = next(entries).seq
        assert len(opened(path.with_name("copy")).entries) == count
        block_until(lambda: count_in_main_file(store) == count)


@real_time
async def test_closing_ends_the_timer(path, monkeypatch):
    monkeypatch.setattr(store_module, "MAIN_FILE_LAG_S", 10 * TIMEOUT_S)
    async with gb.SqliteStore(path).open(GENESIS, OWNER) as store:
        await store.write(Write(ENTRIES[:1]))
        timer = store._worker._timer
    block_until(lambda: not timer.is_alive())


@virtual_time
async def test_virtual_time_starts_no_timer(path, monkeypatch):
    monkeypatch.delattr(threading.Thread, "start")
    async with gb.SqliteStore(path).open(GENESIS, OWNER) as store:
        await store.write(Write(ENTRIES[:1]))


@pytest.mark.parametrize("journal_mode", ["DELETE", "WAL"])
def test_ledger_file_alone_has_every_block(tmp_path, journal_mode):
    path, new = tmp_path / "peer.db.ledger", block(2_000, 200)
    with closing(LedgerFile(path)) as ledger:
        ledger.create()
    with closing(sqlite3.connect(path)) as other_program:
        other_program.execute(f"PRAGMA journal_mode = {journal_mode}")
    with closing(LedgerFile(path)) as ledger:
        ledger.put([new])
        copy = shutil.copyfile(path, tmp_path / "alone")
    with closing(LedgerFile(copy)) as ledger:
        assert ledger.get(new.id) == new.data
