"""Store recovery with witnesses, where the mark of a lost store takes the place of its vote record.

A key has one log here, so an own entry that arrives after a gap proves that the store lacks those
before it, whatever the start has assumed. The entry cannot be stored yet, and the next run must not
sign in that gap. So the mark gets a further stage, FETCHING, with the proven length.

The mark ends once the key may sign, or can never sign again. A start that has not taken the store
for lost also ends it by recording from which seal it votes.
"""

from collections.abc import Callable

from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.write_queue import WriteQueue
from gossipbook.gossip.signing.first_link import FirstLink
from gossipbook.gossip.signing.guard import SigningGuard
from gossipbook.gossip.signing.redial_wait import RedialWait
from gossipbook.gossip.signing.start import Findings
from gossipbook.gossip.signing.store_recovery import StoreRecovery
from gossipbook.log.ids import numbered
from gossipbook.replica.recovery_mark import (
    CONFIRMED,
    JUST_LOST,
    RecoveryMark,
    Stage,
    has_seal_claim,
    with_seal_claim,
    without_mark,
)
from gossipbook.replica.stored import NEVER, StoredState, Write


class WitnessStoreRecovery(StoreRecovery):
    """Keeps the mark up to date in the store's ``record``."""

    def __init__(
        self,
        context: Context,
        *,
        write_queue: WriteQueue,
        stored: StoredState,
        findings: Findings,
        guard: SigningGuard,
        first_link: FirstLink,
        redial_wait: RedialWait,
        are_votes_unknown: Callable[[], bool],
    ) -> None:
        super().__init__(
            context,
            write_queue=write_queue,
            stored=stored,
            findings=findings,
            guard=guard,
            first_link=first_link,
            redial_wait=redial_wait,
        )
        self.record = StoredRecord(write_queue, stored.votes_from)
        self._are_votes_unknown = are_votes_unknown
        self._is_suspect = stored.own_suspect

    def start(self) -> None:
        """Mark a lost store. One that is only behind its watermark keeps its record of votes, since
        the watermark shows the loss to the next start too.
        """
        if self._was_lost and (self.record.has_no_votes or self._is_suspect):
            self.record.set_mark(self._mark)
            self._write_queue.save()

    def on_own_entries(self) -> None:
        replica = self._replica
        log = replica.log_of(self._own_id) or next(replica.key_logs.of(self._own_id), None)
        if log is None or self._guard.is_key_shared:
            return
        if self._guard.is_between_logs:
            return  # the rest of a void branch may be gone, and the next log needs none of it
        proven_length = max(numbered(log.author, log.proven_length)[1], self._mark.proven_length)
        if proven_length > replica.length_of(self._own_id):
            self._was_lost = True
            self._begin(RecoveryMark(Stage.FETCHING, proven_length=proven_length))
        elif self._was_lost:
            self._begin(JUST_LOST)
        else:
            return
        self.record.set_mark(self._mark)
        self.is_unfinished = True

    def finish(self) -> None:
        self.record.set_mark(CONFIRMED)
        super().finish()

    def _has_recovered(self) -> bool:
        if self._is_suspect and self._are_votes_unknown():
            return False  # otherwise ``alone`` could vouch for the votes in a witness's backup
        return self._guard.is_granted or self._guard.has_ended

    def _write_mark(self) -> None:
        if self.record.is_marked_lost:
            self.record.set_mark(self._mark)


class StoredRecord:
    """A store's ``votes_from``: the mark while there is one, and else a witness's vote record."""

    def __init__(self, write_queue: WriteQueue, stored_value: int) -> None:
        self._write_queue = write_queue
        self.votes_from = without_mark(stored_value)
        """The first seal from which the store itself has all votes; NEVER if it has no record."""
        self._mark: RecoveryMark | None = None
        self._has_seal_claim = has_seal_claim(stored_value)
        self._written = stored_value  # the store's value, once the queued writes are durable

    @property
    def has_no_votes(self) -> bool:
        return self.votes_from == NEVER

    @property
    def is_marked_lost(self) -> bool:
        """Whether this run has marked the store as lost, and its log is not confirmed yet."""
        return self._mark not in (None, CONFIRMED)

    def set_mark(self, mark: RecoveryMark) -> None:
        """Persist the stage of a lost store with the next write, unless that has a last word."""
        if mark != self._mark and self.votes_from <= NEVER:
            self._mark = mark
            self._persist()

    def set_votes_from(self, number: int) -> None:
        self.votes_from = number
        self._has_seal_claim = self._has_seal_claim and number == NEVER
        self._persist()

    def set_seal_claim(self, has_claim: bool) -> None:
        """Persist whether the next run must wait for claimed seals, if the store has a mark."""
        self._has_seal_claim = has_claim
        if with_seal_claim(self._written, has_claim) != self._written:
            self._write(self._written)

    def _persist(self) -> None:
        if self._mark == CONFIRMED and not self.has_no_votes:
            self._mark = None  # the record of votes says more
        self._write(self.votes_from if self._mark is None else self._mark.encode())

    def _write(self, value: int) -> None:
        self._written = with_seal_claim(value, self._has_seal_claim)
        self._write_queue.add_write(Write(votes_from=self._written))
