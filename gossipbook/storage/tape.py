"""A tape: the entries of a network in merge order, in one file.

A tape holds the genesis and every entry that counts, with its signature, and at its end the number
of entries and the book root that the recorder had. In a network with witnesses it holds each seal
with its certificate and the entries that it covers, and then the entries that are not sealed yet.
If the recorder had dropped the past, the tape begins with a checkpoint. So any reader can check
every signature, certificate and chain, and come to the same trades and root (``gossipbook
replay``). It is read one frame at a time; a tape of any length fits::

    "gossipbook tape 2\\n"  frame(genesis)  frame(checkpoint, or nothing)
        frame([seal, certificate]) frame(run) frame(run) ...    as often as there are seals
        frame(run) frame(run) ...                               what is not sealed
    frame([entries, book root])

    "gossipbook tape 3\\n"  begins a tape that holds an upgrade seal or an extended checkpoint
    frame(x) = length of x in 4 bytes, big end first, and x
    run      = consecutive entries of one author, as on the wire
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from itertools import groupby, islice
from typing import BinaryIO, NamedTuple

from gossipbook.encoding import decode, encode
from gossipbook.errors import RemoteError, StoreError, UsageError
from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId, short
from gossipbook.log.author_log import LogBegin
from gossipbook.log.entry import (
    KIND_APPROVAL,
    MAX_RUN_BYTES,
    NO_ENTRY,
    Entry,
    MergeKey,
    decode_run,
    encode_run,
)
from gossipbook.log.fork import ForkProof
from gossipbook.log.merge import merge_key
from gossipbook.log.seal import FinalSeal, Seal, UpgradeSeal, Vote, pack_votes, unpack_votes
from gossipbook.replica.checkpoint import CHUNK_BYTES, MAX_CHUNKS, Checkpoint
from gossipbook.replica.membership import Membership, Replace, approvals_in

MAGIC = b"gossipbook tape 3\n"
MAGIC_BEFORE_UPGRADE = b"gossipbook tape 2\n"
"""Written if the tape has nothing that 0.3 cannot read."""
MAX_GENESIS_BYTES = 16 * 1024 * 1024
MAX_CHECKPOINT_BYTES = MAX_CHUNKS * CHUNK_BYTES
RUN_ENTRIES = 64

_BEFORE_ALL: MergeKey = (0, PeerId(b""), 0)


class TapeEnd(NamedTuple):
    """The recorder's number of entries, and the root of all books after the last one."""

    entries: int
    book_root: bytes


def is_tape(file: BinaryIO) -> bool:
    """Whether the file begins as a tape does; leaves it at its beginning."""
    begin = file.read(len(MAGIC))
    file.seek(0)
    return begin in (MAGIC, MAGIC_BEFORE_UPGRADE)


def write_tape(
    file: BinaryIO,
    genesis: Genesis,
    entries: Iterable[Entry],
    *,
    seals: Iterable[FinalSeal] = (),
    checkpoint: Checkpoint | None = None,
    book_root: bytes,
) -> int:
    """Write entries, given in merge order, and the seals that cover them. Returns the number of
    entries. ``checkpoint``: the state before the first of them."""
    finals = list(seals)
    is_upgraded = (checkpoint is not None and checkpoint.extension is not None) or any(
        isinstance(final.seal, UpgradeSeal) for final in finals
    )
    file.write(MAGIC if is_upgraded else MAGIC_BEFORE_UPGRADE)
    _write_frame(file, genesis.encode())
    _write_frame(file, b"" if checkpoint is None else replace(checkpoint, beside=b"").encode())
    rest, count = iter(entries), 0
    begins = {} if checkpoint is None else checkpoint.begins
    lengths = {author: begin.length for author, begin in begins.items()}
    for seal, certificate in finals:
        _write_frame(file, encode([seal.encode(), pack_votes(certificate)]))
        covered = sum(length - lengths.get(author, 0) for author, length, _ in seal.logs)
        lengths |= {author: length for author, length, _ in seal.logs}
        count += _write_entries(file, islice(rest, covered))
    count += _write_entries(file, rest)
    _write_frame(file, encode([count, book_root]))
    return count


class TapeSeal(NamedTuple):
    """A seal on a tape, and the witnesses that could make it final."""

    seal: Seal
    certificate: tuple[Vote, ...]
    witnesses: tuple[PeerId, ...]
    quorum: int
    closed: tuple[PeerId, ...]
    """The authors whose logs it closes."""
    has_new_witnesses: bool
    membership: Membership
    """The members and witnesses after it."""
    replaced: tuple[Replace, ...]

    def is_certified(self, network_id: bytes) -> bool:
        """Whether a quorum signed it."""
        final = FinalSeal(self.seal, self.certificate)
        return final.is_certified(self.witnesses, self.quorum, network_id)


class TapeReader:
    """Reads a tape, once; ``end`` is set after the last entry. ``checkpoint`` is the state with
    which the tape begins.

    Everything but signatures is checked: form, chains, order, and that each seal covers exactly the
    entries behind it. Raises StoreError, naming the place.
    """

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        if file.read(len(MAGIC)) not in (MAGIC, MAGIC_BEFORE_UPGRADE):
            raise StoreError("this is not a tape: it does not begin with 'gossipbook tape 2' or 3")
        try:
            self.genesis = Genesis.decode(self._frame(MAX_GENESIS_BYTES))
            data = self._frame(MAX_CHECKPOINT_BYTES)
            self.checkpoint = Checkpoint.decode(data) if data else Checkpoint.of(self.genesis)
            self.checkpoint.check(self.genesis)
            state = self.checkpoint.state(self.genesis)
        except (UsageError, RemoteError) as error:
            raise StoreError(f"the tape's beginning cannot be read: {error}") from error
        self.end: TapeEnd | None = None
        self._at = 0  # where the latest frame begins
        self._heads = dict(self.checkpoint.begins)
        self._latest = _BEFORE_ALL
        self._count = 0
        self._membership = state.membership
        self._closed = {author for author, _, is_closed in state.logs if is_closed}
        self._latest_seal = self.checkpoint.number, state.seal_id
        self.not_before_ms = 0
        """The earliest time at which the entry that was just read counts as given, for orders that
        expire."""
        self.is_sealed = True
        """Whether a seal covers the entry that was just read. Once False, it stays so."""
        self.has_estate: Callable[[PeerId], bool] = lambda _: False
        """Whether a key has funds to pass on. Whoever matches the entries sets it; it does not
        affect who may write or decide."""

    def entries(self) -> Iterator[Entry]:
        """The entries in merge order, with their merge keys."""
        return (item for item in self.read() if isinstance(item, Entry))

    def read(self) -> Iterator[Entry | TapeSeal]:
        """The entries in merge order, with their merge keys, and each seal after the entries that
        it covers."""
        number, parent = self._latest_seal
        item = self._next()
        while isinstance(item, FinalSeal):
            seal = item.seal
            if (seal.number, seal.parent) != (number + 1, parent) or not self.genesis.witnesses:
                raise self._damage(f"seal {seal.number} does not follow seal {number}")
            approved: list[Entry] = []
            self.not_before_ms = seal.not_before_ms
            for entry in self._covered(seal):
                yield entry
                if entry.kind == KIND_APPROVAL:
                    approved.append(entry)
            yield self._take(item, approved)
            number, parent = seal.number, seal.id
            item = self._next()
        self._latest = _BEFORE_ALL
        self.not_before_ms, self.is_sealed = 0, False
        while isinstance(item, list):
            for entry in item:
                self._connect(entry)
                yield entry
            item = self._next()
        if not isinstance(item, TapeEnd):
            raise self._damage("there is a seal behind what is not sealed")
        if item.entries != self._count or self._file.read(1):
            raise StoreError(
                f"the tape's last frame counts {item.entries} entries and {self._count} came "
                "before it, or something follows it"
            )
        self.end = item

    def _covered(self, seal: Seal) -> Iterator[Entry]:
        """The entries that a seal covers: each log up to the head that it names."""
        missing = {author: (length, head_id) for author, length, head_id in seal.logs}
        self._latest = _BEFORE_ALL
        while missing:
            run = self._next()
            if not isinstance(run, list):
                raise self._damage(f"entries are missing that seal {seal.number} covers")
            for entry in run:
                length, head_id = missing.get(entry.author, (0, NO_ENTRY))
                if entry.seq >= length or (entry.seq + 1 == length and entry.id != head_id):
                    raise self._damage(f"{entry!r} is not what seal {seal.number} covers")
                self._connect(entry)
                if entry.id == head_id:
                    del missing[entry.author]
                yield entry

    def _take(self, final: FinalSeal, approved: list[Entry]) -> TapeSeal:
        """Update members and witnesses after a seal has been read, with the approvals in it."""
        before, network_id = self._membership, self.genesis.network_id
        closed = [ForkProof.decode(proof, network_id).author for proof in final.seal.proofs]
        self._closed.update(closed)
        approvals = approvals_in(sorted(approved, key=merge_key))
        self._membership, removed, replaced = before.after(
            approvals, is_closed=self._closed.__contains__, has_estate=self.has_estate
        )
        closed += [author for author in removed if author not in self._closed]
        self._closed.update(removed)
        changed = self._membership.witnesses != before.witnesses
        return TapeSeal(
            *final,
            before.witnesses,
            before.quorum,
            tuple(closed),
            changed,
            self._membership,
            tuple(replaced),
        )

    def _next(self) -> list[Entry] | FinalSeal | TapeEnd:
        """The content of the next frame."""
        self._at = self._file.tell()
        frame = self._frame(MAX_RUN_BYTES)
        network_id = self.genesis.network_id
        try:
            match decode(frame, max_size=MAX_RUN_BYTES):
                case [int(count), bytes(root)] if len(root) == 32:
                    return TapeEnd(count, root)
                case [bytes(seal), bytes(certificate)]:
                    return FinalSeal(Seal.decode(seal, network_id), unpack_votes(certificate))
            return list(decode_run(frame, network_id))
        except RemoteError as error:
            raise self._damage(str(error)) from error

    def _connect(self, entry: Entry) -> None:
        length, head, latest_hlc = self._heads.get(entry.author, LogBegin())
        effective = max(entry.hlc, latest_hlc + 1)
        key = (effective, entry.author, entry.seq)
        problem = ""
        members = self._membership.members
        if members is not None and entry.author not in members:
            problem = "its author is not a member"
        elif entry.author in self._closed:
            problem = "a seal has closed its author's log"
        elif (entry.seq, entry.prev) != (length, head):
            problem = f"it does not continue its author's log of {length} entries"
        elif key <= self._latest:
            problem = "it stands after an entry that it comes before in merge order"
        if problem:
            raise self._damage(f"entry {short(entry.author)}:{entry.seq}: {problem}")
        entry.merge_key = self._latest = key
        self._heads[entry.author] = LogBegin(length + 1, entry.id, effective)
        self._count += 1

    def _damage(self, what: str) -> StoreError:
        return StoreError(f"the tape is damaged at byte {self._at}: {what}")

    def _frame(self, limit: int) -> bytes:
        head = self._file.read(4)
        size = int.from_bytes(head, "big")
        data = self._file.read(size) if len(head) == 4 and size <= limit else b""
        if len(head) < 4 or size > limit or len(data) < size:
            at = self._file.tell()
            raise StoreError(f"the tape breaks off or is damaged at byte {at}: record it again")
        return data


def _write_entries(file: BinaryIO, entries: Iterable[Entry]) -> int:
    count = 0
    for _, group in groupby(entries, key=lambda entry: entry.author):
        for run in _runs(group):
            _write_frame(file, encode_run(run))
            count += len(run)
    return count


def _runs(entries: Iterable[Entry]) -> Iterator[list[Entry]]:
    """Runs of at most RUN_ENTRIES that fit into a frame."""
    run: list[Entry] = []
    size_bytes = 0
    for entry in entries:
        if run and (
            len(run) == RUN_ENTRIES or size_bytes + entry.size_bytes + 64 > MAX_RUN_BYTES // 2
        ):
            yield run
            run, size_bytes = [], 0
        run.append(entry)
        size_bytes += entry.size_bytes
    if run:
        yield run


def _write_frame(file: BinaryIO, data: bytes) -> None:
    file.write(len(data).to_bytes(4, "big"))
    file.write(data)
