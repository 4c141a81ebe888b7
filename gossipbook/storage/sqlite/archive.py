"""Archives: the old rows that a store keeps instead of pruning them, and the related files.

Archived rows can be replayed only from the state that precedes them: the genesis, or a checkpoint.
The store overwrites its checkpoint as it advances. An archive that begins at a checkpoint therefore
saves that checkpoint in a base file, which is a store without logs::

    a.db                    seals 59 to 900; a peer starts from the checkpoint at 880
    a.db.base-58-4c8e2d8f   the checkpoint at seal 58 of network 4c8e2d8f...
    a.db.until-58           a copy of the store from before its logs were replaced
"""

import re
import sqlite3
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from itertools import chain, count, pairwise
from pathlib import Path
from typing import NamedTuple

from gossipbook.errors import RemoteError, StoreError
from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.log.author_log import LogBegin
from gossipbook.log.entry import restore_entry
from gossipbook.log.ids import LogId
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.storage.sqlite.files import (
    READ_ERRORS,
    WAL_VERSIONS,
    connect_exclusively,
    ignoring_damage,
)
from gossipbook.storage.sqlite.reader import Reader
from gossipbook.storage.sqlite.salvage import Row, salvage_entries, salvage_rows
from gossipbook.storage.sqlite.schema import (
    FORK_BRANCH,
    SEAL,
    AuthorRow,
    entry_checksum,
    is_entry_row,
    is_valid,
)

_COPY_SUFFIX = r"(\.(until|damaged)-\d+(-\d+)?)+$"
_UNTIL_SUFFIX = r"\.until-(\d+)(?:-\d+)?"


class Survey(NamedTuple):
    """The extent of the archive in a store."""

    oldest_seal: int | None
    """The lowest seal number among the valid archived seals and votes; None if there are none."""
    entry_count: int
    corrupt_count: int
    """The number of rows of ``sealing`` with a wrong checksum."""


class Archive:
    """The archive of one store."""

    def __init__(self, store: Path, genesis: Genesis, peer_id: PeerId) -> None:
        self._store = store
        self._genesis = genesis
        self._peer_id = peer_id
        self._network_tag = genesis.network_id.hex()[:8]

    def base_path(self, number: int) -> Path:
        """Return the path of the base file for the checkpoint at seal ``number``."""
        return Path(f"{_original(self._store)}.base-{number}-{self._network_tag}")

    def read_bases(self) -> list[Checkpoint]:
        """Return the checkpoints in the valid base files, oldest first. Raises OSError and
        sqlite3.Error if a file cannot be read.
        """
        bases = []
        for _, path in _numbered_siblings(self._store, rf"\.base-(\d+)-{self._network_tag}"):
            with (
                suppress(StoreError),
                ignoring_damage(),
                closing(connect_exclusively(path, immutable=True)) as connection,
            ):
                loaded = Reader(connection, path, self._genesis, self._peer_id).read_all(
                    WAL_VERSIONS
                )
                if loaded.checkpoint is not None:
                    bases.append(loaded.checkpoint)
        return bases

    def copy_path(self, connection: sqlite3.Connection, number: int) -> Path:
        """Return the path for a copy of the store. ``number`` is the store's latest seal.

        The path of an existing copy is reused only if the store contains all of that copy's
        history, as after an interrupted copy. Other copies must not be overwritten: a copy from
        another network, or from before a state sync, can end at the same seal number.
        """
        first = Path(f"{self._store}.until-{number}")
        paths = chain([first], (Path(f"{first}-{attempt}") for attempt in count(2)))
        return next(path for path in paths if not path.exists() or _is_contained(path, connection))

    def survey(self, connection: sqlite3.Connection, checkpoint: Checkpoint | None) -> Survey:
        """Measure the archive (the rows before the checkpoint). Reads the whole file."""
        if checkpoint is None:
            return Survey(None, 0, 0)
        oldest, corrupt_count = None, 0
        for row in salvage_rows(connection, "sealing"):
            if not is_valid(*row):
                corrupt_count += 1
                continue
            _, kind, number, *_ = row
            if kind != FORK_BRANCH and number <= checkpoint.number:
                oldest = number if oldest is None else min(oldest, number)
        ends = _archived_seqs(_valid_authors(connection), checkpoint)
        entry_count = sum(_is_archived(row, ends) for row in salvage_entries(connection, {}))
        return Survey(oldest, entry_count, corrupt_count)

    def holds_seal_of(self, connection: sqlite3.Connection, checkpoint: Checkpoint) -> bool:
        """Return whether the file still holds the seal at which the checkpoint was taken. Pruning
        and state sync delete that seal.
        """
        seal_id = checkpoint.state(self._genesis).seal_id
        rows = connection.execute("SELECT * FROM sealing WHERE id = ?", (seal_id,))
        valid_rows = (row for row in rows if is_valid(*row))
        return any(kind == SEAL for _, kind, *_ in valid_rows)

    def copy_rows(
        self,
        *,
        source: sqlite3.Connection,
        target: sqlite3.Connection,
        checkpoint: Checkpoint,
        authors: Mapping[LogId, AuthorRow],
    ) -> bool:
        """Copy the rows before ``checkpoint`` from a corrupt file into its replacement.
        ``authors`` describes the logs in the replacement. Return whether the copied archive is
        non-empty and has a gap.

        Entries are copied without verification, and are verified when the archive is read. Each
        checksum depends on the previous entry, so every entry after a corrupt one would look
        corrupt here.
        """
        starts = [Checkpoint.of(self._genesis), *self.read_bases()]
        owners = _identify_authors(source, self._genesis, checkpoint, starts)
        target.execute("BEGIN IMMEDIATE")
        target.executemany(
            "INSERT OR REPLACE INTO sealing VALUES (?, ?, ?, ?, ?)",
            (row for row in salvage_rows(source, "sealing") if is_valid(*row)),
        )
        ends = _archived_seqs(owners, checkpoint)
        rows = (row for row in salvage_entries(source, ends) if _is_archived(row, ends))
        for row, following in pairwise(chain(rows, [(None, None)])):
            number, seq, *rest = row
            # If a corrupt seq collides with a valid row, keep the row that is followed by seq + 1.
            conflict = "REPLACE" if following[:2] == (number, seq + 1) else "IGNORE"
            target.execute(
                f"INSERT OR {conflict} INTO entries VALUES (?, ?, ?, ?, ?, ?, ?, ?)",
                (authors[owners[number]].number, seq, *rest),
            )
        target.execute("COMMIT")
        return _has_gap(source, target, checkpoint, authors, starts)


# ---------------------------------------------------------------- files


def earlier_copies(store: Path, number: int) -> list[Path]:
    """Return the store's ``.until-N`` copies whose history ends at or before seal ``number``,
    oldest first.
    """
    copies = _numbered_siblings(store, _UNTIL_SUFFIX)
    return [path for last, path in copies if last <= number and path != store]


def archive_files(store: Path) -> list[Path]:
    """Return the store's ``.base-*`` and ``.until-N`` files, of all networks. Raises OSError."""
    suffixes = (r"\.base-(\d+)-[0-9a-f]{8}", _UNTIL_SUFFIX)
    found = [path for suffix in suffixes for _, path in _numbered_siblings(store, suffix)]
    return [path for path in found if path != store]


def _is_contained(copy: Path, connection: sqlite3.Connection) -> bool:
    lookups = {
        "SELECT encoded FROM genesis": "SELECT 1 FROM genesis WHERE encoded = ?",
        "SELECT id FROM sealing": "SELECT 1 FROM sealing WHERE id = ?",
        "SELECT author, seq, checksum FROM entries": (
            "SELECT 1 FROM entries WHERE author = ? AND seq = ? AND checksum = ?"
        ),
    }
    try:
        with closing(connect_exclusively(copy)) as earlier:
            return all(
                connection.execute(lookup, row).fetchall()
                for query, lookup in lookups.items()
                for row in earlier.execute(query)
            )
    except (OSError, *READ_ERRORS):
        return False


def _original(store: Path) -> Path:
    """Return the path of the original store, without the ``.until-N`` suffix of a copy. A copy uses
    the base files of its original.
    """
    return store.parent / re.sub(_COPY_SUFFIX, "", store.name)


def _numbered_siblings(store: Path, suffix: str) -> list[tuple[int, Path]]:
    """Return the files named like the store plus a suffix pattern, sorted by the number that the
    pattern captures.
    """
    pattern = re.compile(re.escape(_original(store).name) + suffix)
    paths = store.parent.iterdir()
    return sorted(
        (int(found[1]), path) for path in paths if (found := pattern.fullmatch(path.name))
    )


# ---------------------------------------------------------------- rows


def _has_gap(
    source: sqlite3.Connection,
    target: sqlite3.Connection,
    checkpoint: Checkpoint,
    authors: Mapping[LogId, AuthorRow],
    starts: Sequence[Checkpoint],
) -> bool:
    query = "SELECT count(*) FROM entries WHERE author = ? AND seq < ?"
    archived = sum(
        target.execute(query, (authors[author].number, begin.length)).fetchone()[0]
        for author, begin in checkpoint.begins.items()
        if author in authors
    )
    if not archived:
        return False
    if all(_entry_count(start) + archived != _entry_count(checkpoint) for start in starts):
        return True
    query = "SELECT count(checksum) FROM sealing"
    try:
        return source.execute(query).fetchall() != target.execute(query).fetchall()
    except READ_ERRORS:
        return True


def _entry_count(checkpoint: Checkpoint) -> int:
    return sum(begin.length for begin in checkpoint.begins.values())


def _identify_authors(
    connection: sqlite3.Connection,
    genesis: Genesis,
    checkpoint: Checkpoint,
    starts: Sequence[Checkpoint],
) -> dict[int, LogId]:
    """Return the authors' keys by author number. If an author's row is corrupt, the key is inferred
    from the checksum of an entry that follows a known log head.
    """
    owners = _valid_authors(connection)
    heads: dict[int, list[tuple[LogId, LogBegin]]] = {}
    for author in checkpoint.begins.keys() - owners.values():
        for start in (*starts, checkpoint):
            begin = start.begins.get(author, LogBegin())
            heads.setdefault(begin.length, []).append((author, begin))
    if not heads:
        return owners
    for row in filter(is_entry_row, salvage_entries(connection, {})):
        number, seq, *parts, checksum = row
        if number in owners:
            continue
        for author, begin in heads.get(seq, ()):
            with suppress(RemoteError):
                entry = restore_entry(genesis.network_id, author, seq, begin.head_id, *parts)
                if entry_checksum(entry) == checksum:
                    owners[number] = author
                    break
    return owners


def _valid_authors(connection: sqlite3.Connection) -> dict[int, LogId]:
    rows = (row for row in salvage_rows(connection, "authors") if is_valid(*row))
    return {number: author for number, author, *_ in rows}


def _archived_seqs(owners: Mapping[int, LogId], checkpoint: Checkpoint) -> dict[int, range]:
    return {
        number: range(checkpoint.begins.get(author, LogBegin()).length)
        for number, author in owners.items()
    }


def _is_archived(row: Row, seqs: Mapping[int, range]) -> bool:
    if not is_entry_row(row):
        return False
    number, seq, *_ = row
    return seq in seqs.get(number, ())
