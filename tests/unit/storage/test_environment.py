"""Read-only copies, failures of the environment and rewritten files are not corruption."""

import errno
import logging
import os
import shutil
import signal
import sqlite3
import subprocess
import sys
import tempfile
from contextlib import closing, contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from support.crashed_files import REWRITES, interrupt_write, rewrite
from support.repetition import repeated
from support.store_files import folder_in_memory
from support.store_ledgers import SOLE, WITNESS, block, flip_bit, numbers, trade
from support.virtual_time import run_in_virtual_time
from unit.cli.ledgers import contents, run

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.commands import store as store_commands
from gossipbook.storage.sqlite import archive, files, ledger_file
from gossipbook.storage.sqlite.files import ledger_path
from gossipbook.storage.sqlite.ledger_file import LedgerFile

pytestmark = pytest.mark.skipif(os.name != "posix", reason="needs POSIX permissions and locks")

NOBODY = 65534


def open_witness(store, **options):
    return gb.open_peer(SOLE, WITNESS, store=store, alone=True, keep="all", **options)


@pytest.fixture(scope="module")
def saved():
    """The files of an archive with a base file and 40 trades, after a shutdown and a crash."""

    async def main(store):
        async with gb.open_peer(SOLE, WITNESS, store=store, alone=True) as peer:
            await trade(peer, 4)
        async with open_witness(store) as peer:
            await trade(peer, 4)
            return contents(store.parent)

    with folder_in_memory() as folder:
        crashed = run_in_virtual_time(main, folder / "me.db")
        return {"stopped": contents(folder), "crashed": crashed}


@pytest.fixture
def state():
    return "stopped"


@pytest.fixture
def store(saved, state):
    with folder_in_memory() as folder:
        for name, content in saved[state].items():
            (folder / name).write_bytes(content)
        if state == "crashed":
            interrupt_write(folder / "me.db.ledger")
        yield folder / "me.db"


def listing(folder):
    return {path.name: (path.read_bytes(), path.stat().st_mtime_ns) for path in folder.iterdir()}


@contextmanager
def read_only(folder):
    """Make the folder and its files read-only, and give up the privileges of root."""
    user = os.geteuid()
    for path in folder.iterdir():
        os.chown(path, user or NOBODY, -1)  # a store is readable only by its owner
        path.chmod(path.stat().st_mode & 0o444)
    folder.chmod(0o555)
    os.seteuid(user or NOBODY)
    try:
        yield
    finally:
        os.seteuid(user)
        folder.chmod(0o755)


def read_with_every_command(store):
    with tempfile.TemporaryDirectory() as output:
        results = [run(command, store) for command in ("audit", "members", "trades")]
        assert run("record", store, "--output", f"{output}/tape").exit_code == 0
        assert run("backup", store, f"{output}/backup").exit_code == 0
        results += [run("trades", f"{output}/backup/me.db"), run("replay", f"{output}/tape")]
        assert [result.exit_code for result in results] == [0] * 5, [r.output for r in results]
        assert len(results[2].stdout.splitlines()) == 41
        return [result.stdout for result in results[:4]]


@pytest.mark.long
@pytest.mark.parametrize("state", ["stopped", "crashed"])
def test_commands_change_nothing_and_work_on_a_read_only_copy(store):
    before = listing(store.parent)
    expected = read_with_every_command(store)
    assert listing(store.parent) == before
    with read_only(store.parent):
        assert read_with_every_command(store) == expected
        refused = run("record", store)
    assert refused.exit_code == 2 and "name another file with --output" in refused.stderr


@pytest.mark.parametrize("pattern", ["me.db-wal", "me.db.ledger", "*-journal", "*.base-*"])
@pytest.mark.parametrize("state", ["crashed"])
def test_unreadable_file_is_not_corruption(store, pattern):
    assert run("audit", store).exit_code == 0
    next(store.parent.glob(pattern)).chmod(0)
    with read_only(store.parent):
        result = run("audit", store)
    assert result.exit_code == 2 and "permission" in result.stderr, result.output
    assert "TMPDIR" not in result.stderr


def failing(error):
    def fail(*arguments, **options):
        raise error

    return fail


@pytest.mark.parametrize("command", ["audit", "trades", "members", "record"])
@pytest.mark.parametrize("state", ["crashed"])
def test_full_temporary_folder_is_named(store, command, monkeypatch):
    monkeypatch.setattr(shutil, "copyfile", failing(OSError(errno.ENOSPC, "No space")))
    result = run(command, store)
    assert result.exit_code == 75 and "no room" in result.stderr and "TMPDIR" in result.stderr


@pytest.mark.parametrize(
    ("error", "status", "remedy"),
    [
        (OSError(errno.EMFILE, "Too many"), 2, "ulimit -n"),
        (OSError(errno.ENOLCK, "No locks"), 2, "use a local disk"),
        (OSError(errno.EIO, "I/O error"), 2, "check the disk"),
        (MemoryError(), 75, "not enough memory"),
    ],
)
def test_failure_while_reading_an_archive_is_named(store, error, status, remedy, monkeypatch):
    monkeypatch.setattr(archive, "connect_exclusively", failing(error))
    result = run("audit", store)
    assert result.exit_code == status and remedy in result.stderr


def test_full_disk_under_standard_output_is_named(store, monkeypatch):
    monkeypatch.setattr(store_commands, "show_audit", failing(OSError(errno.ENOSPC, "No space")))
    result = run("audit", store)
    assert result.exit_code == 75 and "free some disk space" in result.stderr


@pytest.mark.parametrize(("winerror", "status"), [(5, 2), (32, 75), (33, 75)])
def test_file_that_is_open_elsewhere_on_windows_is_busy(store, monkeypatch, winerror, status):
    error = PermissionError(errno.EACCES, "Permission denied")
    error.winerror = winerror
    monkeypatch.setattr(store_commands, "show_audit", failing(error))
    result = run("audit", store)
    assert result.exit_code == status
    assert ("another program is using the file" in result.stderr) == (status == 75)


def test_file_system_without_locks_is_not_blamed_on_another_peer(store, monkeypatch):
    monkeypatch.setattr("fcntl.flock", failing(OSError(errno.ENOLCK, "No locks")))
    with pytest.raises(gb.StoreError, match="grants no lock"):
        files.lock(store)


@pytest.mark.parametrize(
    ("verdict", "error"),
    [
        (b"Page 7: unable to get the page. error code=266", sqlite3.OperationalError),
        (b"On tree page 5 cell 0: failed to get page 9", sqlite3.OperationalError),
        (b"Page 7: unable to get the page. error code=7", MemoryError),
    ],
)
def test_failed_read_in_the_integrity_check_is_not_corruption(verdict, error):
    rows = SimpleNamespace(fetchone=lambda: (verdict,))
    with pytest.raises(error) as failure:
        files.integrity_problem(SimpleNamespace(execute=lambda _: rows))
    assert not files.is_damage(failure.value)


# -------------------------------------------------------------------- other programs


def test_locked_ledger_is_named(store, monkeypatch):
    monkeypatch.setattr(ledger_file, "READER_WAIT_S", 0)
    with closing(sqlite3.connect(ledger_path(store), isolation_level=None)) as other:
        other.execute("BEGIN EXCLUSIVE")
        result = run("audit", store)
    assert result.exit_code == 75 and "another program is using the file" in result.stderr


def test_reader_of_the_ledger_only_delays_pruning(store, monkeypatch, caplog):
    async def main():
        async with open_witness(store) as peer:
            with closing(sqlite3.connect(ledger_path(store), isolation_level=None)) as reader:
                reader.execute("BEGIN")
                reader.execute("SELECT * FROM blocks").fetchall()
                await trade(peer, 3)
                assert await numbers(peer) == [*range(55)]
            await trio.sleep(5)
            assert not peer.running.finality.blocks.is_failing and not peer.damage

    monkeypatch.setattr(ledger_file, "OWNER_WAIT_S", 0)
    run_in_virtual_time(main)
    (record,) = [record for record in caplog.records if record.levelno >= logging.WARNING]
    assert record.levelname == "WARNING" and "another program is using the file" in record.message


@pytest.mark.parametrize("how", repeated(REWRITES))
def test_rewritten_files_are_not_repaired(store, how):
    async def main():
        async with open_witness(store) as peer:
            await trade(peer, 3)
            return await numbers(peer), peer.damage

    for path in (store, ledger_path(store)):
        rewrite(path, how)
    before = listing(store.parent)
    assert run("audit", store).exit_code == 0
    assert listing(store.parent) == before
    assert run_in_virtual_time(main) == ([*range(55)], ())
    assert not [*store.parent.glob("*damaged*")]
    assert run("audit", store).exit_code == 0


@pytest.mark.parametrize("how", ["small pages", "large pages", "reserved bytes"])
def test_repair_of_a_rewritten_ledger_keeps_its_blocks(how):
    blocks = [block(time_ms, size) for time_ms, size in enumerate([200, 9_000, 70_000], 1)]
    with folder_in_memory() as folder, closing(LedgerFile(path := Path(folder, "ledger"))) as file:
        file.put(blocks)
        file.close()
        rewrite(path, how)
        flip_bit(path, 0)
        assert [file.get(stored.id) for stored in blocks] == [stored.data for stored in blocks]
        assert len(file.damage) == 1


@pytest.mark.parametrize("stream", ["stdout", "stderr"])
@pytest.mark.parametrize("command", ["audit", "backup", "record"])
@pytest.mark.parametrize("state", ["stopped"])
def test_command_works_with_a_closed_stream(store, command, stream, monkeypatch):
    monkeypatch.setattr(sys, stream, None)
    folder = store.with_name("monday")
    with pytest.raises(SystemExit) as ended:
        gossipbook([command, str(store), *([str(folder)] if command == "backup" else [])])
    assert ended.value.code == 0 and folder.exists() == (command == "backup")


SIGNAL_WHILE_COPYING = """
import shutil, signal, sys
from gossipbook.__main__ import main

number, copyfile, rmtree = int(sys.argv.pop(1)), shutil.copyfile, shutil.rmtree

def copy_and_signal(source, target):
    copyfile(source, target)
    signal.raise_signal(number)

def signal_and_remove(*arguments, **options):
    signal.raise_signal(number)
    rmtree(*arguments, **options)

shutil.copyfile, shutil.rmtree = copy_and_signal, signal_and_remove
main()
"""


@pytest.mark.long
@pytest.mark.parametrize(("command", "name"), [("audit", "SIGTERM"), ("backup", "SIGHUP")])
@pytest.mark.parametrize("state", ["crashed"])
def test_repeated_signal_leaves_no_copy_of_the_store(store, command, name, monkeypatch):
    number = signal.Signals[name]
    with tempfile.TemporaryDirectory() as scratch:
        monkeypatch.setenv("TMPDIR", scratch)
        words = [command, store, *([f"{scratch}/monday"] if command == "backup" else [])]
        program = [sys.executable, "-c", SIGNAL_WHILE_COPYING, f"{number:d}", *words]
        assert subprocess.run(program, timeout=60, check=False).returncode == -number
        assert os.listdir(scratch) == []
