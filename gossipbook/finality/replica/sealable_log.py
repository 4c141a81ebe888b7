"""An author's log that seals can make final, close and prune.

Sealed entries stay valid even if a fork is proven later, on the branch that the seal chose. That
need not be the branch which this peer has held first. So void entries are retained::

    once valid here          kept: this peer may have accepted a seal that covers them
    covered by a final seal  kept: identified by their ids, backwards from the seal's head
    any other                in a bounded buffer, until a successor identifies them

A seal can also close a log permanently, though its key may go on in another. Sealed entries may be
pruned; the log then keeps only their count, and the id and timestamp of the last one.
"""

from collections.abc import Sequence

from gossipbook.finality.replica.void_entries import VoidEntries
from gossipbook.log import author_log
from gossipbook.log.author_log import AuthorLog, LogBegin, Offered
from gossipbook.log.entry import NO_ENTRY, Entry, EntryId
from gossipbook.log.fork import ForkProof
from gossipbook.log.ids import LogId


class SealableLog(AuthorLog):
    """Without ``has_witnesses``, only a continuation seals it, which takes no void entry."""

    __slots__ = ("_has_witnesses", "_void")

    def __init__(
        self,
        author: LogId,
        *,
        network_id: bytes,
        start_ms: int,
        has_witnesses: bool,
        begin: LogBegin | None = None,
    ) -> None:
        super().__init__(author, network_id=network_id, start_ms=start_ms, begin=begin)
        self._has_witnesses = has_witnesses
        self._void: VoidEntries | None = None  # from the first fork on

    def offer(self, entry: Entry) -> Offered:
        offered = super().offer(entry)
        if self._void is not None and not self.holds(entry):
            self._void.offer(entry)
        return offered

    def still_holds(self, entry: Entry) -> bool:
        return self.holds(entry)

    def uncounted(self) -> list[Entry]:
        """Return the entries that are held but are not part of the valid log. They are void because
        of a fork, or still wait for their ancestors.
        """
        return [*(self._void or ()), *self._waiting.values()]

    def prune_before(self, length: int) -> None:
        """Prune the entries below seq ``length``, which must all be sealed."""
        assert length <= self.sealed_length, "only sealed entries may be pruned"
        assert isinstance(self.entries, list), "a log with seals is never packed"
        if length > self.first:
            begin = self.begin_at(length)
            del self.entries[: length - self.first], self._bytes_until[: length - self.first]
            self._begin, self.first = begin, begin.length

    def run_to(self, length: int, head_id: EntryId) -> list[Entry] | None:
        """Return the unsealed entries of the branch that ends at ``head_id``.

        Returns None if any of those entries is missing. In a forked log, the branch may differ from
        the currently valid one.
        """
        if self.id_at(length - 1) == head_id:
            return self.between(self.sealed_length, length)
        run, missing_id = self._walk_back(length, head_id)
        before = self.id_at(self.sealed_length - 1) if self.sealed_length else NO_ENTRY
        is_complete = len(run) == length - self.sealed_length and missing_id == before
        return run[::-1] if is_complete else None

    def await_branch(self, length: int, head_id: EntryId) -> int:
        """Keep the branch that a final seal covers, as its entries arrive in a forked log. Return
        the seq after the last one that is still missing.

        Entries are kept if they arrive in descending order, or in runs that fit the buffer.
        """
        run, missing_id = self._walk_back(length, head_id)
        if self._void is not None:
            self._void.keep(run)
            self._void.awaited_id = missing_id
        return length - len(run)

    def _walk_back(self, length: int, head_id: EntryId) -> tuple[list[Entry], EntryId]:
        """Return the available unsealed entries of a branch, from its head backwards until one is
        missing, and the id of the entry that precedes them.
        """
        run: list[Entry] = []
        for seq in range(length - 1, self.sealed_length - 1, -1):
            entry = None if self._void is None else self._void.get(head_id)
            if entry is None and self.id_at(seq) == head_id:
                entry = self._held(seq)
            if entry is None or entry.seq != seq:
                break
            run.append(entry)
            head_id = entry.prev
        return run, head_id

    def seal(self, run: Sequence[Entry]) -> tuple[list[Entry], list[Entry]]:
        """Mark these entries as sealed, which makes them permanently valid.

        Returns the entries that became valid, and those that became void.
        """
        added: list[Entry] = []
        voided: list[Entry] = []
        for entry in run:
            if not self.holds(entry):
                voided += self._cut(entry.seq)
                self._connect(entry)
                added.append(entry)
        self.sealed_length += len(run)
        return added, voided

    def close(self, proof: ForkProof | None) -> list[Entry]:
        """Close the log permanently, because its author forked or was removed. Only the sealed
        entries stay valid.

        Returns the entries that became void.
        """
        voided = self._cut(self.sealed_length)
        self.proof = proof
        self.is_closed = True
        self._waiting.clear()
        self._void = None
        self.waiting_bytes = 0
        return voided

    def _void_from(self, length: int) -> list[Entry]:
        if self._has_witnesses and self._void is None:
            self._void = VoidEntries(author_log.MAX_WAITING, author_log.MAX_WAITING_BYTES)
        return self._cut(max(length, self.sealed_length))

    def _cut(self, length: int) -> list[Entry]:
        """Truncate the log to ``length`` entries, and retain and return the removed ones."""
        cut = super()._void_from(length)
        if self._void is not None:
            self._void.keep(cut)
        return cut
