"""One store file: its format, who may open it, the effect of damage, and checkpoints.

``test_damage.py`` changes bytes at random; here each kind of damage costs exactly what it must.
"""

from __future__ import annotations

import itertools
import os
import shutil
import sqlite3
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import cbor2
import pytest
from blake3 import blake3
from reference.authors import GENESIS, TestAuthor, at
from support.store_files import (
    NOTHING,
    OWNER,
    PAGE_BYTES,
    SEALING,
    VOUCHED,
    Contents,
    FilledStore,
    checkpoint_after,
    contents_of,
    filled,
    folder_in_memory,
    opened,
    overwrite,
    peer_at,
    proof_against,
    root_page,
    sealing_of,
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
def tmp_path() -> Iterator[Path]:
    with folder_in_memory() as folder:
        yield folder


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "peer.db"


@pytest.fixture
def whole(path: Path) -> Contents:
    """The content of the store at ``path``: three logs of five entries, two proofs, two peers, and
    the seals and votes of a witness."""
    return filled(path)


def reported(loaded: StoredState, *words: str) -> None:
    """The damage is reported in these words, with the place of the damaged file."""
    text = "; ".join(loaded.damage)
    for word in words:
        assert word in text, f"{word!r} is not in {text!r}"
    kept = loaded.damage[-1].rpartition(" ")[2]
    assert kept.rpartition("-")[0].endswith(".damaged") and Path(kept).exists()


def in_use(path: Path, *, keep_all: bool = False) -> LogFile:
    return LogFile(path, GENESIS, OWNER, keep_all=keep_all)


def write(path: Path, *writes: Write, keep_all: bool = False) -> None:
    """Open the store, write, close it."""
    with closing(in_use(path, keep_all=keep_all)) as file:
        file.load()
        for one in writes:
            file.append(one)


# ------------------------------------------------------------------ the format


def test_each_commit_is_synced_for_good_and_needs_no_folder_for_temporary_files(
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
    with closing(in_use(path)) as file:
        found = {
            name: file._connection.execute(f"PRAGMA {name}").fetchone()[0] for name in expected
        }
        # Python 3.12 and newer; a later one will begin transactions unless it is told.
        assert getattr(file._connection, "autocommit", True) is True
    assert found == expected


def summed(*values: object) -> tuple[object, ...]:
    """A row with its checksum: BLAKE3 over a tag with its length and the canonical CBOR."""
    tag = b"gossipbook store"
    return *values, blake3(bytes([len(tag)]) + tag + cbor2.dumps(list(values))).digest()[:16]


def test_rows_are_laid_out_as_the_format_says(path: Path, whole: Contents) -> None:
    entry, proof, vouched = written_by(2, 4)[3], proof_against(8), VOUCHED[1].encode()
    (seal,) = SEALING.seals
    (*_, entry_sum) = summed(entry.id, entry.signature)
    rows = {
        "entries WHERE author = 2 AND seq = 3": (
            *(2, 3, at(3), 0, b"", entry.payload, entry.signature, entry_sum),
        ),
        "authors WHERE number = 2": summed(2, OTHER, 5, written_by(2, 5)[4].id),
        "proofs WHERE rowid = 1": (proof.author, *summed(proof.encode())),
        "peers WHERE rowid = 1": summed(*peer_at(6, "six:7000")),
        "sealing WHERE kind = 1": summed(seal.id, 1, 1, seal.encode()),
        "vouched WHERE number = 2": (2, *summed(vouched)),
        "genesis": (GENESIS.encode(),),
        "meta": (1, *summed(GENESIS.network_id, OWNER, at(9), 5, 0, 1 << 62)),
    }
    with closing(sqlite3.connect(path)) as connection:
        for where, row in rows.items():
            assert connection.execute(f"SELECT * FROM {where}").fetchall() == [row], where
        assert connection.execute("SELECT id, number FROM sealing WHERE kind = 0").fetchall() == [
            (SEALING.asides[0].id, 1)
        ]
    header = path.read_bytes()[:100]
    assert header[68:72] == b"gbs1" and header[60:64] == bytes([0, 0, 0, 7])


def test_reading_a_sound_file_changes_nothing(path: Path, whole: Contents) -> None:
    before = path.read_bytes()
    for _ in range(3):
        assert contents_of(opened(path)) == whole
    assert path.read_bytes() == before
    assert sorted(one.name for one in path.parent.iterdir()) == ["peer.db", "peer.db.lock"]


def test_an_entry_that_does_not_continue_its_log_is_never_written(path: Path) -> None:
    log = written_by(2, 5)
    with closing(in_use(path)) as file:
        file.load()
        file.append(Write(log[:2]))
        for wrong in (log[3:4], log[1:2], [log[2], log[4]]):
            with pytest.raises(AssertionError, match="does not continue the log on disk"):
                file.append(Write(wrong))
            file.roll_back()
        file.append(Write(log[2:]))
        assert file.holds(log[4]) and not file.holds(TestAuthor(2).write(hlc=at(77)))
    assert contents_of(opened(path)) == NOTHING.after(log)


def test_a_commit_does_not_write_the_genesis_again(path: Path) -> None:
    """With 10,000 members it has 340 kB; here it takes three pages, and a commit writes one."""
    members = [TestAuthor(number).author for number in range(1, 256)]
    genesis = gb.Genesis("many", GENESIS.markets, members=members)
    with closing(LogFile(path, genesis, OWNER)) as file:
        file.load()
        file.append(Write(clock_high_water=at(1)))
        assert Path(f"{path}-wal").stat().st_size < len(genesis.encode())


# ------------------------------------------------------------------ who may open it


HOLDER = """
import sys
from pathlib import Path

sys.path[:0] = {path!r}

from gossipbook.replica.stored import Write
from gossipbook.storage.sqlite.database import LogFile
from reference.authors import GENESIS
from support.store_files import OWNER, checkpoint_after, written_by

file = LogFile(Path(sys.argv[1]), GENESIS, OWNER, keep_all=True)
file.load()
file.append(Write(checkpoint=checkpoint_after(7, written_by(1, 5)), is_anew=True))
file.make_durable()
print("copied", flush=True)
input()
file.append(Write(written_by(1, 8)[5:]))
print("written", flush=True)
input()
"""


def test_no_other_program_can_open_a_store_in_use_not_even_after_it_was_copied(
    path: Path, whole: Contents
) -> None:
    """SQLite would have it delete the write-ahead log, and with it what is written next."""
    command = [sys.executable, "-c", HOLDER.format(path=sys.path), str(path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdin is not None and holder.stdout is not None
        assert holder.stdout.readline() == b"copied\n"
        with pytest.raises(StoreError, match=rf"in use by another peer \(process {holder.pid}\)"):
            in_use(path)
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
def test_a_store_that_another_program_writes_to_is_in_use(
    path: Path, whole: Contents, begin: str
) -> None:
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.execute(begin)
        with pytest.raises(StoreError, match=f"{path} is in use by another process"):
            opened(path)
    assert contents_of(opened(path)) == whole


def test_a_second_opener_is_kept_out_with_and_without_file_locks(
    path: Path, whole: Contents, monkeypatch: pytest.MonkeyPatch
) -> None:
    with closing(in_use(path)) as file:
        file.load()
        with pytest.raises(StoreError, match=f"in use by another peer .process {os.getpid()}"):
            in_use(path)
        monkeypatch.setattr(files, "fcntl", None)  # as on Windows: SQLite's own lock
        with pytest.raises(StoreError, match="in use by another process"):
            in_use(path)
        monkeypatch.undo()


def database(journal_mode: str, path: Path) -> None:
    path.unlink()
    with closing(sqlite3.connect(path)) as connection:
        connection.execute(f"PRAGMA journal_mode = {journal_mode}")
        connection.execute("CREATE TABLE bookmarks (title)")


def of_version(version: int, path: Path) -> None:
    overwrite(path, 60, version.to_bytes(4))


OTHER_VERSION = r"another version of gossipbook .*this one knows 4 to 7"
OTHER_FILES: dict[str, tuple[Callable[[Path], object], str]] = {
    "text": (lambda path: path.write_bytes(b"My diary, " * 1_000), "is no store of gossipbook"),
    "a database": (partial(database, "DELETE"), "database of another program"),
    "a database with a log": (partial(database, "WAL"), "database of another program"),
    "version 3": (partial(of_version, 3), OTHER_VERSION),
    "version 8": (partial(of_version, 8), OTHER_VERSION),
    "version 2^32 - 1": (partial(of_version, (1 << 32) - 1), OTHER_VERSION),
    # It may be the rest of an old store, whose seqs must not be used again.
    "nothing": (partial(os.truncate, length=0), "is empty"),
    "one byte": (partial(os.truncate, length=1), "peer.db"),
}


@pytest.mark.parametrize("what", OTHER_FILES)
def test_a_file_that_is_no_store_of_this_version_is_refused_and_left_alone(
    path: Path, whole: Contents, what: str
) -> None:
    sound = path.read_bytes()
    spoil, words = OTHER_FILES[what]
    spoil(path)
    before = path.read_bytes()
    for _ in range(2):
        with pytest.raises(StoreError, match=words) as refusal:
            in_use(path)
        assert str(path) in str(refusal.value) and path.read_bytes() == before
    path.write_bytes(sound)
    of_version(4, path)  # the oldest that is read
    assert contents_of(opened(path)) == whole, "a refused opening leaves no lock"


@pytest.mark.parametrize("name", ["no folder/peer.db", "."])
def test_a_path_that_cannot_be_a_file_is_named(tmp_path: Path, name: str) -> None:
    with pytest.raises(StoreError, match="cannot be opened") as refusal:
        in_use(tmp_path / name)
    assert str(tmp_path / name) in str(refusal.value)


def test_a_new_store_does_not_read_the_log_of_a_deleted_one(path: Path) -> None:
    """A user who deletes the file may leave its write-ahead log behind."""
    store = FilledStore(path)
    store.commit(written_by(1, 3))
    store.found_after(path.with_name("found.db"))
    store.close()
    path.unlink()
    shutil.copyfile(path.with_name("found.db-wal"), f"{path}-wal")
    for _ in range(2):
        assert contents_of(opened(path)) == NOTHING


# ------------------------------------------------------------------ damage


def numbers_in(contents: Contents) -> dict[str, int]:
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
    ("vouched", "rowid = 1", "the proof of a checkpoint", {"vouched": 1}),
    ("genesis", "rowid = 1", "the genesis is damaged", {}),
    ("meta", "one = 1", "the row that names network, peer and clock", {}),
]
"""Rows, how damage to them is reported, and the number of rows that are left of what it costs."""
VALUES = ["NULL", "3.5", "77", "x'80'", "'sell everything'"]


@pytest.mark.long
@pytest.mark.parametrize(("table", "where", "words", "left"), ROWS)
def test_any_other_value_in_a_row_is_harmless_or_reported_and_costs_no_other_row(
    path: Path, whole: Contents, table: str, where: str, words: str, left: dict[str, int]
) -> None:
    sound = path.read_bytes()
    with closing(sqlite3.connect(path)) as connection:
        columns = [row[1] for row in connection.execute(f"PRAGMA table_info({table})")]
    checksum = ["", ", checksum = NULL"] if "checksum" in columns else [""]
    noticed = 0
    for column, value, also in itertools.product(columns, VALUES, checksum):
        path.write_bytes(sound)
        change = f"{column} = {value}{also}"
        try:
            tamper(path, f"UPDATE {table} SET {change} WHERE {where}")
        except sqlite3.IntegrityError:
            continue  # SQLite itself takes no such value there
        loaded = opened(path)
        found = contents_of(loaded)
        assert loaded.own_length == 5, "as long as it was"
        if any(words in damage for damage in loaded.damage):
            noticed += 1
            assert found.is_part_of(whole), change
            assert numbers_in(found) == numbers_in(whole) | left, change
            assert loaded.own_suspect == (table == "meta"), "no other row says how long our log was"
            assert loaded.clock_high_water == (0 if table == "meta" else whole.clock_high_water)
        else:
            assert found == whole and not loaded.own_suspect, change
    assert noticed >= 5


@pytest.mark.parametrize("left", range(5))
@pytest.mark.parametrize("author", [1, 2])
def test_a_missing_tail_is_noticed(path: Path, whole: Contents, author: int, left: int) -> None:
    tamper(path, "DELETE FROM entries WHERE author = ? AND seq >= ?", author, left)
    loaded = opened(path)
    reported(loaded, f"{left} entries are left of 5")
    assert numbers_in(contents_of(loaded)) == numbers_in(whole) | {"entries": 10 + left}
    assert contents_of(loaded).is_part_of(whole) and loaded.own_length == 5


ROWS_IN_TABLES = {"entries": "entries", "authors": "entries"} | {
    table: table for table in ("genesis", "meta", "proofs", "peers", "sealing", "vouched")
}
"""What is lost with each table. Whose entries they were, only ``authors`` knows."""


@pytest.mark.parametrize("table", ROWS_IN_TABLES)
def test_an_unreadable_table_costs_its_rows_and_no_others(
    path: Path, whole: Contents, table: str
) -> None:
    overwrite(path, root_page(path, table), bytes(PAGE_BYTES))
    loaded = opened(path)
    reported(loaded, "malformed")
    found = contents_of(loaded)
    assert found.is_part_of(whole)
    expected = {
        part: 0 if ROWS_IN_TABLES[table] == part else number
        for part, number in numbers_in(whole).items()
    }
    assert numbers_in(found) == expected
    assert loaded.own_length == 5 and loaded.own_suspect == (table == "meta")
    assert bool(loaded.clock_high_water) == (table != "meta")


@pytest.mark.parametrize("table", ["authors", "proofs", "peers", "sealing"])
def test_a_broken_index_is_noticed_before_it_is_used(
    path: Path, whole: Contents, table: str
) -> None:
    overwrite(path, root_page(path, f"sqlite_autoindex_{table}_1"), bytes(PAGE_BYTES))
    loaded = opened(path)
    reported(loaded)
    assert contents_of(loaded) == whole, "the rows are all there"
    assert (loaded.own_length, loaded.own_suspect) == (5, False)


@pytest.mark.parametrize("table", ["authors", "entries", "proofs", "peers", "sealing", "vouched"])
@pytest.mark.parametrize("count", [0, 2])
def test_a_row_that_its_page_lists_twice_or_not_at_all_is_noticed(
    path: Path, whole: Contents, table: str, count: int
) -> None:
    """Every row that is left is sound."""
    page = root_page(path, table)
    head = path.read_bytes()[page : page + 12]
    if count:
        overwrite(path, page + 8, head[10:12])  # the second row's place for the first
    else:
        overwrite(path, page + 4, bytes([head[4] - 1]))
    loaded = opened(path)
    reported(loaded)
    assert contents_of(loaded).is_part_of(whole) and contents_of(loaded) != whole
    assert loaded.own_length == 5


@pytest.mark.parametrize("offset", [18, 19])
def test_a_header_that_denies_the_write_ahead_log_hides_nothing_in_it(
    tmp_path: Path, path: Path, offset: int
) -> None:
    store = FilledStore(tmp_path / "original.db")
    store.commit(written_by(1, 2))
    store.file.make_durable()
    store.commit([*written_by(1, 5)[2:], *written_by(2, 200)])
    store.found_after(path)
    whole = store.close()
    overwrite(path, offset, b"\1")
    loaded = opened(path)
    reported(loaded, "header")
    assert contents_of(loaded) == whole and loaded.own_length == 5


def test_the_more_is_left_of_a_file_the_more_entries_are_kept(path: Path) -> None:
    """Three logs of 99 entries take many pages, author by author."""
    store = FilledStore(path)
    for number in (2, 1, 3):
        store.commit(written_by(number, 99))
    whole, content = store.close(), path.read_bytes()
    kept = []
    for left in range(1, len(content) // PAGE_BYTES):
        path.write_bytes(content[: left * PAGE_BYTES])
        loaded = opened(path)
        reported(loaded, "malformed")
        assert contents_of(loaded).is_part_of(whole)
        assert loaded.own_length == 99 or loaded.own_suspect
        kept.append(len(loaded.entries))
    assert kept == sorted(kept)
    assert kept[0] == 0 and 200 < kept[-1] < 300 and len(kept) > 15


def test_after_any_damage_we_do_not_know_how_we_voted(path: Path, whole: Contents) -> None:
    """Nor at the start after that, when nothing is damaged any more."""
    write(path, Write(votes_from=1))
    assert opened(path).votes_from == 1
    tamper(path, "UPDATE peers SET checksum = zeroblob(16)")
    assert opened(path).damage
    again = opened(path)
    assert (again.damage, again.votes_from) == ([], NEVER)


def test_a_damaged_genesis_is_mended(path: Path, whole: Contents) -> None:
    """The caller has the genesis; the network id says that it is the same."""
    elsewhere = gb.Genesis("elsewhere", GENESIS.markets).encode()
    tamper(path, "UPDATE genesis SET encoded = ?", elsewhere)
    with pytest.raises(StoreError, match="does not say any more whose it is"):
        reader.owner_of(path)
    reported(opened(path), "the genesis is damaged")
    assert reader.owner_of(path) == (GENESIS, OWNER)


# ------------------------------------------------------------------ what is kept of it


CUT = "DELETE FROM entries WHERE author = 2 AND seq = 2"


def test_the_file_is_set_aside_as_it_was_found_with_its_log(tmp_path: Path, path: Path) -> None:
    store = FilledStore(tmp_path / "original.db")
    store.commit((), (), 0, [peer_at(6, "six:7000")])
    store.file.make_durable()
    store.commit(written_by(2, 3))
    store.found_after(path)
    store.close()
    overwrite(path, path.read_bytes().index(b"six:7000"), b"6")
    main, log = path.read_bytes(), Path(f"{path}-wal").read_bytes()
    loaded = opened(path)
    reported(loaded, "the address of a peer")
    assert contents_of(loaded) == NOTHING.after(written_by(2, 3))
    assert Path(f"{path}.damaged-1").read_bytes() == main
    assert Path(f"{path}.damaged-1-wal").read_bytes() == log


def test_nothing_that_was_set_aside_is_overwritten(path: Path, whole: Contents) -> None:
    found = []
    for seq in (4, 3, 2):
        tamper(path, "DELETE FROM entries WHERE author = 2 AND seq = ?", seq)
        found.append(path.read_bytes())
        reported(opened(path), f".damaged-{len(found)}")
    assert [Path(f"{path}.damaged-{number}").read_bytes() for number in (1, 2, 3)] == found


def test_looking_at_a_damaged_file_changes_nothing(path: Path, whole: Contents) -> None:
    tamper(path, CUT)
    before = path.read_bytes()
    with closing(in_use(path)) as file:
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
def test_a_damaged_file_that_cannot_be_mended_is_left_as_it_is(
    path: Path, whole: Contents, monkeypatch: pytest.MonkeyPatch, where: str, error: Exception
) -> None:
    """And nothing beside it, however often that is tried: the disk is full already."""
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
            assert f"{path} is damaged and cannot be mended" in str(refusal.value)
            assert path.read_bytes() == before
            assert sorted(one.name for one in path.parent.iterdir()) == ["peer.db", "peer.db.lock"]
    assert contents_of(opened(path)).logs[OWNER] == whole.logs[OWNER]


# ------------------------------------------------------------------ our own log


def lose_own_tail(path: Path, left: int) -> None:
    tamper(path, "DELETE FROM entries WHERE author = 1 AND seq >= ?", left)


def test_the_length_of_our_own_log_is_never_forgotten(path: Path, whole: Contents) -> None:
    lose_own_tail(path, 2)
    for _ in range(2):
        assert opened(path).own_length == 5
    write(path, Write(written_by(1, 4)[2:]))  # a peer gave back a part of it
    assert opened(path).own_length == 5
    lose_own_tail(path, 0)
    loaded = opened(path)
    assert (contents_of(loaded).length(), loaded.own_length) == (0, 5)
    write(path, Write(written_by(1, 6)))
    assert opened(path).own_length == 6


def test_a_suspect_log_stays_suspect_until_we_sign_again(path: Path, whole: Contents) -> None:
    lose_own_tail(path, 3)
    tamper(path, "DELETE FROM meta")
    for _ in range(3):
        assert opened(path).own_suspect
    given_back = written_by(1, 5)[3:]
    for entries in (written_by(4, 1), given_back):  # no peer has confirmed that this was all of it
        write(path, Write(entries, [proof_against(8)], peers=dict([peer_at(6)])))
        assert opened(path).own_suspect
    write(path, Write(written_by(1, 6)[5:], signed=True))
    assert not opened(path).own_suspect


# ------------------------------------------------------------------ checkpoints


CHECKPOINT = checkpoint_after(1, written_by(1, 3), written_by(2, 5))
"""It covers three entries of ours, the whole log of another, and nothing of the third."""
LATER = sealing_of(2)


@pytest.fixture
def begun(path: Path, whole: Contents) -> Contents:
    """The content of the same store that begins with the checkpoint."""
    return begin(path, whole)


@pytest.fixture
def archive(path: Path, whole: Contents) -> Contents:
    """The same where everything is kept. What it gives back at a start is the same, too."""
    return begin(path, whole, keep_all=True)


def begin(path: Path, whole: Contents, *, keep_all: bool = False) -> Contents:
    write(path, LATER, Write(checkpoint=CHECKPOINT), keep_all=keep_all)
    left = {OWNER: whole.logs[OWNER][3:], THIRD: whole.logs[THIRD]}
    later = NOTHING.after(sealing=LATER).sealing
    return Contents(left, whole.proofs, whole.peers, whole.clock_high_water, later, whole.vouched)


def seqs_in(path: Path) -> list[tuple[int, int, int]]:
    """The entries that are in the file: number of the author, first seq, and how many."""
    with closing(sqlite3.connect(path)) as connection:
        query = "SELECT author, min(seq), count(*) FROM entries GROUP BY author ORDER BY author"
        return connection.execute(query).fetchall()


def test_entries_before_a_checkpoint_are_deleted(path: Path, begun: Contents) -> None:
    assert seqs_in(path) == [(1, 3, 2), (3, 0, 5)]
    loaded = opened(path)
    assert (loaded.checkpoint, loaded.damage) == (CHECKPOINT, [])
    assert contents_of(loaded) == begun
    assert (loaded.own_length, loaded.own_suspect) == (5, False)
    data = cbor2.dumps([1, b"", b"", CHECKPOINT.parts[0], b"", b""])
    with closing(sqlite3.connect(path)) as connection:
        row = connection.execute("SELECT * FROM beginning").fetchall()
        kinds = connection.execute("SELECT kind, number FROM sealing ORDER BY kind").fetchall()
    assert row == [(1, *summed(data))]
    assert kinds == [(0, 2), (1, 2), (2, 2), (2, 2)]


def test_logs_go_on_from_a_checkpoint(path: Path, begun: Contents) -> None:
    """Also the one of which nothing is left."""
    more = [entry for number in (1, 2, 3) for entry in written_by(number, 7)[5:]]
    with closing(in_use(path)) as file:
        file.load()
        with pytest.raises(AssertionError, match="does not continue the log on disk, which has 5"):
            file.append(Write(written_by(2, 5)))
        file.roll_back()
        file.append(Write(more))
        assert file.holds(more[2]) and not file.holds(written_by(2, 1)[0])
    assert contents_of(opened(path)) == begun.after(more)
    assert seqs_in(path) == [(1, 3, 4), (2, 5, 2), (3, 0, 7)]


def test_an_archive_is_read_whole_on_request_until_something_was_deleted(
    path: Path, whole: Contents, archive: Contents
) -> None:
    assert seqs_in(path) == [(1, 0, 5), (2, 0, 5), (3, 0, 5)]
    loaded = opened(path, keep_all=True)
    assert (loaded.checkpoint, loaded.damage) == (CHECKPOINT, [])
    assert contents_of(loaded) == archive
    everything = whole.after(sealing=LATER)
    for checkpoint, expected in ((None, everything), (CHECKPOINT, archive)):
        with closing(in_use(path)) as file:
            found = file.read()
            if file.survey().oldest_seal == 1:
                found = file.read_from(Checkpoint.of(GENESIS))
        assert (found.checkpoint, found.damage) == (checkpoint, [])
        assert contents_of(found) == expected
        write(path, Write(checkpoint=CHECKPOINT))  # deletes


BEGINNING_DAMAGE = {
    "an altered value": "UPDATE beginning SET checkpoint = zeroblob(length(checkpoint))",
    "a fraction and no checksum": "UPDATE beginning SET checkpoint = 1.5, checksum = NULL",
    "a checkpoint that is none": "UPDATE beginning SET checkpoint = x'80', checksum = ?",
    "no checkpoint": "DELETE FROM beginning",
}


@pytest.mark.parametrize("damage", BEGINNING_DAMAGE)
@pytest.mark.parametrize("kept", ["begun", "archive"])
def test_a_damaged_checkpoint_costs_the_logs_that_go_on_from_it_and_an_archive_nothing(
    path: Path, whole: Contents, damage: str, kept: str, request: pytest.FixtureRequest
) -> None:
    begun: Contents = request.getfixturevalue(kept)
    statement = BEGINNING_DAMAGE[damage]
    tamper(path, statement, *summed(b"\x80")[1:] * statement.count("?"))
    loaded = opened(path, keep_all=kept == "archive")
    if kept == "begun":
        reported(loaded, f"log of {OTHER.hex()[:8]}")
        expected = {THIRD: begun.logs[THIRD]}
    else:
        expected = whole.logs
    for again in (loaded, opened(path)):
        assert again.checkpoint is None
        assert contents_of(again).logs == expected
        assert contents_of(again).sealing >= begun.sealing
        assert (again.own_length, again.own_suspect) == (5, False)


@pytest.mark.parametrize("kept", ["begun", "archive"])
def test_other_damage_leaves_the_checkpoint_and_what_came_after_it(
    path: Path, kept: str, request: pytest.FixtureRequest
) -> None:
    expected = request.getfixturevalue(kept)
    overwrite(path, root_page(path, "peers"), bytes(PAGE_BYTES))
    loaded = opened(path, keep_all=kept == "archive")
    reported(loaded, "malformed")
    for again in (loaded, opened(path)):
        assert again.checkpoint == CHECKPOINT
        assert contents_of(again).logs == expected.logs
        assert contents_of(again).sealing == expected.sealing
    copies = {one.name.removesuffix("-wal") for one in path.parent.iterdir()}
    assert copies == {"peer.db", "peer.db.lock", "peer.db.damaged-1"}


FROM_OTHERS = checkpoint_after(7, *[written_by(number, 8) for number in (1, 2, 4)])
EARLIER = checkpoint_after(6, written_by(2, 6))
LATEST = checkpoint_after(8, *[written_by(number, 8) for number in (1, 2, 3)])
AHEAD = checkpoint_after(7, written_by(1, 3), written_by(2, 8), written_by(4, 2))


def entries_of(logs: dict[int, tuple[int, int]]) -> list[Entry]:
    """Entries by the number of their author: from a seq up to another."""
    return [
        entry for number, (start, end) in logs.items() for entry in written_by(number, end)[start:]
    ]


@pytest.mark.parametrize("keep_all", [False, True])
@pytest.mark.parametrize(
    ("writes", "left", "replaced"),
    [
        pytest.param(
            [
                Write(entries_of({2: (8, 9)}), checkpoint=FROM_OTHERS, is_anew=True),
                Write(entries_of({4: (8, 9)})),
            ],
            {2: (8, 9), 4: (8, 9)},
            True,
            id="from others",
        ),
        pytest.param(
            [Write(written_by(3, 5), checkpoint=FROM_OTHERS, is_anew=True)],
            {3: (0, 5)},
            True,
            id="from others, with a log that no seal covered",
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
    whole: Contents,
    keep_all: bool,
    writes: list[Write],
    left: dict[int, tuple[int, int]],
    replaced: bool,
) -> None:
    """If it takes the place of entries that an archive lacks, the archive is set aside first."""
    write(path, *writes, keep_all=keep_all)
    loaded = opened(path, keep_all=keep_all)
    assert (loaded.checkpoint, loaded.damage) == (writes[0].checkpoint, [])
    found = contents_of(loaded)
    assert found.logs == NOTHING.after(entries_of(left)).logs
    assert (found.proofs, found.peers, found.sealing) == (whole.proofs, whole.peers, frozenset())
    before = path.with_name("peer.db.until-1")
    assert before.exists() == (keep_all and replaced)
    if before.exists():
        assert contents_of(opened(before)) == whole


@pytest.fixture
def steps(path: Path, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Each sync and each renaming outside SQLite, with the name of the file or the folder."""
    steps: list[str] = []
    fsync, replace = os.fsync, os.replace

    def sync(descriptor: int) -> None:
        synced = os.fstat(descriptor)
        places = [path.parent, *path.parent.iterdir()]
        steps.extend(f"sync {one.name}" for one in places if os.path.samestat(one.stat(), synced))
        fsync(descriptor)

    def rename(old: Path, new: Path) -> None:
        steps.append(f"rename {old.name}")
        replace(old, new)

    monkeypatch.setattr(os, "fsync", sync)
    monkeypatch.setattr(os, "replace", rename)
    return steps


def test_a_copy_is_on_the_disk_before_the_original_changes(
    path: Path, whole: Contents, steps: list[str]
) -> None:
    folder, copy = f"sync {path.parent.name}", "peer.db.until-1.new"
    write(path, Write(checkpoint=FROM_OTHERS, is_anew=True), keep_all=True)
    assert steps == [f"sync {copy}", f"rename {copy}", folder]
    steps.clear()
    tamper(path, "DELETE FROM meta")
    opened(path)
    copies = ["sync peer.db.damaged-1", "sync peer.db.damaged-1-wal"]
    assert steps == [*copies, folder, "rename peer.db.mended", folder]
