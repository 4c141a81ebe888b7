"""The store file: format, locking, corruption, repair and checkpoints.

``test_damage.py`` corrupts bytes at random; these tests check the exact loss from each kind of
corruption.
"""

import itertools
import os
import shutil
import sqlite3
import subprocess
import sys
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

import cbor2
import pytest
from blake3 import blake3
from reference.authors import GENESIS, TestAuthor, at
from support.store_files import (
    CERTIFICATES,
    CONSENSUS_WRITE,
    NOTHING,
    OWNER,
    PAGE_BYTES,
    Contents,
    FilledStore,
    checkpoint_after,
    consensus_write_of,
    contents_of,
    filled,
    opened,
    overwrite,
    peer_at,
    proof_against,
    root_page,
    tamper,
    written_by,
)

import gossipbook as gb
from gossipbook.errors import StoreError
from gossipbook.log.entry import Entry
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.stored import NEVER, StoredState, Write
from gossipbook.storage.sqlite import files, reader
from gossipbook.storage.sqlite.database import LogFile

OTHER = TestAuthor(2).author
THIRD = TestAuthor(3).author


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "peer.db"


@pytest.fixture
def full(path: Path) -> Contents:
    """The content of the store at ``path``: three logs of five entries, two proofs, two peers, and
    the seals and votes of a witness."""
    return filled(path)


def assert_reported(loaded: StoredState, *words: str) -> None:
    """Assert that the corruption report has these phrases, and names the file's backup."""
    text = "; ".join(loaded.damage)
    for word in words:
        assert word in text, f"{word!r} is not in {text!r}"
    kept = loaded.damage[-1].rpartition(" ")[2]
    assert kept.rpartition("-")[0].endswith(".damaged") and Path(kept).exists()


def open_file(path: Path, *, keep_all: bool = False) -> LogFile:
    return LogFile(path, GENESIS, OWNER, keep="all" if keep_all else "recent")


def write(path: Path, *writes: Write, keep_all: bool = False) -> None:
    """Open the store, append the writes, and close it."""
    with closing(open_file(path, keep_all=keep_all)) as file:
        file.load()
        for batch in writes:
            file.append(batch)


# ------------------------------------------------------------------ the format


def test_connection_syncs_durably_and_needs_no_temporary_folder(
    path: Path,
) -> None:
    expected = {
        "temp_store": 2,
        "fullfsync": 1,
        "checkpoint_fullfsync": 1,
        "synchronous": 2,
        "journal_mode": b"wal",
        "locking_mode": b"exclusive",
    }
    with closing(open_file(path)) as file:
        found = {
            name: file._connection.execute(f"PRAGMA {name}").fetchone()[0] for name in expected
        }
        # A future default will open transactions implicitly.
        assert file._connection.autocommit is True
    assert found == expected


def with_checksum(*values: object) -> tuple[object, ...]:
    """Return a row with its checksum: BLAKE3 over a length-prefixed tag and the canonical CBOR."""
    tag = b"gossipbook store"
    return *values, blake3(bytes([len(tag)]) + tag + cbor2.dumps(list(values))).digest()[:16]


def test_rows_match_documented_format(path: Path, full: Contents) -> None:
    entry, proof, certificate = written_by(2, 4)[3], proof_against(8), CERTIFICATES[1].encode()
    (seal,) = CONSENSUS_WRITE.seals
    (*_, entry_sum) = with_checksum(entry.id, entry.signature)
    rows = {
        "entries WHERE author = 2 AND seq = 3": (
            *(2, 3, at(3), 0, b"", entry.payload, entry.signature, entry_sum),
        ),
        "authors WHERE number = 2": with_checksum(2, OTHER, 5, written_by(2, 5)[4].id),
        "proofs WHERE rowid = 1": (proof.author, *with_checksum(proof.encode())),
        "peers WHERE rowid = 1": with_checksum(*peer_at(6, "six:7000")),
        "sealing WHERE kind = 1": with_checksum(seal.id, 1, 1, seal.encode()),
        "vouched WHERE number = 2": (2, *with_checksum(certificate)),
        "genesis": (GENESIS.encode(),),
        "meta": (1, *with_checksum(GENESIS.network_id, OWNER, at(9), 5, 0, 1 << 62)),
    }
    with closing(sqlite3.connect(path)) as connection:
        for where, row in rows.items():
            assert connection.execute(f"SELECT * FROM {where}").fetchall() == [row], where
        assert connection.execute("SELECT id, number FROM sealing WHERE kind = 0").fetchall() == [
            (CONSENSUS_WRITE.asides[0].id, 1)
        ]
    header = path.read_bytes()[:100]
    assert header[68:72] == b"gbs1" and header[60:64] == bytes([0, 0, 0, 10])


def test_loading_intact_file_changes_nothing(path: Path, full: Contents) -> None:
    before = path.read_bytes()
    for _ in range(3):
        assert contents_of(opened(path)) == full
    assert path.read_bytes() == before
    assert sorted(file_path.name for file_path in path.parent.iterdir()) == [
        "peer.db",
        "peer.db.lock",
    ]


def test_append_rejects_entry_that_does_not_extend_its_log(path: Path) -> None:
    log = written_by(2, 5)
    with closing(open_file(path)) as file:
        file.load()
        file.append(Write(log[:2]))
        for wrong in (log[3:4], log[1:2], [log[2], log[4]]):
            with pytest.raises(AssertionError, match="does not continue the log on disk"):
                file.append(Write(wrong))
            file.roll_back()
        file.append(Write(log[2:]))
        assert file.holds(log[4]) and not file.holds(TestAuthor(2).write(hlc=at(77)))
    assert contents_of(opened(path)) == NOTHING.after(log)


def test_commit_does_not_rewrite_genesis(path: Path) -> None:
    """A genesis of 10,000 members has 340 kB. The genesis in this test takes three pages, whereas a
    commit writes one page.
    """
    members = [TestAuthor(number).author for number in range(1, 256)]
    genesis = gb.Genesis("many", GENESIS.markets, members=members)
    with closing(LogFile(path, genesis, OWNER)) as file:
        file.load()
        file.append(Write(clock_high_water=at(1)))
        assert Path(f"{path}-wal").stat().st_size < len(genesis.encode())


# ------------------------------------------------------------------ locking and file types


HOLDER = """
import sys
from pathlib import Path

sys.path[:0] = {path!r}

from gossipbook.replica.stored import Write
from gossipbook.storage.sqlite.database import LogFile
from reference.authors import GENESIS
from support.store_files import OWNER, checkpoint_after, written_by

file = LogFile(Path(sys.argv[1]), GENESIS, OWNER, keep="all")
file.load()
file.append(Write(checkpoint=checkpoint_after(7, written_by(1, 5)), is_anew=True))
file.make_durable()
print("copied", flush=True)
input()
file.append(Write(written_by(1, 8)[5:]))
print("written", flush=True)
input()
"""


@pytest.mark.long
def test_store_stays_locked_against_other_processes_after_archiving(
    path: Path, full: Contents
) -> None:
    """Without the lock, another SQLite client would delete the write-ahead log, and with it the
    next writes.
    """
    command = [sys.executable, "-c", HOLDER.format(path=sys.path), str(path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdin is not None and holder.stdout is not None
        assert holder.stdout.readline() == b"copied\n"
        with pytest.raises(
            StoreError, match=rf"in use by another peer \(process {holder.pid}\); stop"
        ):
            open_file(path)
        with (
            closing(sqlite3.connect(path, timeout=0)) as reader,
            pytest.raises(sqlite3.OperationalError, match="locked"),
        ):
            reader.execute("SELECT count(*) FROM entries").fetchall()
        holder.stdin.write(b"\n")
        holder.stdin.flush()
        assert holder.stdout.readline() == b"written\n"
        holder.kill()
    assert seqs_in(path) == [(1, 5, 3)]
    assert opened(path).own_length == 8, "a killed process holds no lock"


@pytest.mark.parametrize("begin", ["BEGIN IMMEDIATE", "BEGIN EXCLUSIVE"])
def test_store_locked_by_another_sqlite_client_is_refused(
    path: Path, full: Contents, begin: str
) -> None:
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.execute(begin)
        with pytest.raises(StoreError, match=f"{path} is in use by another process"):
            opened(path)
    assert contents_of(opened(path)) == full


def test_second_open_is_refused_with_and_without_the_lock_file(
    path: Path, full: Contents, monkeypatch: pytest.MonkeyPatch
) -> None:
    with closing(open_file(path)) as file:
        file.load()
        with pytest.raises(StoreError, match=f"process {os.getpid()}.*close the earlier peer"):
            open_file(path)
        monkeypatch.setattr(files, "lock_descriptor", lambda *_, **__: True)  # SQLite's lock stays
        with pytest.raises(StoreError, match="in use by another process"):
            open_file(path)
        monkeypatch.undo()


def database(journal_mode: str, path: Path) -> None:
    path.unlink()
    with closing(sqlite3.connect(path)) as connection:
        connection.execute(f"PRAGMA journal_mode = {journal_mode}")
        connection.execute("CREATE TABLE bookmarks (title)")


def of_version(version: int, path: Path) -> None:
    overwrite(path, 60, version.to_bytes(4))


OTHER_VERSION = r"another version of gossipbook .*this one supports 4 to 10"
OTHER_FILES: dict[str, tuple[Callable[[Path], object], str]] = {
    "text": (lambda path: path.write_bytes(b"My diary, " * 1_000), "is not a gossipbook store"),
    "a database": (partial(database, "DELETE"), "database of another program"),
    "a database with a log": (partial(database, "WAL"), "database of another program"),
    "version 3": (partial(of_version, 3), OTHER_VERSION),
    "version 11": (partial(of_version, 11), OTHER_VERSION),
    "version 2^32 - 1": (partial(of_version, (1 << 32) - 1), OTHER_VERSION),
    # This may be a truncated store, whose sequence numbers must not be reused.
    "nothing": (partial(os.truncate, length=0), "is empty"),
    "one byte": (partial(os.truncate, length=1), "peer.db"),
}


@pytest.mark.parametrize("what", OTHER_FILES)
def test_foreign_or_unsupported_file_is_refused_unchanged(
    path: Path, full: Contents, what: str
) -> None:
    intact = path.read_bytes()
    corrupt, words = OTHER_FILES[what]
    corrupt(path)
    before = path.read_bytes()
    for _ in range(2):
        with pytest.raises(StoreError, match=words) as refusal:
            open_file(path)
        assert str(path) in str(refusal.value) and path.read_bytes() == before
    path.write_bytes(intact)
    of_version(4, path)  # the oldest supported version
    assert contents_of(opened(path)) == full, "a refused opening leaves no lock"


@pytest.mark.parametrize("name", ["no folder/peer.db", "."])
def test_unusable_path_is_named_in_error(tmp_path: Path, name: str) -> None:
    with pytest.raises(StoreError, match="cannot be opened") as refusal:
        open_file(tmp_path / name)
    assert str(tmp_path / name) in str(refusal.value)


def test_new_store_ignores_write_ahead_log_of_deleted_store(path: Path) -> None:
    """A user who deletes the file may leave its write-ahead log behind."""
    store = FilledStore(path)
    store.commit(written_by(1, 3))
    store.found_after(path.with_name("found.db"))
    store.close()
    path.unlink()
    shutil.copyfile(path.with_name("found.db-wal"), f"{path}-wal")
    for _ in range(2):
        assert contents_of(opened(path)) == NOTHING


# ------------------------------------------------------------------ corruption


def row_counts(contents: Contents) -> dict[str, int]:
    parts = ("proofs", "peers", "sealing", "vouched")
    entries = sum(map(len, contents.logs.values()))
    return {"entries": entries, **{part: len(getattr(contents, part)) for part in parts}}


ROWS = [
    ("entries", "author = 1 AND seq = 3", "log of", {"entries": 13}),
    ("entries", "author = 2 AND seq = 3", "log of", {"entries": 13}),
    ("authors", "number = 1", "its log is dropped", {"entries": 10}),
    ("authors", "number = 3", "its log is dropped", {"entries": 10}),
    ("proofs", "rowid = 1", "fork proof of", {"proofs": 1}),
    ("peers", "rowid = 2", "the address of a peer", {"peers": 1}),
    ("sealing", "rowid = 1", "seal", {"sealing": 3}),
    ("sealing", "rowid = 2", "seal", {"sealing": 3}),
    ("vouched", "rowid = 1", "a checkpoint certificate", {"vouched": 1}),
    ("genesis", "rowid = 1", "the stored genesis is corrupt", {}),
    ("meta", "one = 1", "the meta row", {}),
]
"""Rows to corrupt: table, condition, expected report, and the row counts that change."""
VALUES = ["NULL", "3.5", "77", "x'80'", "'sell everything'"]


@pytest.mark.long
@pytest.mark.parametrize(("table", "where", "words", "left"), ROWS)
def test_altered_column_is_harmless_or_reported_with_minimal_loss(
    path: Path, full: Contents, table: str, where: str, words: str, left: dict[str, int]
) -> None:
    intact = path.read_bytes()
    with closing(sqlite3.connect(path)) as connection:
        columns = [row[1] for row in connection.execute(f"PRAGMA table_info({table})")]
    checksum = ["", ", checksum = NULL"] if "checksum" in columns else [""]
    noticed = 0
    for column, value, also in itertools.product(columns, VALUES, checksum):
        path.write_bytes(intact)
        change = f"{column} = {value}{also}"
        try:
            tamper(path, f"UPDATE {table} SET {change} WHERE {where}")
        except sqlite3.IntegrityError:
            continue  # SQLite rejects this value
        loaded = opened(path)
        found = contents_of(loaded)
        assert loaded.own_length == 5, "the own log's length is still known"
        if any(words in damage for damage in loaded.damage):
            noticed += 1
            assert found.is_part_of(full), change
            assert row_counts(found) == row_counts(full) | left, change
            assert loaded.own_suspect == (table == "meta"), "only meta can make our log suspect"
            assert loaded.clock_high_water == (0 if table == "meta" else full.clock_high_water)
        else:
            assert found == full and not loaded.own_suspect, change
    assert noticed >= 5


@pytest.mark.parametrize("left", range(5))
@pytest.mark.parametrize("author", [1, 2])
def test_missing_log_tail_is_reported(path: Path, full: Contents, author: int, left: int) -> None:
    tamper(path, "DELETE FROM entries WHERE author = ? AND seq >= ?", author, left)
    loaded = opened(path)
    assert_reported(loaded, f"{left} entries are left of 5")
    assert row_counts(contents_of(loaded)) == row_counts(full) | {"entries": 10 + left}
    assert contents_of(loaded).is_part_of(full) and loaded.own_length == 5


ROWS_IN_TABLES = {"entries": "entries", "authors": "entries"} | {
    table: table for table in ("genesis", "meta", "proofs", "peers", "sealing", "vouched")
}
"""The content that is lost with each table. Entries are unusable without ``authors``."""


@pytest.mark.parametrize("table", ROWS_IN_TABLES)
def test_unreadable_table_loses_only_its_rows(path: Path, full: Contents, table: str) -> None:
    overwrite(path, root_page(path, table), bytes(PAGE_BYTES))
    loaded = opened(path)
    assert_reported(loaded, "malformed")
    found = contents_of(loaded)
    assert found.is_part_of(full)
    expected = {
        part: 0 if ROWS_IN_TABLES[table] == part else number
        for part, number in row_counts(full).items()
    }
    assert row_counts(found) == expected
    assert loaded.own_length == 5 and loaded.own_suspect == (table == "meta")
    assert bool(loaded.clock_high_water) == (table != "meta")


@pytest.mark.parametrize("table", ["authors", "proofs", "peers", "sealing"])
def test_corrupt_index_is_detected_at_load(path: Path, full: Contents, table: str) -> None:
    overwrite(path, root_page(path, f"sqlite_autoindex_{table}_1"), bytes(PAGE_BYTES))
    loaded = opened(path)
    assert_reported(loaded)
    assert contents_of(loaded) == full, "the rows are all there"
    assert (loaded.own_length, loaded.own_suspect) == (5, False)


@pytest.mark.parametrize("table", ["authors", "entries", "proofs", "peers", "sealing", "vouched"])
@pytest.mark.parametrize("count", [0, 2])
def test_duplicated_or_dropped_cell_pointer_is_detected(
    path: Path, full: Contents, table: str, count: int
) -> None:
    """Checksums cannot detect this corruption, since all remaining rows are valid."""
    page = root_page(path, table)
    head = path.read_bytes()[page : page + 12]
    if count:
        overwrite(path, page + 8, head[10:12])  # point the first cell at the second row
    else:
        overwrite(path, page + 4, bytes([head[4] - 1]))
    loaded = opened(path)
    assert_reported(loaded)
    assert contents_of(loaded).is_part_of(full) and contents_of(loaded) != full
    assert loaded.own_length == 5


@pytest.mark.parametrize("offset", [18, 19])
def test_corrupt_wal_flag_in_header_loses_no_commit(
    tmp_path: Path, path: Path, offset: int
) -> None:
    store = FilledStore(tmp_path / "original.db")
    store.commit(written_by(1, 2))
    store.file.make_durable()
    store.commit([*written_by(1, 5)[2:], *written_by(2, 200)])
    store.found_after(path)
    full = store.close()
    overwrite(path, offset, b"\1")
    loaded = opened(path)
    assert_reported(loaded, "header")
    assert contents_of(loaded) == full and loaded.own_length == 5


@pytest.mark.long
def test_longer_prefix_of_truncated_file_yields_more_entries(path: Path) -> None:
    """Three logs of 99 entries fill many pages, one author after another."""
    store = FilledStore(path)
    for number in (2, 1, 3):
        store.commit(written_by(number, 99))
    full, content = store.close(), path.read_bytes()
    kept = []
    for left in range(1, len(content) // PAGE_BYTES):
        path.write_bytes(content[: left * PAGE_BYTES])
        loaded = opened(path)
        assert_reported(loaded, "malformed")
        assert contents_of(loaded).is_part_of(full)
        assert loaded.own_length == 99 or loaded.own_suspect
        kept.append(len(loaded.entries))
    assert kept == sorted(kept)
    assert kept[0] == 0 and 200 < kept[-1] < 300 and len(kept) > 15


def test_any_corruption_marks_own_votes_as_lost(path: Path, full: Contents) -> None:
    """The votes stay marked as lost at the next start, when the file is intact again."""
    write(path, Write(votes_from=1))
    assert opened(path).votes_from == 1
    tamper(path, "UPDATE peers SET checksum = zeroblob(16)")
    assert opened(path).damage
    again = opened(path)
    assert (again.damage, again.votes_from) == ([], NEVER)


def test_corrupt_genesis_row_is_repaired(path: Path, full: Contents) -> None:
    """The caller supplies the genesis, and the stored network id confirms it."""
    elsewhere = gb.Genesis("elsewhere", GENESIS.markets).encode()
    tamper(path, "UPDATE genesis SET encoded = ?", elsewhere)
    with pytest.raises(StoreError, match="cannot identify the owner"):
        reader.owner_of(path)
    assert_reported(opened(path), "the stored genesis is corrupt")
    assert reader.owner_of(path) == (GENESIS, OWNER)


# ------------------------------------------------------------------ copies of corrupt files


CUT = "DELETE FROM entries WHERE author = 2 AND seq = 2"


def test_repair_copies_corrupt_file_with_its_write_ahead_log(tmp_path: Path, path: Path) -> None:
    store = FilledStore(tmp_path / "original.db")
    store.commit((), (), 0, [peer_at(6, "six:7000")])
    store.file.make_durable()
    store.commit(written_by(2, 3))
    store.found_after(path)
    store.close()
    overwrite(path, path.read_bytes().index(b"six:7000"), b"6")
    main, log = path.read_bytes(), Path(f"{path}-wal").read_bytes()
    loaded = opened(path)
    assert_reported(loaded, "the address of a peer")
    assert contents_of(loaded) == NOTHING.after(written_by(2, 3))
    assert Path(f"{path}.damaged-1").read_bytes() == main
    assert Path(f"{path}.damaged-1-wal").read_bytes() == log


def test_repair_never_overwrites_an_earlier_copy(path: Path, full: Contents) -> None:
    found = []
    for seq in (4, 3, 2):
        tamper(path, "DELETE FROM entries WHERE author = 2 AND seq = ?", seq)
        found.append(path.read_bytes())
        assert_reported(opened(path), f".damaged-{len(found)}")
    assert [Path(f"{path}.damaged-{number}").read_bytes() for number in (1, 2, 3)] == found


def test_read_leaves_corrupt_file_unchanged(path: Path, full: Contents) -> None:
    tamper(path, CUT)
    before = path.read_bytes()
    with closing(open_file(path)) as file:
        (damage,) = file.read().damage
        assert damage.startswith(f"log of {OTHER.hex()[:8]}: ")
    assert path.read_bytes() == before
    assert not list(path.parent.glob("*.damaged*"))


NO_SPACE = OSError(28, "No space left on device")
FULL = sqlite3.OperationalError("database or disk is full")


@pytest.mark.parametrize(
    ("where", "error"),
    [
        ("files.shutil.copyfileobj", NO_SPACE),
        ("files.sync_folder", NO_SPACE),
        ("database.LogFile._create", FULL),
        ("database.LogFile.append", FULL),
        ("files.os.replace", NO_SPACE),
    ],
)
def test_failed_repair_leaves_corrupt_file_unchanged(
    path: Path, full: Contents, monkeypatch: pytest.MonkeyPatch, where: str, error: Exception
) -> None:
    """Repeated repair attempts must leave no extra files, since the disk is already full."""
    tamper(path, CUT)
    before = path.read_bytes()

    def fail(*arguments: object) -> None:
        if where == "files.shutil.copyfileobj":
            arguments[1].write(b"half of it")  # type: ignore[attr-defined]
        raise error

    with monkeypatch.context() as patch:
        patch.setattr(f"gossipbook.storage.sqlite.{where}", fail)
        for _ in range(2):
            with pytest.raises(StoreError) as refusal:
                opened(path)
            assert f"{path} is corrupt and cannot be repaired" in str(refusal.value)
            assert path.read_bytes() == before
            assert sorted(file_path.name for file_path in path.parent.iterdir()) == [
                "peer.db",
                "peer.db.lock",
            ]
    assert contents_of(opened(path)).logs[OWNER] == full.logs[OWNER]


# ------------------------------------------------------------------ our own log


def lose_own_tail(path: Path, left: int) -> None:
    tamper(path, "DELETE FROM entries WHERE author = 1 AND seq >= ?", left)


def test_own_log_length_survives_loss_of_own_entries(path: Path, full: Contents) -> None:
    lose_own_tail(path, 2)
    for _ in range(2):
        assert opened(path).own_length == 5
    write(path, Write(written_by(1, 4)[2:]))  # a part is fetched from a peer
    assert opened(path).own_length == 5
    lose_own_tail(path, 0)
    loaded = opened(path)
    assert (contents_of(loaded).length(), loaded.own_length) == (0, 5)
    write(path, Write(written_by(1, 6)))
    assert opened(path).own_length == 6


def test_own_log_is_flagged_as_incomplete_until_the_peer_signs_again(
    path: Path, full: Contents
) -> None:
    lose_own_tail(path, 3)
    tamper(path, "DELETE FROM meta")
    for _ in range(3):
        assert opened(path).own_suspect
    refetched = written_by(1, 5)[3:]
    for entries in (written_by(4, 1), refetched):  # no peer has confirmed that the log is complete
        write(path, Write(entries, [proof_against(8)], peers=dict([peer_at(6)])))
        assert opened(path).own_suspect
    write(path, Write(written_by(1, 6)[5:], signed=True))
    assert not opened(path).own_suspect


# ------------------------------------------------------------------ addresses


def test_addresses_load_in_the_order_of_their_last_writes_with_any_query_plan(path: Path) -> None:
    for number in (5, 7, 6, 5):
        write(path, Write(peers=dict([peer_at(number)])))
    with closing(LogFile(path, GENESIS, OWNER)) as file:
        file._connection.execute("PRAGMA reverse_unordered_selects = ON")
        assert [*file.load().peers.items()] == [peer_at(7), peer_at(6), peer_at(5)]


# ------------------------------------------------------------------ checkpoints


CHECKPOINT = checkpoint_after(1, written_by(1, 3), written_by(2, 5))
"""A checkpoint that covers three own entries, all of the second log, and none of the third."""
LATER = consensus_write_of(2)


@pytest.fixture
def pruned(path: Path, full: Contents) -> Contents:
    """The content of the store at ``path`` after pruning at ``CHECKPOINT``."""
    return apply_checkpoint(path, full)


@pytest.fixture
def archive(path: Path, full: Contents) -> Contents:
    """Like ``pruned``, but the rows before the checkpoint are archived instead of deleted. The
    loaded content is the same.
    """
    return apply_checkpoint(path, full, keep_all=True)


def apply_checkpoint(path: Path, full: Contents, *, keep_all: bool = False) -> Contents:
    write(path, LATER, Write(checkpoint=CHECKPOINT), keep_all=keep_all)
    left = {OWNER: full.logs[OWNER][3:], THIRD: full.logs[THIRD]}
    later = NOTHING.after(sealing=LATER).sealing
    return Contents(left, full.proofs, full.peers, full.clock_high_water, later, full.vouched)


def seqs_in(path: Path) -> list[tuple[int, int, int]]:
    """Return the stored entries per log, as (author number, first seq, count)."""
    with closing(sqlite3.connect(path)) as connection:
        query = "SELECT author, min(seq), count(*) FROM entries GROUP BY author ORDER BY author"
        return connection.execute(query).fetchall()


def test_entries_before_a_checkpoint_are_deleted(path: Path, pruned: Contents) -> None:
    assert seqs_in(path) == [(1, 3, 2), (3, 0, 5)]
    loaded = opened(path)
    assert (loaded.checkpoint, loaded.damage) == (CHECKPOINT, [])
    assert contents_of(loaded) == pruned
    assert (loaded.own_length, loaded.own_suspect) == (5, False)
    data = cbor2.dumps([1, b"", b"", CHECKPOINT.parts[0], b"", b""])
    with closing(sqlite3.connect(path)) as connection:
        row = connection.execute("SELECT * FROM beginning").fetchall()
        kinds = connection.execute("SELECT kind, number FROM sealing ORDER BY kind").fetchall()
    assert row == [(1, *with_checksum(data))]
    assert kinds == [(0, 2), (1, 2), (2, 2), (2, 2)]


def test_logs_can_be_extended_after_pruning(path: Path, pruned: Contents) -> None:
    """Even a log whose entries were all pruned can be extended."""
    more = [entry for number in (1, 2, 3) for entry in written_by(number, 7)[5:]]
    with closing(open_file(path)) as file:
        file.load()
        with pytest.raises(AssertionError, match="does not continue the log on disk, which has 5"):
            file.append(Write(written_by(2, 5)))
        file.roll_back()
        file.append(Write(more))
        assert file.holds(more[2]) and not file.holds(written_by(2, 1)[0])
    assert contents_of(opened(path)) == pruned.after(more)
    assert seqs_in(path) == [(1, 3, 4), (2, 5, 2), (3, 0, 7)]


def test_archive_is_fully_readable_until_pruned(
    path: Path, full: Contents, archive: Contents
) -> None:
    assert seqs_in(path) == [(1, 0, 5), (2, 0, 5), (3, 0, 5)]
    loaded = opened(path, keep_all=True)
    assert (loaded.checkpoint, loaded.damage) == (CHECKPOINT, [])
    assert contents_of(loaded) == archive
    everything = full.after(sealing=LATER)
    for checkpoint, expected in ((None, everything), (CHECKPOINT, archive)):
        with closing(open_file(path)) as file:
            found = file.read()
            if file.survey().oldest_seal == 1:
                found = file.read_from(Checkpoint.of(GENESIS))
        assert (found.checkpoint, found.damage) == (checkpoint, [])
        assert contents_of(found) == expected
        write(path, Write(checkpoint=CHECKPOINT))  # prunes


BEGINNING_DAMAGE = {
    "an altered value": "UPDATE beginning SET checkpoint = zeroblob(length(checkpoint))",
    "a fraction and no checksum": "UPDATE beginning SET checkpoint = 1.5, checksum = NULL",
    "an undecodable checkpoint": "UPDATE beginning SET checkpoint = x'80', checksum = ?",
    "no checkpoint": "DELETE FROM beginning",
}


@pytest.mark.parametrize("damage", BEGINNING_DAMAGE)
@pytest.mark.parametrize("kept", ["pruned", "archive"])
def test_logs_survive_a_corrupt_checkpoint_only_if_archived(
    path: Path, full: Contents, damage: str, kept: str, request: pytest.FixtureRequest
) -> None:
    pruned: Contents = request.getfixturevalue(kept)
    statement = BEGINNING_DAMAGE[damage]
    tamper(path, statement, *with_checksum(b"\x80")[1:] * statement.count("?"))
    loaded = opened(path, keep_all=kept == "archive")
    if kept == "pruned":
        assert_reported(loaded, f"log of {OTHER.hex()[:8]}")
        expected = {THIRD: pruned.logs[THIRD]}
    else:
        expected = full.logs
    for again in (loaded, opened(path)):
        assert again.checkpoint is None
        assert contents_of(again).logs == expected
        assert contents_of(again).sealing >= pruned.sealing
        assert (again.own_length, again.own_suspect) == (5, False)


@pytest.mark.parametrize("kept", ["pruned", "archive"])
def test_unrelated_corruption_preserves_checkpoint_and_later_rows(
    path: Path, kept: str, request: pytest.FixtureRequest
) -> None:
    expected = request.getfixturevalue(kept)
    overwrite(path, root_page(path, "peers"), bytes(PAGE_BYTES))
    loaded = opened(path, keep_all=kept == "archive")
    assert_reported(loaded, "malformed")
    for again in (loaded, opened(path)):
        assert again.checkpoint == CHECKPOINT
        assert contents_of(again).logs == expected.logs
        assert contents_of(again).sealing == expected.sealing
    copies = {file_path.name.removesuffix("-wal") for file_path in path.parent.iterdir()}
    assert copies == {"peer.db", "peer.db.lock", "peer.db.damaged-1"}


SYNCED = checkpoint_after(7, *[written_by(number, 8) for number in (1, 2, 4)])
EARLIER = checkpoint_after(6, written_by(2, 6))
LATEST = checkpoint_after(8, *[written_by(number, 8) for number in (1, 2, 3)])
AHEAD = checkpoint_after(7, written_by(1, 3), written_by(2, 8), written_by(4, 2))


def entries_of(logs: dict[int, tuple[int, int]]) -> list[Entry]:
    """Return the entries in the given (start, end) seq range of each author number."""
    return [
        entry for number, (start, end) in logs.items() for entry in written_by(number, end)[start:]
    ]


@pytest.mark.parametrize("keep_all", [False, True])
@pytest.mark.parametrize(
    ("writes", "left", "replaced"),
    [
        pytest.param(
            [
                Write(entries_of({2: (8, 9)}), checkpoint=SYNCED, is_anew=True),
                Write(entries_of({4: (8, 9)})),
            ],
            {2: (8, 9), 4: (8, 9)},
            True,
            id="state sync",
        ),
        pytest.param(
            [Write(written_by(3, 5), checkpoint=SYNCED, is_anew=True)],
            {3: (0, 5)},
            True,
            id="state sync, with a log that no seal covered",
        ),
        pytest.param(
            [
                Write(entries_of({2: (8, 9), 5: (0, 1)}), checkpoint=AHEAD),
                Write(entries_of({4: (2, 3)})),
            ],
            {1: (3, 5), 2: (8, 9), 3: (0, 5), 4: (2, 3), 5: (0, 1)},
            True,
            id="ahead of the file: the disk failed until memory had dropped entries",
        ),
        pytest.param(
            [Write(entries_of({2: (5, 9)}), checkpoint=checkpoint_after(7, written_by(2, 8)))],
            {1: (0, 5), 2: (8, 9), 3: (0, 5)},
            False,
            id="with the entries that it covers",
        ),
        pytest.param(
            [
                Write.merged(
                    [
                        Write(entries_of({2: (6, 9)}), checkpoint=EARLIER, is_anew=True),
                        Write(checkpoint=LATEST),
                    ]
                )
            ],
            {2: (8, 9)},
            True,
            id="two in one write",
        ),
    ],
)
def test_logs_begin_with_the_latest_checkpoint(
    path: Path,
    full: Contents,
    keep_all: bool,
    writes: list[Write],
    left: dict[int, tuple[int, int]],
    replaced: bool,
) -> None:
    """If an archive lacks entries that precede the new checkpoint, the store is copied before the
    write.
    """
    write(path, *writes, keep_all=keep_all)
    loaded = opened(path, keep_all=keep_all)
    assert (loaded.checkpoint, loaded.damage) == (writes[0].checkpoint, [])
    found = contents_of(loaded)
    assert found.logs == NOTHING.after(entries_of(left)).logs
    assert (found.proofs, found.peers, found.sealing) == (full.proofs, full.peers, frozenset())
    before = path.with_name("peer.db.until-1")
    assert before.exists() == (keep_all and replaced)
    if before.exists():
        assert contents_of(opened(before)) == full


@pytest.fixture
def steps(path: Path, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """A record of each sync and rename outside SQLite, with the name of the file or folder."""
    steps: list[str] = []
    fsync, replace = os.fsync, os.replace

    def sync(descriptor: int) -> None:
        synced = os.fstat(descriptor)
        places = [path.parent, *path.parent.iterdir()]
        steps.extend(
            f"sync {file_path.name}"
            for file_path in places
            if os.path.samestat(file_path.stat(), synced)
        )
        fsync(descriptor)

    def rename(old: Path, new: Path) -> None:
        steps.append(f"rename {old.name}")
        replace(old, new)

    monkeypatch.setattr(os, "fsync", sync)
    monkeypatch.setattr(os, "replace", rename)
    return steps


def test_backup_copy_is_synced_before_the_original_file_changes(
    path: Path, full: Contents, steps: list[str]
) -> None:
    folder, copy = f"sync {path.parent.name}", "peer.db.until-1.gossipbook-draft-new"
    write(path, Write(checkpoint=SYNCED, is_anew=True), keep_all=True)
    assert steps == [f"sync {copy}", f"rename {copy}", folder]
    steps.clear()
    tamper(path, "DELETE FROM meta")
    opened(path)
    copies = ["sync peer.db.damaged-1", "sync peer.db.damaged-1-wal"]
    assert steps == [*copies, folder, "rename peer.db.gossipbook-draft-mended", folder]


def rows_changed_by(write: Write, file: LogFile) -> int:
    before = file._connection.total_changes
    file.append(write)
    return file._connection.total_changes - before


def test_rows_that_were_just_committed_are_not_written_again(path: Path) -> None:
    write = Write(seals=LATER.seals, votes=LATER.votes)
    with closing(LogFile(path, GENESIS, OWNER)) as file:
        file.append(write._replace(votes=write.votes[1:]))
        assert rows_changed_by(write, file) == 1  # the new vote
        assert rows_changed_by(Write(), file) == 1  # a probe must reach the disk
        file.append(CONSENSUS_WRITE._replace(votes_from=7))
        stored = file.read()
    assert {*stored.votes} == {*write.votes, *CONSENSUS_WRITE.votes}
    assert stored.votes_from == 7


def test_votes_of_a_rolled_back_write_are_stored_by_its_retry(path: Path) -> None:
    def deny_meta(action: int, table: str, *_: object) -> int:
        return sqlite3.SQLITE_DENY if table == "meta" else sqlite3.SQLITE_OK

    with closing(LogFile(path, GENESIS, OWNER)) as file:
        file._connection.set_authorizer(deny_meta)
        with pytest.raises(sqlite3.Error):
            file.append(LATER)
        assert file.roll_back()
        file._connection.set_authorizer(None)
        file.append(LATER)
        assert {*file.read().votes} == {*LATER.votes}


@pytest.mark.parametrize("statement", ["", "CREATE TABLE mine (x)"])
def test_looking_for_the_network_of_a_store_leaves_another_file_as_it_is(tmp_path, statement):
    path = tmp_path / "ann.db"
    with closing(sqlite3.connect(path, autocommit=True)) as connection:
        connection.execute(statement)
    before = path.read_bytes()
    assert reader.stored_network(str(path)) is None
    assert path.read_bytes() == before


def test_looking_for_the_network_of_a_later_releases_store_names_its_format(tmp_path):
    path = tmp_path / "ann.db"
    LogFile(path, GENESIS, OWNER).close()
    with closing(sqlite3.connect(path, autocommit=True)) as connection:
        connection.execute("PRAGMA user_version = 99")
    with pytest.raises(StoreError, match=r"another version of gossipbook \(format 99"):
        reader.stored_network(str(path))
