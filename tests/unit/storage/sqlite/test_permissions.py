"""Every file of a store is created private, and one that is replaced keeps its permissions."""

import os
import sqlite3
from contextlib import closing

import pytest
from reference.authors import GENESIS
from support.acls import AUDITOR_READS, acl_of, let_auditor_read
from support.store_files import OWNER, FilledStore, filled, opened, tamper, written_by
from support.store_ledgers import block, flip_bit

import gossipbook as gb
from gossipbook.cli.prompt.names import write_names
from gossipbook.replica.stored import Write
from gossipbook.storage.member_names import save_names
from gossipbook.storage.sqlite.database import LogFile
from gossipbook.storage.sqlite.files import ledger_path
from gossipbook.storage.sqlite.ledger_file import LedgerFile

pytestmark = pytest.mark.skipif(os.name != "posix", reason="needs Unix modes")

BLOCK = block(1_000, 200)
either_mode = pytest.mark.parametrize("mode", [0o600, 0o640])


@pytest.fixture
def path(tmp_path):
    previous = os.umask(0)
    yield tmp_path / "peer.db"
    os.umask(previous)


def modes(path):
    """Return the modes of a store's files except its lock, by the ends of their names."""
    files = [file for file in path.parent.iterdir() if file.suffix != ".lock"]
    return {file.name.removeprefix("peer.db"): file.stat().st_mode & 0o777 for file in files}


def test_files_of_an_open_store_are_private(path):
    with closing(FilledStore(path)) as store, closing(LedgerFile(ledger_path(path))) as ledger:
        store.commit(written_by(1, 1))
        ledger.put([BLOCK])
        assert modes(path) == {"": 0o600, "-wal": 0o600, ".ledger": 0o600}


@either_mode
def test_repair_keeps_the_mode_and_hides_the_corrupt_copy(path, mode):
    filled(path)
    tamper(path, "UPDATE entries SET hlc = hlc + 1 WHERE seq = 1")
    path.chmod(mode)
    assert opened(path).damage
    found = modes(path)
    assert found.pop("") == mode
    assert ".damaged-1" in found and set(found.values()) == {0o600}


def test_repair_keeps_the_acl(path):
    filled(path)
    tamper(path, "UPDATE entries SET hlc = hlc + 1 WHERE seq = 1")
    let_auditor_read(path)
    assert opened(path).damage
    assert acl_of(path) == AUDITOR_READS


@pytest.mark.parametrize("journal_mode", ["WAL", "DELETE"], ids=["stopped", "backup"])
def test_write_ahead_log_gets_the_acl_of_its_store(path, journal_mode):
    """With the mode alone, the store's group could read the log, and the auditor could not."""
    filled(path)
    with closing(sqlite3.connect(path)) as connection:
        connection.execute(f"PRAGMA journal_mode = {journal_mode}")
    let_auditor_read(path)
    with closing(LogFile(path, GENESIS, OWNER)) as file:
        file.load()
        assert acl_of(f"{path}-wal") == AUDITOR_READS


def test_journal_has_the_acl_of_its_ledger_before_a_crash_could_need_it(path):
    acls = {}
    with closing(LedgerFile(path)) as ledger:
        ledger.create()
        let_auditor_read(path)

        def note_acl(statement):
            if statement == "COMMIT":
                acls[statement] = acl_of(f"{path}-journal")

        ledger._open().set_trace_callback(note_acl)
        ledger.put([BLOCK])
    assert acls == {"COMMIT": AUDITOR_READS}


@either_mode
def test_ledger_repair_keeps_the_mode_and_hides_the_corrupt_copy(path, mode):
    with closing(LedgerFile(path)) as ledger:
        ledger.put([BLOCK])
    flip_bit(path, path.read_bytes().index(BLOCK.data) + 100)
    path.chmod(mode)
    with closing(LedgerFile(path)) as ledger:
        assert ledger.get(BLOCK.id) is None
    assert modes(path) == {"": mode, ".damaged-1": 0o600}


@either_mode
def test_continuation_keeps_the_mode_also_for_the_old_history(path, mode):
    filled(path)
    path.chmod(mode)
    with closing(LogFile(path, GENESIS, OWNER)) as file:
        file.load()
        file.go_on(gb.Genesis("next", [gb.Market("TEA")]), Write())
    found = modes(path)
    assert [*found.values()] == [mode, mode], "the store, and its copy"


@pytest.mark.parametrize(("suffix", "save"), [(".members", save_names), (".names", write_names)])
def test_names_are_private_until_their_owner_shares_them(path, suffix, save):
    save(path, {OWNER: "ann"})
    assert modes(path) == {suffix: 0o600}
    os.chmod(f"{path}{suffix}", 0o640)
    save(path, {OWNER: "bob"})
    assert modes(path) == {suffix: 0o640}
