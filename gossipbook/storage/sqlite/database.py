"""One peer's logs in one SQLite file: opening, writing, pruning and repair.

``sqlite.py`` calls it from a thread of the store's own, and handles the errors of a failing disk.
``schema.py`` defines the format, and ``reader.py`` verifies it.

Written: write-ahead log, ``synchronous=FULL``, one transaction for everything in a call. Besides
the entries there is a row per author with the length and head of its log, and one row with the
clock and the length of our own log, so that a row that vanishes is missed. Each row carries a
checksum.

A damaged file is copied before anything in it is changed.

Everything before the checkpoint is deleted. With ``keep="all"`` it stays, and is read only when the
whole archive is asked for (``archive.py``). A repair keeps it in either case.
"""

import sqlite3
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from gossipbook.continuation.last_word import SAID_AND_LOST
from gossipbook.errors import StoreError
from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.log.entry import (
    Entry,
    pack_names,
)
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.stored import NEVER, StoredState, Write
from gossipbook.storage.sqlite.archive import (
    Survey,
    base_path,
    copy_archive,
    copy_path,
    holds_seal_of,
    read_bases,
    survey,
)
from gossipbook.storage.sqlite.files import (
    READ_ERRORS,
    WAL_VERSIONS,
    absolute,
    cannot_open,
    connect,
    connect_exclusively,
    header_versions,
    is_damage,
    is_not_a_database,
    lock,
    remove,
    rename,
    set_aside,
    unlock,
)
from gossipbook.storage.sqlite.reader import Reader
from gossipbook.storage.sqlite.schema import (
    APPLICATION_ID,
    NEW_META,
    SCHEMA,
    SCHEMA_VERSION,
    SEAL,
    SEALED_BEFORE,
    AuthorRow,
    MetaRow,
    author_row,
    checksum_of,
    entry_checksum,
    is_valid,
    sealed_before,
    sealing_rows,
)
from gossipbook.util.disk import sync_descriptor

MAX_PEERS = 1_024
"""The number of addresses that are kept: the latest."""

FORGET_PEERS = (
    "DELETE FROM peers WHERE rowid NOT IN (SELECT rowid FROM peers ORDER BY rowid DESC LIMIT ?)"
)


class LogFile:
    """An open file. One process has it open at a time."""

    def __init__(
        self, path: Path, genesis: Genesis, peer_id: PeerId, *, keep_all: bool = False
    ) -> None:
        """Open or create it, and lock it. ``keep_all``: delete nothing. Raises StoreError."""
        self.path = path = absolute(path)
        self._keep_all = keep_all
        self._genesis = genesis
        self.peer_id = peer_id
        self._authors: dict[PeerId, AuthorRow] = {}
        self._meta = NEW_META
        self._beginning: Checkpoint | None = None
        self._malformed: Exception | None = None
        self.committing = False
        """Whether an ``append`` failed in its commit: then only the file knows the outcome."""
        self._lock = lock(path)
        try:
            if not path.exists():
                self._create_file()
            self._versions = header_versions(path)  # SQLite mends them when it opens the file
            self._connection = self._open()
        except BaseException as error:
            unlock(self._lock)
            if isinstance(error, sqlite3.Error | OSError):
                raise cannot_open(path, error) from error
            raise

    def close(self) -> None:
        """Close and unlock it."""
        with suppress(sqlite3.Error):
            self._connection.close()
        unlock(self._lock)
        self._lock = None

    # ---------------------------------------------------------------- reading

    def load(self) -> StoredState:
        """Read everything that is sound. Damage is reported and cut off, and the damaged file is
        kept beside."""
        loaded = self.read()
        if loaded.damage and loaded.checkpoint is None:
            loaded = self._read_from_base() or loaded
        if loaded.damage:
            loaded.votes_from = SAID_AND_LOST if loaded.votes_from > NEVER else NEVER
        self._meta = MetaRow(
            loaded.clock_high_water, loaded.own_length, loaded.own_suspect, loaded.votes_from
        )
        if loaded.damage:
            try:
                self._repair(loaded)
            except (OSError, sqlite3.Error) as error:
                raise StoreError(f"{self.path} is damaged and cannot be mended: {error}") from error
        self._raise_version()
        return loaded

    def _read_from_base(self) -> StoredState | None:
        """Read an archive that has lost its checkpoint from its latest base, if that recovers more
        of the logs than the read before."""
        bases = read_bases(self.path, self._genesis, self.peer_id)
        if not bases:
            return None
        before = sum(log.length for log in self._authors.values())
        loaded = self._read(bases[-1])
        if not loaded.entries or sum(log.length for log in self._authors.values()) <= before:
            return None
        loaded.damage.append(
            f"the checkpoint with which the logs begin is lost; using checkpoint {bases[-1].number}"
        )
        return loaded

    def _raise_version(self) -> None:
        """Mark the file with the present version: earlier ones would take new rows for damage."""
        try:
            (version,) = self._connection.execute("PRAGMA user_version").fetchone()
            if version < SCHEMA_VERSION:
                self._connection.execute(f"PRAGMA user_version = {SCHEMA_VERSION}")
        except sqlite3.Error as error:
            raise StoreError(f"{self.path} cannot be written: {error}; see to the disk") from error

    def read(self) -> StoredState:
        """Read everything that is sound, and describe the damage; changes nothing in the file."""
        return self._read(None)

    def read_from(self, start: Checkpoint) -> StoredState:
        """Read the archive from an earlier checkpoint on. Call ``load`` again before writing."""
        beginning = self._beginning
        loaded = self._read(start)
        self._beginning = beginning
        return loaded

    def survey(self) -> Survey:
        """Measure the archive, after ``read``. Reads the whole file. Raises StoreError."""
        if self._beginning is None:
            return Survey(None, 0, 0)
        try:
            return survey(self._connection, self._beginning)
        except sqlite3.Error as error:
            raise StoreError(f"{self.path} could not be read: {error}") from error

    def has_archive(self) -> bool:
        """Return whether history before the checkpoint is kept. Raises sqlite3.Error."""
        beginning = self._beginning
        return beginning is not None and holds_seal_of(self._connection, self._genesis, beginning)

    def _read(self, start: Checkpoint | None) -> StoredState:
        reader = Reader(self._connection, self.path, self._genesis, self.peer_id, start)
        try:
            if self._malformed is not None:
                raise self._malformed
            loaded = reader.read_all(self._versions)
        except READ_ERRORS as error:
            if not is_damage(error):
                raise StoreError(f"{self.path} could not be read: {error}") from error
            try:
                loaded = reader.salvage(error)
            except sqlite3.Error as failure:
                raise StoreError(f"{self.path} could not be read: {failure}") from failure
        self._authors, self._beginning = reader.authors, loaded.checkpoint
        return loaded

    def holds(self, entry: Entry, checkpoint: Checkpoint | None = None) -> bool:
        """Whether exactly this entry is in the file. Raises sqlite3.Error.

        If a checkpoint was written with it, that must be there, too: the entry may have been in the
        file before, and may have been dropped by the same write.
        """
        if checkpoint is not None:
            row = self._connection.execute("SELECT checksum FROM beginning").fetchone()
            if row is None or row[0] != checksum_of(checkpoint.encode()):
                return False
            begin = checkpoint.begins.get(entry.author)
            if begin is not None and entry.seq < begin.length:
                return True
        row = self._connection.execute(
            "SELECT entries.checksum FROM entries JOIN authors ON entries.author = number "
            "WHERE authors.author = ? AND seq = ?",
            (entry.author, entry.seq),
        ).fetchone()
        return row is not None and row[0] == entry_checksum(entry)

    # ---------------------------------------------------------------- writing

    def append(self, write: Write) -> None:
        """Write this in one transaction. Raises sqlite3.Error, OSError and StoreError: then call
        ``roll_back``, and read the file if that is not certain."""
        execute, insert = self._connection.execute, self._insert
        known: dict[PeerId, AuthorRow] = {} if write.is_anew else self._authors
        ahead = _ahead(write, known)
        if (write.is_anew or ahead) and self._keep_all and self._authors:
            self._archive()
        elif self._keep_all and self._replaces_base(write):
            self._save_base()
        execute("BEGIN IMMEDIATE")
        if write.is_anew:
            execute("DELETE FROM entries")
            execute("DELETE FROM authors")
        grown, lengths = dict(ahead), {author: of.length for author, of in ahead.items()}
        rows = []
        for entry in write.entries:
            if entry.seq < lengths.get(entry.author, 0):
                continue  # the checkpoint is in its place
            author = grown.get(entry.author) or _grown(known, entry.author, len(grown))
            grown[entry.author] = author
            assert entry.seq == author.length and entry.prev == author.head, (
                f"{entry!r} does not continue the log on disk, which has {author.length} entries"
            )
            author.length, author.head = entry.seq + 1, entry.id
            place = author.number, entry.seq, entry.hlc, entry.kind, pack_names(entry.names)
            rows.append((*place, entry.payload, entry.signature, entry_checksum(entry)))
        insert("INSERT INTO entries VALUES (?, ?, ?, ?, ?, ?, ?, ?)", rows)
        insert(
            "INSERT INTO authors VALUES (?, ?, ?, ?, ?) ON CONFLICT (number) DO UPDATE SET "
            "length = excluded.length, head = excluded.head, checksum = excluded.checksum",
            [author_row(author) for author in grown.values()],
        )
        insert(
            "INSERT OR REPLACE INTO proofs VALUES (?, ?, ?)",
            [(proof.author, data := proof.encode(), checksum_of(data)) for proof in write.proofs],
        )
        insert(
            "INSERT OR REPLACE INTO peers VALUES (?, ?, ?)",
            [(peer, address, checksum_of(peer, address)) for peer, address in write.peers.items()],
        )
        insert(
            "INSERT OR REPLACE INTO sealing VALUES (?, ?, ?, ?, ?)",
            [(*row, checksum_of(*row)) for row in sealing_rows(write)],
        )
        insert(
            "INSERT OR REPLACE INTO vouched VALUES (?, ?, ?)",
            [(of.number, data := of.encode(), checksum_of(data)) for of in write.vouched],
        )
        if write.peers:
            execute(FORGET_PEERS, (MAX_PEERS,))
        if write.checkpoint is not None:
            is_whole = self._keep_all and not (write.is_anew or ahead)
            self._begin_with(write.checkpoint, known | grown, drop=not is_whole)
        own = grown.get(self.peer_id)
        meta = MetaRow(
            max(self._meta.clock_high_water, write.clock_high_water),
            max(self._meta.own_length, 0 if own is None else own.length),
            # A peer signs only after other peers have confirmed its length.
            self._meta.suspect and not write.signed,
            write.votes_from or self._meta.votes_from,
        )
        self._write_meta(meta)
        self.committing = True
        execute("COMMIT")
        self.committing = False
        known.update(grown)
        self._authors, self._meta = known, meta
        self._beginning = write.checkpoint or self._beginning

    def _insert(self, statement: str, rows: Sequence[Sequence[Any]]) -> None:
        """Insert rows, if any: most writes have some for two tables of six."""
        if rows:
            self._connection.executemany(statement, rows)

    def _begin_with(
        self, checkpoint: Checkpoint, authors: dict[PeerId, AuthorRow], *, drop: bool
    ) -> None:
        """Let the logs begin with this checkpoint. ``drop``: delete everything before it."""
        execute, data = self._connection.execute, checkpoint.encode()
        checksum = checksum_of(data)
        execute("INSERT OR REPLACE INTO beginning VALUES (1, ?, ?)", (data, checksum))
        if drop:
            ends = [
                (authors[author].number, begin.length)
                for author, begin in checkpoint.begins.items()
                if author in authors
            ]
            self._connection.executemany("DELETE FROM entries WHERE author = ? AND seq < ?", ends)
            execute(
                f"DELETE FROM sealing WHERE {SEALED_BEFORE}", sealed_before(checkpoint.number + 1)
            )
            # A corrupt number may belong to a live vote: it stays, for the next start to report.
            rows = execute("SELECT * FROM sealing WHERE number <= ?", (checkpoint.number,))
            pruned = [(row[0],) for row in rows if is_valid(*row)]
            self._connection.executemany("DELETE FROM sealing WHERE id = ?", pruned)

    def _latest_seal(self) -> int:
        """The number of the latest seal, even if a checkpoint has taken its place."""
        latest = max(self._genesis.first_seal, self._beginning.number if self._beginning else 0)
        query = "SELECT * FROM sealing WHERE kind = ? AND number > ?"
        rows = self._connection.execute(query, (SEAL, latest))
        return max((row[2] for row in rows if is_valid(*row)), default=latest)

    def roll_back(self) -> bool:
        """End the transaction after an error, and return whether it is certain that nothing was
        written."""
        if self.committing or not self._connection.in_transaction:
            return False
        try:
            self._connection.execute("ROLLBACK")
        except sqlite3.Error:
            return False
        return True

    def _archive(self) -> None:
        """Copy all that was written to a file beside this one, which is complete or not there.

        SQLite copies it: opening and closing the file here would drop the locks that this process
        has on it, and the next program that reads it would delete the write-ahead log.
        """
        archive = copy_path(self.path, self._connection, self._latest_seal())
        fresh = Path(f"{archive}.new")
        try:
            remove(fresh)
            with closing(connect(fresh)) as copy:
                copy.execute("PRAGMA journal_mode = OFF")
                self._connection.backup(copy)
            with open(fresh, "rb+") as file:
                sync_descriptor(file.fileno())
            rename(fresh, archive)
        except BaseException:
            remove(fresh)  # half a copy is none
            raise

    def _replaces_base(self, write: Write) -> bool:
        """Return whether the write replaces the checkpoint from which the archive is replayed."""
        if write.checkpoint is None or write.is_anew or self._beginning is None:
            return False
        return 0 < self._beginning.number < write.checkpoint.number and not self.has_archive()

    def _save_base(self) -> None:
        """Copy the checkpoint with which the logs begin to a base file."""
        assert self._beginning is not None
        fresh = self._write_file(self._genesis, Write(checkpoint=self._beginning, is_anew=True))
        rename(fresh, base_path(self.path, self._genesis, self._beginning.number))

    def _write_file(self, genesis: Genesis, write: Write) -> Path:
        """Create a store that holds this write under a temporary name, and return that."""
        fresh = Path(f"{self.path}.next")
        remove(fresh)
        with closing(LogFile(fresh, genesis, self.peer_id)) as file:
            file.append(write)
            file.make_durable()
        Path(f"{fresh}.lock").unlink(missing_ok=True)
        return fresh

    def go_on(self, genesis: Genesis, write: Write) -> None:
        """Go on in another network: put a file that begins with this write in the place of this
        one, which is archived and closed. Raises sqlite3.Error, OSError and StoreError.

        A crash on the way leaves this file where it is, or the new one complete.
        """
        fresh = self._write_file(genesis, write)
        self._archive()
        self.make_durable()  # a crash may still leave this file, without its write-ahead log
        self._connection.close()
        rename(fresh, self.path)

    def make_durable(self) -> None:
        """Write everything through to the main file and sync it: after an error in a sync, what can
        be read need not be on the disk. Raises sqlite3.Error."""
        busy, _, _ = self._connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
        if busy:
            raise sqlite3.OperationalError("the write-ahead log could not be checkpointed")

    # ---------------------------------------------------------------- opening

    def _open(self) -> sqlite3.Connection:
        """A connection; if SQLite finds the file malformed, one that reads what can be read."""
        try:
            return connect_exclusively(self.path, check_kind=True)
        except READ_ERRORS as error:
            if not is_damage(error) or is_not_a_database(error):
                raise
            self._malformed = error
            return connect_exclusively(self.path, check_kind=True, malformed=True)

    def _create_file(self) -> None:
        """Create a store. It gets its name only when it is complete."""
        fresh = Path(f"{self.path}.new")
        remove(fresh)
        self._connection = connect_exclusively(fresh)
        self._create()
        self._put_in_place(fresh)

    def _put_in_place(self, fresh: Path) -> None:
        """Close a complete file and make it the store."""
        self.make_durable()  # closing would do it, but does not say when it fails
        self._connection.close()
        rename(fresh, self.path)
        self._versions = WAL_VERSIONS

    def _create(self) -> None:
        statements = f"BEGIN; {SCHEMA} PRAGMA application_id = {APPLICATION_ID};"
        self._connection.executescript(f"{statements} PRAGMA user_version = {SCHEMA_VERSION};")
        self._connection.execute("INSERT INTO genesis VALUES (?)", (self._genesis.encode(),))
        self._write_meta(NEW_META)
        self._connection.execute("COMMIT")
        self.make_durable()  # from now on the main file says whose it is

    # ---------------------------------------------------------------- damage

    def _repair(self, loaded: StoredState) -> None:
        """Replace the damaged file, which is kept, by a new one with everything that is sound.

        A crash on the way leaves the damaged file where it is, or the new one complete.
        """
        damaged, kept = self._connection, None
        mended = Path(f"{self.path}.mended")
        try:
            remove(mended)
            self._connection = connect_exclusively(mended)
            self._create()
            self._authors, self._beginning = {}, None
            self.append(loaded.as_write())
            if loaded.checkpoint is not None:
                self._keep_archive(damaged, loaded.checkpoint)
            kept = set_aside(self.path, damaged)
            self._put_in_place(mended)
        except BaseException:  # the damaged file is where it was: the next start tries again
            self._connection.close()
            damaged.close()
            if kept is not None and mended.exists():
                remove(kept)
            remove(mended)
            raise
        loaded.damage.append(f"the file was kept as it was found: {kept}")
        self._connection = connect_exclusively(self.path)
        self._malformed = None

    def _keep_archive(self, damaged: sqlite3.Connection, checkpoint: Checkpoint) -> None:
        has_gap = copy_archive(
            source=damaged,
            target=self._connection,
            genesis=self._genesis,
            checkpoint=checkpoint,
            authors=self._authors,
            bases=read_bases(self.path, self._genesis, self.peer_id),
        )
        if has_gap:
            self._save_base()  # so that what is archived from now on can be replayed

    # ---------------------------------------------------------------- helpers

    def _write_meta(self, meta: MetaRow) -> None:
        fields = (self._genesis.network_id, self.peer_id, *map(int, meta))
        self._connection.execute(
            "INSERT OR REPLACE INTO meta VALUES (1, ?, ?, ?, ?, ?, ?, ?)",
            (*fields, checksum_of(*fields)),
        )


def _grown(authors: dict[PeerId, AuthorRow], author: PeerId, new_count: int) -> AuthorRow:
    """A copy of an author's row, or a new one, to be changed before the commit."""
    known = authors.get(author)
    if known is None:
        numbers = [author.number for author in authors.values()]
        return AuthorRow(max(numbers, default=0) + 1 + new_count, author)
    return AuthorRow(known.number, author, known.length, known.head)


def _ahead(write: Write, known: Mapping[PeerId, AuthorRow]) -> dict[PeerId, AuthorRow]:
    """The logs that go on from the checkpoint in a write, since the entries before it are missing:
    all logs if the checkpoint came from other peers; some if the disk failed until memory had
    dropped entries."""
    ahead: dict[PeerId, AuthorRow] = {}
    if write.checkpoint is None:
        return ahead
    lengths = {author: of.length for author, of in known.items()}
    for entry in write.entries:
        if entry.seq == lengths.get(entry.author, 0):
            lengths[entry.author] = entry.seq + 1
    free = max((of.number for of in known.values()), default=0) + 1
    for author, begin in write.checkpoint.begins.items():
        if lengths.get(author, 0) < begin.length:
            number = known[author].number if author in known else free + len(ahead)
            ahead[author] = AuthorRow(number, author, begin.length, begin.head_id)
    return ahead
