"""One author's log: it connects entries, knows the missing ones, and notices forks.

The log admits every valid entry that connects. It never asks a clock, and an entry may come early,
late or twice. Entries that arrive before their ancestors wait in a small bounded buffer. All
entries offered here have had their signatures checked.

When evidence shows that the author forked at seq k (`forked_at`), entries from k on do not count::

    offered:   0 -- 1 -- 2 -- 3 -- 4          k = 3: entries 3, 3' and 4 are void,
                          \\-- 3'             0, 1 and 2 count for ever

An entry at k may still contradict the one before it, which would move the fork to k - 1. So the
headers seen at k are remembered (two suffice, if they name different ancestors), and k depends on
what was offered and not on the order.

In a network with witnesses, sealed entries count even if a fork is proven later, on the branch that
the seal names. So entries that do not count are kept aside for a while, since a seal may cover
them. A log that a seal closes ends there. Sealed entries may be dropped: then the log begins later,
and keeps only the number of the dropped ones and the last one's id and time.
"""

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from gossipbook.errors import InvalidEntry
from gossipbook.identity import PeerId, short
from gossipbook.log.clock import hlc_at
from gossipbook.log.entry import NO_ENTRY, Entry, EntryId, SignedHeader, signed_header
from gossipbook.log.fork import ForkProof, prove_fork
from gossipbook.util.limits import drop_oldest

MAX_WAITING = 2_048
MAX_WAITING_BYTES = 4_194_304
"""Limits on the entries kept while their ancestors are fetched (two chunks of a parallel fetch, and
pushes)."""


class LogBegin(NamedTuple):
    """The dropped beginning of a log: its length, and its last entry's id and time."""

    length: int = 0
    head_id: EntryId = NO_ENTRY
    hlc: int = -1
    """Its effective timestamp."""


class Offered(NamedTuple):
    """The result of offering an entry or a proof to a log."""

    added: list[Entry]  # these connected now, in order of seq
    voided: list[Entry]  # these counted before, and no longer do
    proof: ForkProof | None  # new evidence, of an earlier fork than before
    duplicate: bool  # nothing in it was new
    gap: bool  # it waits for its ancestors


_DUPLICATE = Offered([], [], None, True, False)
_WAITING = Offered([], [], None, False, True)


class AuthorLog:
    """The entries of one author that count, without a gap.

    ``entries`` holds those from seq ``first`` on: the others are sealed, and were dropped.
    """

    is_closed = False
    """Whether a seal has ended the log."""

    def __init__(
        self,
        author: PeerId,
        *,
        network_id: bytes,
        start_ms: int,
        has_witnesses: bool = False,
        begin: LogBegin | None = None,
    ) -> None:
        self.author = author
        self._begin = begin or LogBegin()
        self.first = self._begin.length
        """The seq of the first entry that is here, or would be."""
        self.sealed_length = self._begin.length
        """The number of sealed entries, including the dropped ones."""
        self.entries: list[Entry] = []
        self.proof: ForkProof | None = None
        self._waiting: dict[int, Entry] = {}
        self._waiting_bytes = 0
        self._at_fork: list[SignedHeader] = []  # at seq k, with different prev: at most two
        self._aside: dict[EntryId, Entry] = {}  # entries that do not count, by id
        self._has_witnesses = has_witnesses
        self._network_id = network_id
        self._earliest_hlc = hlc_at(start_ms)

    @property
    def length(self) -> int:
        """The number of entries that count, including the dropped ones."""
        return self.first + len(self.entries)

    @property
    def head_id(self) -> EntryId:
        return self.entries[-1].id if self.entries else self._begin.head_id

    def begin_at(self, length: int) -> LogBegin:
        """The beginning of the log up to seq ``length``, whose entry is here or is the next."""
        if length == self.first:
            return self._begin
        last = self.entries[length - self.first - 1]
        return LogBegin(length, last.id, last.effective_hlc)

    def between(self, first: int, end: int) -> list[Entry]:
        """The entries from seq ``first`` on and below ``end``, as far as they are here."""
        return self.entries[max(0, first - self.first) : max(0, end - self.first)]

    def uncounted(self) -> list[Entry]:
        """The entries that are here and do not count, or not yet."""
        return [*self._aside.values(), *self._waiting.values()]

    def forget_before(self, length: int) -> None:
        """Drop the entries below this seq, which must be sealed."""
        assert length <= self.sealed_length, "only what is sealed may be forgotten"
        if length > self.first:
            begin = self.begin_at(length)
            del self.entries[: length - self.first]
            self._begin, self.first = begin, begin.length

    @property
    def forked_at(self) -> int | None:
        """The least seq at which the author is proven to have forked, or None."""
        return None if self.proof is None else self.proof.seq

    @property
    def waiting_count(self) -> int:
        return len(self._waiting)

    def next_missing(self, seq: int) -> int:
        """The first seq at or after ``seq`` that neither counts nor waits."""
        seq = max(seq, self.length)
        while seq in self._waiting:
            seq += 1
        return seq

    def id_at(self, seq: int) -> EntryId | None:
        """The id of the entry that counts at ``seq``; None beyond the head, and for dropped entries
        but the last."""
        place = seq - self.first
        if 0 <= place < len(self.entries):
            return self.entries[place].id
        return self._begin.head_id if place == -1 and self.first else None

    def holds(self, entry: Entry) -> bool:
        """Whether ``entry`` counts."""
        return self.id_at(entry.seq) == entry.id

    def length_below(self, hlc: int) -> int:
        """The number of entries with an effective timestamp below ``hlc``."""
        entries = self.entries
        if not entries or entries[-1].effective_hlc < hlc:
            return self.length
        return self.first + bisect_left(entries, hlc, key=lambda entry: entry.effective_hlc)

    def offer(self, entry: Entry) -> Offered:
        """Take a verified entry. Raises InvalidEntry if it can never belong to the log."""
        assert entry.author == self.author, "an entry is offered to its own author's log"
        if self.is_closed:
            return _DUPLICATE
        offered = self._offer(entry)
        if self._has_witnesses and self.proof is not None:
            self._keep_aside([entry, *offered.voided])
        return offered

    def _keep_aside(self, entries: Iterable[Entry]) -> None:
        for entry in entries:
            if not self.holds(entry):
                self._aside[entry.id] = entry
        drop_oldest(self._aside, MAX_WAITING)

    def _offer(self, entry: Entry) -> Offered:
        if entry.hlc < self._earliest_hlc:
            raise InvalidEntry(
                f"entry {short(entry.author)}:{entry.seq} is dated before the network's start"
            )
        seq = entry.seq
        follows = seq == self.length and entry.prev == self.head_id
        if follows and self.proof is None and not self._waiting:  # nearly always
            self._connect(entry)
            return Offered([entry], [], None, False, False)
        proof = self._evidence_in(entry)
        if proof is not None:
            return self.convict(proof)
        if seq < self.length:
            return _DUPLICATE
        if self.proof is not None and seq >= self.proof.seq:
            if seq == self.proof.seq:
                self._remember(signed_header(entry))
            return _DUPLICATE
        if seq > self.length:
            return self._wait(entry)
        if entry.prev != self.head_id:
            return _DUPLICATE  # it continues another branch than the dropped entry
        added = [entry]
        self._connect(entry)
        while self._waiting:
            following = self._waiting.pop(self.length, None)
            if following is None:
                break
            self._waiting_bytes -= following.size_bytes
            proof = self._evidence_in(following)
            if proof is not None:
                convicted = self.convict(proof)
                voided = {id(void) for void in convicted.voided}
                return convicted._replace(
                    added=[entry for entry in added if id(entry) not in voided],
                    voided=[void for void in convicted.voided if all(void is not a for a in added)],
                )
            self._connect(following)
            added.append(following)
        return Offered(added, [], None, False, False)

    def convict(self, proof: ForkProof) -> Offered:
        """Take a checked proof: entries from its fork on stop counting. A later fork than the known
        one changes nothing."""
        assert proof.author == self.author, "a proof is about its own author's log"
        if self.is_closed:
            return _DUPLICATE
        forked_at = self.forked_at
        if forked_at is not None and proof.seq > forked_at:
            return _DUPLICATE
        voided: list[Entry] = []
        if forked_at is None or proof.seq < forked_at:
            held = self._held(proof.seq)
            self._at_fork = [] if held is None else [signed_header(held)]
            self.proof = proof
            first_void = max(proof.seq, self.sealed_length)
            voided = self._cut(first_void)
            self._keep_aside(voided if self._has_witnesses else ())
            for seq in [seq for seq in self._waiting if seq >= proof.seq]:
                self._waiting_bytes -= self._waiting.pop(seq).size_bytes
        for signed in (proof.first, proof.second):
            self._remember(signed)
        before = self._held(proof.seq - 1)
        for signed in self._at_fork:
            if before is not None and signed.header.prev != before.id:
                earlier = self._prove(signed_header(before), signed)
                deeper = self.convict(earlier)
                return deeper._replace(voided=deeper.voided + voided)
        return _DUPLICATE if proof.seq == forked_at else Offered([], voided, proof, False, False)

    # ---------------------------------------------------------------- seals

    def run_to(self, length: int, head_id: EntryId) -> list[Entry] | None:
        """The entries after the sealed ones, up to the one with this id; None if some are not here.
        They may stand on another branch than the one that counts."""
        if self.id_at(length - 1) == head_id:
            return self.between(self.sealed_length, length)
        run: list[Entry] = []
        for seq in range(length - 1, self.sealed_length - 1, -1):
            entry = self._aside.get(head_id)
            if entry is None and self.id_at(seq) == head_id:
                entry = self._held(seq)
            if entry is None or entry.seq != seq:
                return None
            run.append(entry)
            head_id = entry.prev
        before = self.id_at(self.sealed_length - 1) if self.sealed_length else NO_ENTRY
        return run[::-1] if head_id == before else None

    def seal(self, run: Sequence[Entry]) -> tuple[list[Entry], list[Entry]]:
        """Note that these entries are sealed, and count for good. Returns those that did not count
        before, and those that no longer do."""
        added: list[Entry] = []
        voided: list[Entry] = []
        for entry in run:
            if not self.holds(entry):
                voided += self._cut(entry.seq)
                self._connect(entry)
                added.append(entry)
        self.sealed_length += len(run)
        self._keep_aside(voided)
        return added, voided

    def close(self, proof: ForkProof | None) -> list[Entry]:
        """End the log after its sealed entries, for this fork or because the author was removed.
        Returns the entries that no longer count."""
        voided = self._cut(self.sealed_length)
        self.proof, self.is_closed = proof, True
        self._waiting.clear()
        self._aside.clear()
        self._waiting_bytes = 0
        return voided

    def _cut(self, length: int) -> list[Entry]:
        """Remove and return the entries from this seq on."""
        place = length - self.first
        cut = self.entries[place:]
        del self.entries[place:]
        return cut

    # ---------------------------------------------------------------- evidence

    def _remember(self, signed: SignedHeader) -> None:
        """Keep a header at seq k, if it names another ancestor than those that are kept."""
        known = [kept.header.prev for kept in self._at_fork]
        if (
            signed.header.seq == self.forked_at
            and len(known) < 2
            and signed.header.prev not in known
        ):
            self._at_fork.append(signed)

    def _evidence_in(self, entry: Entry) -> ForkProof | None:
        """The proof of the earliest fork that ``entry`` makes together with the entries here, or
        None."""
        seq = entry.seq
        before = self._held(seq - 1)
        if before is not None and before.id != entry.prev:
            return self._prove(signed_header(before), signed_header(entry))
        same = self._held(seq)
        if same is not None and same.id != entry.id:
            return self._prove(signed_header(same), signed_header(entry))
        after = self._waiting.get(seq + 1)
        if after is not None and after.prev != entry.id:
            return self._prove(signed_header(entry), signed_header(after))
        if seq + 1 == self.forked_at:
            for signed in self._at_fork:
                if signed.header.prev != entry.id:
                    return self._prove(signed_header(entry), signed)
        return None

    def _held(self, seq: int) -> Entry | None:
        place = seq - self.first
        if 0 <= place < len(self.entries):
            return self.entries[place]
        return self._waiting.get(seq)

    def _prove(self, first: SignedHeader, second: SignedHeader) -> ForkProof:
        proof = prove_fork(self._network_id, first, second)
        assert proof is not None, "two headers were taken for evidence and are none"
        return proof

    def _wait(self, entry: Entry) -> Offered:
        if entry.seq in self._waiting:
            return _DUPLICATE
        if (
            len(self._waiting) < MAX_WAITING
            and self._waiting_bytes + entry.size_bytes <= MAX_WAITING_BYTES
        ):
            self._waiting[entry.seq] = entry
            self._waiting_bytes += entry.size_bytes
        return _WAITING

    def _connect(self, entry: Entry) -> None:
        assert entry.prev == self.head_id and entry.seq == self.length
        before = self.entries[-1].effective_hlc if self.entries else self._begin.hlc
        effective = max(entry.hlc, before + 1)
        assert entry.merge_key is None or entry.merge_key[0] == effective
        if entry.merge_key is None:
            entry.merge_key = (effective, entry.author, entry.seq)
        self.entries.append(entry)
