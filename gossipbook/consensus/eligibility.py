"""Eligibility: whether this key may vote, and from which seal.

``voting.py`` knows which vote is safe for a witness that remembers all its earlier ones. This
module knows whether that holds. The store records the first seal from which it has all votes of
its key (``votes_from``), and these events change that record::

    event                                                   votes_from
    the peer may sign at once, and has no record            1
    the key becomes a witness while this process runs       1
    the links have bounded the lost votes (vote recovery)   the first safe seal
    the witnesses change before that seal                   unknown
    own entries arrive that the store lacks                 unknown

Before each vote, the first row of ``TABLE`` that applies decides the key's standing.
"""

from collections.abc import Callable
from enum import Enum, auto
from typing import NamedTuple

from gossipbook.consensus.vote_recovery import VoteRecovery
from gossipbook.continuation.last_word import LAST_WORD_SIGNED
from gossipbook.framework.component import Component, Context
from gossipbook.framework.write_queue import WriteQueue
from gossipbook.gossip.capabilities import Capability
from gossipbook.gossip.pings import Pings
from gossipbook.replica.membership import Membership
from gossipbook.replica.seal_builder import MAX_CLOCK_ERROR_MS
from gossipbook.replica.stored import NEVER, StoredState, Write
from gossipbook.signing.first_state import FirstState
from gossipbook.signing.guard import KeyState, SigningGuard
from gossipbook.signing.head_check import HeadCheck
from gossipbook.sync.state_sync import StateSync
from gossipbook.sync.totals_download import TotalsDownload


class Standing(Enum):
    """What a key may do in the consensus on the next seal."""

    VOTES = auto()

    ABSTAINS = auto()
    """It casts no vote on this seal, but follows the views of the others."""

    WAITS = auto()
    """It may vote on this seal once a doubt has ended, so no view times out for it meanwhile."""

    ENDED = auto()
    """This process never votes again."""


class Fact(Enum):
    """Something that is known about the key and the next seal."""

    NO_WITNESS = auto()
    LAST_WORD = auto()
    """It has signed its last word, for a continuation."""
    SHARED_KEY = auto()
    """Another process has provably signed with the key."""
    UNCONFIRMED_LOG = auto()
    """The double-sign check has not ended, and the key can still sign."""
    ONLY_CLAIMS = auto()
    """That check waits only for unbacked claims, which have had their time to delay votes."""
    MISSING_TOTALS = auto()
    """Seals could prune a continuation's initial trade totals before we have fetched them."""
    LATER_CHECKPOINT = auto()
    """A certified or trusted checkpoint proves that the next seal is decided."""
    LOST_VOTES = auto()
    """The store may lack a vote on this seal."""
    UNANIMOUS = auto()
    """Every certificate also needs the votes of all other witnesses, and there are some."""


class Row(NamedTuple):
    fact: Fact
    standing: Standing
    unless: Fact | None = None


TABLE = (
    Row(Fact.NO_WITNESS, Standing.ABSTAINS),
    Row(Fact.SHARED_KEY, Standing.ENDED),
    Row(Fact.UNCONFIRMED_LOG, Standing.WAITS, unless=Fact.ONLY_CLAIMS),
    Row(Fact.MISSING_TOTALS, Standing.WAITS),
    Row(Fact.LATER_CHECKPOINT, Standing.WAITS),
    Row(Fact.LAST_WORD, Standing.ABSTAINS),
    Row(Fact.LOST_VOTES, Standing.ABSTAINS, unless=Fact.UNANIMOUS),
)
"""If no row applies, the key votes."""


class Eligibility(Component):
    """Keeps the record of this key's votes, and decides its standing."""

    def __init__(
        self,
        context: Context,
        *,
        write_queue: WriteQueue,
        pings: Pings,
        guard: SigningGuard,
        head_check: HeadCheck,
        totals_download: TotalsDownload,
        state_sync: StateSync,
        recovery: VoteRecovery,
        first_state: FirstState,
    ) -> None:
        super().__init__(context)
        self._write_queue = write_queue
        self._pings = pings
        self._guard = guard
        self._head_check = head_check
        self._totals_download = totals_download
        self._state_sync = state_sync
        self._recovery = recovery
        self._first_state = first_state
        self._began_us = NEVER
        self.votes_from = 1
        """The first seal from which the store has all votes of this key; NEVER if it is unknown."""
        self.change_callbacks: list[Callable[[], None]] = []
        """Called when the key may have become able to vote."""

    # ---------------------------------------------------------------- may it vote?

    @property
    def standing(self) -> Standing:
        obstacles = self.obstacles()
        return obstacles[0].standing if obstacles else Standing.VOTES

    def obstacles(self) -> list[Row]:
        """Return the rows of ``TABLE`` that apply."""
        facts = self._facts()
        return [row for row in TABLE if row.fact in facts and row.unless not in facts]

    @property
    def is_log_in_doubt(self) -> bool:
        """Whether a doubt about the key's log keeps it from voting."""
        return any(row.fact in (Fact.SHARED_KEY, Fact.UNCONFIRMED_LOG) for row in self.obstacles())

    @property
    def has_lost_votes(self) -> bool:
        """Whether the key may have cast a vote on the next seal that its store lacks."""
        return self._replica.sealed.number + 1 < self.votes_from

    @property
    def is_recovering(self) -> bool:
        """Whether the key is a witness that does not know yet from which seal it may vote."""
        witnesses = self._replica.sealed.membership.witnesses
        return self.votes_from == NEVER and self._own_id in witnesses

    def _facts(self) -> list[Fact]:
        membership, key_state = self._replica.sealed.membership, self._guard.key_state
        if self._own_id not in membership.witnesses:
            return [Fact.NO_WITNESS]
        facts = []
        if key_state is KeyState.SHARED:
            facts.append(Fact.SHARED_KEY)
        elif key_state is KeyState.UNCONFIRMED:
            facts.append(Fact.UNCONFIRMED_LOG)
            if self._head_check.awaits_only_claims:
                facts.append(Fact.ONLY_CLAIMS)
        if self._totals_download.lacks_initial_totals:
            facts.append(Fact.MISSING_TOTALS)
        if self._state_sync.knows_later_checkpoint:
            facts.append(Fact.LATER_CHECKPOINT)
        if self.votes_from >= LAST_WORD_SIGNED:
            facts.append(Fact.LAST_WORD)
        elif self.has_lost_votes:
            facts.append(Fact.LOST_VOTES)
            is_unanimous = membership.quorum == len(membership.witnesses)
            if is_unanimous and not self._sole_witness.is_this_peer:
                facts.append(Fact.UNANIMOUS)
        return facts

    # ---------------------------------------------------------------- from which seal?

    def restore(self, stored: StoredState) -> None:
        self.votes_from = stored.votes_from
        self.announce()
        is_unrecorded = stored.votes_from == NEVER and self._replica.has_witnesses
        if is_unrecorded and self._first_state.signs_at_once:
            self._vote_from(1)

    def start(self) -> None:
        """Record that this process has begun to run."""
        self._began_us = self._outbox.now_us

    def on_own_entries(self) -> None:
        """Distrust a store that has lacked entries of its own key."""
        self._vote_from(NEVER)

    def on_membership(self, before: Membership, *, after_seal: bool) -> None:
        """Follow a change of the members or witnesses, by a seal or else by a checkpoint."""
        witnesses = self._replica.sealed.membership.witnesses
        if self._own_id not in before.witnesses and after_seal and self._is_seal_younger():
            self._vote_from(1)
        elif before.witnesses != witnesses and self.has_lost_votes:
            self._vote_from(NEVER)  # the new witnesses must bound what we may have voted on

    def recover(self) -> int | None:
        """End a witness's vote recovery if the links permit it, and return its first safe seal."""
        number = self._recovery.first_safe_seal(is_log_in_doubt=self.is_log_in_doubt)
        if number is not None:
            self._vote_from(number)
        return number

    def announce(self) -> None:
        """Announce in our pings whether we may have lost a vote on the next seal or a later one."""
        is_lost = self._replica.has_witnesses and self.has_lost_votes
        self._pings.announce(Capability.LOST_VOTES, is_lost, at_once=False)

    def _vote_from(self, number: int) -> None:
        """Persist the first seal number to vote on. A last word is never taken back."""
        if self.votes_from != number and self.votes_from < LAST_WORD_SIGNED:
            self.votes_from = number
            self._write_queue.add_write(Write(votes_from=number))
            self.announce()
            for callback in self.change_callbacks:
                callback()

    def _is_seal_younger(self) -> bool:
        """Return whether the latest seal was made after this process started, allowing for clock
        error. If so, no earlier process can have voted on the next one.

        Links can set the corrected clock back, and so make an old seal look new. So the correction
        counts only if it makes the seal older.
        """
        now_ms = max(self._outbox.local_ms, self._outbox.now.wall_us // 1_000)
        seal_age_ms = now_ms - self._replica.sealed.time_ms
        uptime_ms = (self._outbox.now_us - self._began_us) // 1_000
        return seal_age_ms + MAX_CLOCK_ERROR_MS < uptime_ms
