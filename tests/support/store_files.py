"""Store files for tests: filled commit by commit, copied as a crash leaves them, and corrupted.

``FilledStore`` writes through a ``LogFile`` and tracks the expected contents after each commit.
``found_after`` simulates a crash by copying the file and its write-ahead log while they are in use.
``tamper`` edits rows directly, and can write values that violate the schema.
"""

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
from gossipbook.replica.checkpoint import (
    Checkpoint,
    CheckpointCertificate,
    LogSnapshot,
    NetworkSnapshot,
)
from gossipbook.replica.membership import Membership
from gossipbook.replica.stored import StoredState, Write
from gossipbook.storage.sqlite.database import LogFile

OWNER = TestAuthor(1).author
PAGE_BYTES = 4096
MEMORY = Path("/dev/shm")


@contextmanager
def folder_in_memory() -> Iterator[Path]:
    """Yield a temporary folder, in memory if the system allows it. That makes fsync free; a store
    calls it about ten times between opening and closing.
    """
    with tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.is_dir() else None) as folder:
        yield Path(folder)


EMPTY_WRITE = Write()


def encoded(sealing: Write | StoredState) -> list[bytes]:
    """Return the encoded side-branch entries, seals and votes of a write or a loaded store."""
    return [
        *[encode_run([entry]) for entry in sealing.asides],
        *[seal.encode() for seal in sealing.seals],
        *[pack_votes([vote]) for vote in sealing.votes],
    ]


@dataclass(frozen=True)
class Contents:
    """The exact contents of a store, including signatures, regardless of the order of authors."""

    logs: dict[PeerId, tuple[bytes, ...]]
    proofs: frozenset[bytes] = frozenset()
    peers: frozenset[tuple[PeerId, bytes]] = frozenset()
    clock_high_water: int = 0
    sealing: frozenset[bytes] = frozenset()
    """Encoded seals, votes, and side-branch entries."""
    vouched: frozenset[bytes] = frozenset()

    def after(
        self,
        entries: Iterable[Entry] = (),
        proofs: Iterable[ForkProof] = (),
        clock_high_water: int = 0,
        peers: Iterable[tuple[PeerId, bytes]] = (),
        sealing: Write | StoredState = EMPTY_WRITE,
    ) -> Contents:
        """Return the contents after these items have been written too."""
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
            vouched=self.vouched | {certificate.encode() for certificate in sealing.vouched},
        )

    def length(self, author: PeerId = OWNER) -> int:
        return len(self.logs.get(author, ()))

    def is_part_of(self, whole: Contents) -> bool:
        """Return whether each log is a prefix of its log in ``whole``, and all else is a subset."""
        return (
            all(log == whole.logs.get(author, ())[: len(log)] for author, log in self.logs.items())
            and self.proofs <= whole.proofs
            and self.peers <= whole.peers
            and self.sealing <= whole.sealing
            and self.vouched <= whole.vouched
        )


NOTHING = Contents({})


def contents_of(loaded: StoredState) -> Contents:
    """Return the contents of a loaded store. Assert that an intact store has no duplicates."""
    peers = loaded.peers.items()
    found = NOTHING.after(loaded.entries, loaded.proofs, loaded.clock_high_water, peers, loaded)
    if not loaded.damage:
        assert len(found.sealing) == len(encoded(loaded)), "a seal or a vote was loaded twice"
        assert len(found.proofs) == len(loaded.proofs), f"a proof was loaded twice: {loaded.proofs}"
        assert len(found.vouched) == len(loaded.vouched), (
            "a checkpoint certificate was loaded twice"
        )
    return found


class FilledStore:
    """An open store file, and its expected contents after each commit."""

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
        sealing: Write = EMPTY_WRITE,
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
        """Copy the file and its write-ahead log to ``path``, as a crash would leave them."""
        for suffix in ("", "-wal"):
            if Path(f"{self.path}{suffix}").exists():
                shutil.copyfile(f"{self.path}{suffix}", f"{path}{suffix}")
        return path

    def close(self) -> Contents:
        """Close the file, and return its expected contents."""
        self.file.close()
        return self.states[-1]


def written_by(number: int, count: int) -> list[Entry]:
    """Return an author's first ``count`` entries, a millisecond apart."""
    author = TestAuthor(number)
    return [author.write(hlc=at(step)) for step in range(count)]


def proof_against(number: int) -> ForkProof:
    """Return a fork proof that the author signed two different first entries."""
    first, second = TestAuthor(number).write(hlc=at(1)), TestAuthor(number).write(hlc=at(2))
    proof = prove_fork(GENESIS.network_id, signed_header(first), signed_header(second))
    assert proof is not None
    return proof


def consensus_write_of(number: int) -> Write:
    """Return a write with this seal, two votes for it, and a side-branch entry that it covers."""
    author, other = TestAuthor(1), TestAuthor(2)
    branch_entry = author.write(hlc=at(number))
    seal = Seal.make(
        GENESIS.network_id, number, NO_SEAL, number, [SealedLog(author.author, 1, branch_entry.id)]
    )
    votes = [
        Vote(number, 0, FINAL, seal.id, voter.author).signed_by(voter.keypair, GENESIS.network_id)
        for voter in (author, other)
    ]
    return Write(asides=[branch_entry], seals=[seal], votes=votes)


CONSENSUS_WRITE = consensus_write_of(1)


def certificate_by(number: int, *voters: TestAuthor) -> CheckpointCertificate:
    """Return a checkpoint certificate with unsigned votes, which a store does not verify."""
    root = SealId(bytes([number]) * 32)
    votes = tuple(Vote(number, 0, STATE, root, voter.author, bytes(64)) for voter in voters)
    return CheckpointCertificate(number, (OWNER,), bytes([number]) * 32, votes)


CERTIFICATES = [certificate_by(1), certificate_by(2, TestAuthor(1), TestAuthor(2))]


def checkpoint_after(number: int, *logs: Sequence[Entry]) -> Checkpoint:
    """Return a checkpoint at seal ``number``, in which these logs are sealed in full."""
    carried = [
        LogSnapshot(log[0].author, LogBegin(len(log), log[-1].id, log[-1].hlc), is_closed=False)
        for log in logs
    ]
    members = Membership.of(GENESIS)
    state = NetworkSnapshot(NO_SEAL, number, bytes(32), members, tuple(carried), (), ())
    return Checkpoint(number, (), (state.encode(), b"", b""))


def peer_at(number: int, address: str = "somewhere:7000") -> tuple[PeerId, bytes]:
    return TestAuthor(number).author, address.encode()


def filled(path: Path) -> Contents:
    """Write and close a store with every kind of row except a checkpoint: three authors, two
    proofs, two peers, two votes, a seal, a side-branch entry, and two checkpoint certificates.
    """
    store = FilledStore(path)
    logs = [written_by(number, 5) for number in (1, 2, 3)]
    for step in range(5):
        store.commit([log[step] for log in logs], clock_high_water=at(step))
    proofs = [proof_against(8), proof_against(9)]
    store.commit((), proofs, at(9), [peer_at(6, "six:7000"), peer_at(7, "seven:7000")])
    store.commit(sealing=CONSENSUS_WRITE._replace(vouched=CERTIFICATES))
    return store.close()


def opened(path: Path, *, keep_all: bool = False) -> StoredState:
    """Open the store at ``path``, close it again, and return the loaded state."""
    with closing(LogFile(path, GENESIS, OWNER, keep="all" if keep_all else "recent")) as file:
        return file.load()


def tamper(path: Path, statement: str, *values: object) -> None:
    """Run an SQL statement directly on a store file, with CHECK and NOT NULL constraints off."""
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.setconfig(sqlite3.SQLITE_DBCONFIG_DEFENSIVE, False)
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
    """Overwrite the file's bytes at ``offset``."""
    with open(path, "r+b") as file:
        file.seek(offset)
        file.write(data)


def root_page(path: Path, table: str) -> int:
    """Return the file offset of the root page of a table or index."""
    with closing(sqlite3.connect(path)) as connection:
        query = "SELECT rootpage FROM sqlite_master WHERE name = ?"
        ((number,),) = connection.execute(query, (table,)).fetchall()
    return (int(number) - 1) * PAGE_BYTES
