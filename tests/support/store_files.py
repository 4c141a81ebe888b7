"""Store files for tests: filled commit by commit, copied as a crash leaves them, and damaged.

``FilledStore`` writes through a ``LogFile`` and keeps its own account of what the file must give
back after each commit. ``found_after`` copies the file and its write-ahead log while they are in
use: what a crash leaves. ``tamper`` changes rows behind the store's back, with values that no
store writes if need be.
"""

from __future__ import annotations

import shutil
import sqlite3
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from reference.authors import GENESIS, TestAuthor, at

from gossipbook.identity import PeerId
from gossipbook.log.author_log import LogBegin
from gossipbook.log.entry import Entry, encode_run, signed_header
from gossipbook.log.fork import ForkProof, prove_fork
from gossipbook.log.seal import FINAL, NO_SEAL, STATE, Seal, SealedLog, SealId, Vote, pack_votes
from gossipbook.replica.checkpoint import CarriedLog, CarriedState, Checkpoint, Vouched
from gossipbook.replica.membership import Membership
from gossipbook.replica.stored import StoredState, Write
from gossipbook.storage.sqlite.database import LogFile

OWNER = TestAuthor(1).author
PAGE_BYTES = 4096
MEMORY = Path("/dev/shm")


@contextmanager
def folder_in_memory() -> Iterator[Path]:
    """A folder for a test, where syncing costs nothing if the system has such a place: a store
    syncs some ten times from its opening to its closing."""
    with tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.is_dir() else None) as folder:
        yield Path(folder)


NO_SEALING = Write()


def encoded(sealing: Write | StoredState) -> list[bytes]:
    """What a witness writes besides entries, one by one."""
    return [
        *[encode_run([entry]) for entry in sealing.asides],
        *[seal.encode() for seal in sealing.seals],
        *[pack_votes([vote]) for vote in sealing.votes],
    ]


@dataclass(frozen=True)
class Contents:
    """What a store holds, bit by bit, signatures included; the order of authors does not count."""

    logs: dict[PeerId, tuple[bytes, ...]]
    proofs: frozenset[bytes] = frozenset()
    peers: frozenset[tuple[PeerId, bytes]] = frozenset()
    clock_high_water: int = 0
    sealing: frozenset[bytes] = frozenset()
    """Seals, votes, and entries on other branches, encoded."""
    vouched: frozenset[bytes] = frozenset()

    def after(
        self,
        entries: Iterable[Entry] = (),
        proofs: Iterable[ForkProof] = (),
        clock_high_water: int = 0,
        peers: Iterable[tuple[PeerId, bytes]] = (),
        sealing: Write | StoredState = NO_SEALING,
    ) -> Contents:
        """What it holds when these have been written, too."""
        logs = dict(self.logs)
        for entry in entries:
            logs[entry.author] = (*logs.get(entry.author, ()), encode_run([entry]))
        return replace(
            self,
            logs=logs,
            proofs=self.proofs | {proof.encode() for proof in proofs},
            peers=frozenset({**dict(self.peers), **dict(peers)}.items()),
            clock_high_water=max(self.clock_high_water, clock_high_water),
            sealing=self.sealing | frozenset(encoded(sealing)),
            vouched=self.vouched | {one.encode() for one in sealing.vouched},
        )

    def length(self, author: PeerId = OWNER) -> int:
        return len(self.logs.get(author, ()))

    def is_part_of(self, whole: Contents) -> bool:
        """Whether each log is the beginning of the whole's, and nothing else is in it either."""
        return (
            all(log == whole.logs.get(author, ())[: len(log)] for author, log in self.logs.items())
            and self.proofs <= whole.proofs
            and self.peers <= whole.peers
            and self.sealing <= whole.sealing
            and self.vouched <= whole.vouched
        )


NOTHING = Contents({})


def contents_of(loaded: StoredState) -> Contents:
    """What was loaded; nothing comes twice, except where damage was found."""
    peers = loaded.peers.items()
    found = NOTHING.after(loaded.entries, loaded.proofs, loaded.clock_high_water, peers, loaded)
    if not loaded.damage:
        assert len(found.sealing) == len(encoded(loaded)), "a seal or a vote came twice"
        assert len(found.proofs) == len(loaded.proofs), f"a proof came twice: {loaded.proofs}"
        assert len(found.vouched) == len(loaded.vouched), "a vouched checkpoint came twice"
    return found


class FilledStore:
    """A file in use, and what it has to hold after each commit."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.file = LogFile(path, GENESIS, OWNER)
        self.file.load()
        self.states = [NOTHING]

    def commit(
        self,
        entries: Sequence[Entry] = (),
        proofs: Sequence[ForkProof] = (),
        clock_high_water: int = 0,
        peers: Sequence[tuple[PeerId, bytes]] = (),
        sealing: Write = NO_SEALING,
    ) -> None:
        self.file.append(
            sealing._replace(
                entries=entries,
                proofs=proofs,
                clock_high_water=clock_high_water,
                peers=dict(peers),
            )
        )
        after = self.states[-1].after(entries, proofs, clock_high_water, peers, sealing)
        self.states.append(after)

    def found_after(self, path: Path) -> Path:
        """A copy of what is on the disk now, the write-ahead log included."""
        for suffix in ("", "-wal"):
            if Path(f"{self.path}{suffix}").exists():
                shutil.copyfile(f"{self.path}{suffix}", f"{path}{suffix}")
        return path

    def close(self) -> Contents:
        """What the closed file holds."""
        self.file.close()
        return self.states[-1]


def written_by(number: int, count: int) -> list[Entry]:
    """The first entries of an author, a millisecond apart."""
    author = TestAuthor(number)
    return [author.write(hlc=at(step)) for step in range(count)]


def proof_against(number: int) -> ForkProof:
    """Evidence that an author signed two different entries first."""
    first, second = TestAuthor(number).write(hlc=at(1)), TestAuthor(number).write(hlc=at(2))
    proof = prove_fork(GENESIS.network_id, signed_header(first), signed_header(second))
    assert proof is not None
    return proof


def sealing_of(number: int) -> Write:
    """A seal of this number, two votes for it, and an entry on another branch that it covers."""
    author, other = TestAuthor(1), TestAuthor(2)
    aside = author.write(hlc=at(number))
    seal = Seal.make(
        GENESIS.network_id, number, NO_SEAL, number, [SealedLog(author.author, 1, aside.id)]
    )
    votes = [
        Vote(number, 0, FINAL, seal.id, one.author).signed_by(one.keypair, GENESIS.network_id)
        for one in (author, other)
    ]
    return Write(asides=[aside], seals=[seal], votes=votes)


SEALING = sealing_of(1)


def vouched_by(number: int, *voters: TestAuthor) -> Vouched:
    """What proves a checkpoint, as far as a store looks at it: its votes are not signed."""
    root = SealId(bytes([number]) * 32)
    votes = tuple(Vote(number, 0, STATE, root, one.author, bytes(64)) for one in voters)
    return Vouched(number, (OWNER,), bytes([number]) * 32, votes)


VOUCHED = [vouched_by(1), vouched_by(2, TestAuthor(1), TestAuthor(2))]


def checkpoint_after(number: int, *logs: Sequence[Entry]) -> Checkpoint:
    """A checkpoint at a seal by which these logs were sealed, each as far as it is given."""
    carried = [
        CarriedLog(log[0].author, LogBegin(len(log), log[-1].id, log[-1].hlc), is_closed=False)
        for log in logs
    ]
    members = Membership.of(GENESIS)
    state = CarriedState(NO_SEAL, number, bytes(32), members, tuple(carried), (), ())
    return Checkpoint(number, (), (state.encode(), b"", b""))


def peer_at(number: int, address: str = "somewhere:7000") -> tuple[PeerId, bytes]:
    return TestAuthor(number).author, address.encode()


def filled(path: Path) -> Contents:
    """A closed store with a bit of everything but a checkpoint: three authors, two proofs, two
    peers, two votes, a seal, an entry on another branch, and two vouched checkpoints."""
    store = FilledStore(path)
    logs = [written_by(number, 5) for number in (1, 2, 3)]
    for step in range(5):
        store.commit([log[step] for log in logs], clock_high_water=at(step))
    proofs = [proof_against(8), proof_against(9)]
    store.commit((), proofs, at(9), [peer_at(6, "six:7000"), peer_at(7, "seven:7000")])
    store.commit(sealing=SEALING._replace(vouched=VOUCHED))
    return store.close()


def opened(path: Path, *, keep_all: bool = False) -> StoredState:
    """What the store at ``path`` gives back when it is opened; it is closed again."""
    with closing(LogFile(path, GENESIS, OWNER, keep_all=keep_all)) as file:
        return file.load()


def tamper(path: Path, statement: str, *values: object) -> None:
    """Change rows behind the store's back; what the tables demand of values does not hold."""
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.execute("PRAGMA ignore_check_constraints = ON")
        schema = connection.execute("SELECT sql, name FROM sqlite_master WHERE sql NOTNULL")
        tables = schema.fetchall()
        connection.execute("PRAGMA writable_schema = ON")
        connection.execute("UPDATE sqlite_master SET sql = replace(sql, ' NOT NULL', '')")
        connection.execute("PRAGMA writable_schema = RESET")
        changed = connection.execute(statement, values).rowcount
        assert changed > 0, f"{statement!r} changed nothing"
        connection.execute("PRAGMA writable_schema = ON")
        connection.executemany("UPDATE sqlite_master SET sql = ? WHERE name = ?", tables)
        connection.execute("PRAGMA wal_checkpoint(TRUNCATE)")


def overwrite(path: Path, offset: int, data: bytes) -> None:
    """Put bytes at a place in the file."""
    with open(path, "r+b") as file:
        file.seek(offset)
        file.write(data)


def root_page(path: Path, table: str) -> int:
    """The offset of the first page of a table or index."""
    with closing(sqlite3.connect(path)) as connection:
        query = "SELECT rootpage FROM sqlite_master WHERE name = ?"
        ((number,),) = connection.execute(query, (table,)).fetchall()
    return (int(number) - 1) * PAGE_BYTES
