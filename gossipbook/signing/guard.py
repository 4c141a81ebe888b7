"""May this peer sign, and why not?

Signing one entry number twice cannot be taken back, and it needs no malice: a restored backup looks
intact, and an empty store with a used key looks new. So nothing is signed before another peer has
confirmed how long our log is.

``Permission`` is the answer, with the reasons that lie in our own log, key, disk and clock.
``head_check.py`` asks the links.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum

from gossipbook.errors import (
    ClockError,
    GossipbookError,
    IdentityForked,
    NotAMember,
    OwnHeadUnconfirmed,
    PeerClosed,
    WriteUndecided,
)
from gossipbook.genesis import time_at
from gossipbook.gossip.peering import NO_ROOM
from gossipbook.identity import PeerId, short
from gossipbook.log.clock import MAX_CORRECTION_US, Instant, NetworkClock, hlc_at, hlc_milliseconds
from gossipbook.replica.replica import Replica

IN_USE = "another process uses this key"


class Standing(Enum):
    """Whether our key may sign.

        event                                     UNCONFIRMED   CONFIRMED      SHARED
        a peer confirms how long our log is       CONFIRMED     -              -
        a peer claims more of it than we hold     -             UNCONFIRMED*   -
        entries of ours come that we do not hold  SHARED**      SHARED**       -
        two histories turn out to be signed       FORKED        FORKED         FORKED

    * Only if nothing has landed since the start. A claim alone does not stop a peer that signs.
    ** Only if something has: another process signs with our key. As long as no fork is proven the
    key is good; this process signs nothing more, and the other one may go on.
    """

    UNCONFIRMED = "unconfirmed"
    CONFIRMED = "confirmed"
    SHARED = "shared"
    FORKED = "forked"


@dataclass(eq=False, repr=False)
class Permission:
    """Whether our key may sign, as far as our log, the disk and the clock tell."""

    _own_id: PeerId
    _replica: Replica
    _clock: NetworkClock
    _standing: Standing
    _damaged: bool = False
    _undecided: str | None = None  # why the outcome of the write in flight is not known
    _landed_any: bool = False  # since the start

    @property
    def standing(self) -> Standing:
        """The store or a peer may hold the proof that this key forked its log."""
        is_forked = self._replica.head(self._own_id).forked_at is not None
        return Standing.FORKED if is_forked else self._standing

    @property
    def is_forked(self) -> bool:
        """Whether two histories are signed with our key: it never signs again."""
        return self.standing is Standing.FORKED

    @property
    def is_confirmed(self) -> bool:
        """Whether a peer has confirmed how long our log is."""
        return self._standing is Standing.CONFIRMED

    @property
    def has_ended(self) -> bool:
        """Whether this key never signs again: it forked its log, or was removed."""
        return self.is_forked or self._replica.is_closed(self._own_id)

    @property
    def is_granted(self) -> bool:
        """Whether we wait neither for a confirmation nor to be admitted."""
        return self.is_confirmed and self.is_member

    @property
    def is_log_known(self) -> bool:
        """Whether our log here is all that we have signed."""
        return self.standing is Standing.CONFIRMED and self._undecided is None

    @property
    def is_member(self) -> bool:
        """Whether we may write, as far as we know."""
        return self._replica.may_write(self._own_id)

    # ---------------------------------------------------------------- the time of an entry

    def next_hlc(self, now: Instant) -> int:
        start_ms = self._replica.genesis.start_ms  # nothing dated before it would count
        return self._replica.clock.next(max(self._clock.local_ms(now.wall_us), start_ms))

    def early_ms(self, now: Instant) -> int:
        """The time until the next entry may be signed; 0 or less if it may be signed now.

        Twice the tolerance: what is applied may be one tolerance ahead, and ours comes after it.
        """
        ahead_ms = hlc_milliseconds(self.next_hlc(now)) - self._clock.median_ms(now.wall_us)
        return ahead_ms - 2 * self._replica.settings.tolerance_ms

    def clock_error(self, now: Instant) -> ClockError | None:
        """Why the time does not let us sign now, until when, and what to do; None if it does."""
        if self._clock.is_in_doubt:
            return ClockError(
                f"this machine's clock has just jumped by {self._clock.jump_us / 1e6:+.1f} s; "
                "submit again in two seconds, when other peers have told what time it is"
            )
        if lag_us := self._clock.uncorrected_lag_us:
            return ClockError(
                f"this machine's clock is {(MAX_CORRECTION_US + lag_us) / 1e6:.1f} s behind most "
                f"peers' clocks, and at most {MAX_CORRECTION_US // 10**6} s are corrected; set it "
                "(NTP) and submit again"
            )
        early_ms = self.early_ms(now)
        if early_ms <= 0:
            return None
        genesis, most_ms = self._replica.genesis, 2 * self._replica.settings.tolerance_ms
        local_ms, median_ms = self._clock.local_ms(now.wall_us), self._clock.median_ms(now.wall_us)
        if local_ms > median_ms + most_ms:
            return ClockError(
                f"this peer's next timestamp would be {early_ms + most_ms} ms ahead of the median "
                "peer's clock; set this machine's clock (NTP) and submit again"
            )
        if self._replica.clock.high_water < hlc_at(genesis.start_ms):
            return ClockError(
                f"the network {genesis.name!r} begins at {_shown(genesis.start_ms)}, and it is "
                f"{_shown(local_ms)} by this peer's clock; submit again when it has begun"
            )
        latest_ms = hlc_milliseconds(self._replica.clock.high_water)
        return ClockError(
            f"{self._latest_entry()} is dated {_shown(latest_ms)}, and it "
            f"is {_shown(local_ms)} by this peer's clock. What this key signs now would be dated "
            "later still, and wait at the other peers. The key is good: submit again at that time. "
            "If this peer's clock is slow, set it (NTP)"
        )

    def _latest_entry(self) -> str:
        """The name of the entry that ours has to come after."""
        for author, log in self._replica.logs.items():
            length = self._replica.applied_length(author)
            for entry in log.between(length - 1, length):
                if entry.effective_hlc == self._replica.clock.high_water:
                    is_own = author == self._own_id
                    return f"entry {entry.seq} of {'this key' if is_own else short(author)}"
        return "the latest entry that this peer has applied"

    # ---------------------------------------------------------------- why not?

    def refusal(self) -> GossipbookError | None:
        """Why this process never signs again, and what to do; None if it may."""
        if self.has_ended:
            return self._ended_error()
        if self._replica.sealed.listed:
            return PeerClosed(
                "witnesses that run 0.3 have listed a market, which has ended this network; "
                "restart this peer with the same store and network file, and it follows them"
            )
        return self._shared_error() if self._standing is Standing.SHARED else None

    def undecided_error(self) -> WriteUndecided | None:
        """Why nothing is signed before the disk has told what it holds; None if it has."""
        return None if self._undecided is None else WriteUndecided(self._undecided)

    def obstacle(
        self, answers: Sequence[str], *, is_in_use: bool = False
    ) -> GossipbookError | None:
        """Why nothing can be signed now, and what to do; ``answers`` is what became of asking each
        of the others, or if the key ``is_in_use`` those that are linked to the other process."""
        if self.has_ended:
            return self._ended_error()
        if error := self.undecided_error() or self.refusal():
            return error
        if self.is_member:
            if self.is_confirmed:
                return None
            return self._in_use_error(answers) if is_in_use else self._unconfirmed_error(answers)
        own, network = short(self._own_id), self._replica.genesis.name
        return NotAMember(
            f"{own} is not a member of {network!r}; it may write once enough witnesses have "
            "approved that (Admit)"
        )

    # ---------------------------------------------------------------- what changes the answer

    def confirm(self) -> None:
        """A peer has said how long our log is, and it is all here."""
        if self._standing is Standing.UNCONFIRMED:
            self._standing = Standing.CONFIRMED

    def saw_entries_elsewhere(self) -> None:
        """Entries of our own that we did not hold came from a peer.

        After a start with an old store that is our own past coming back. Once we have signed
        something since the start, another process is signing with our key.
        """
        if self._landed_any:
            self._standing = Standing.SHARED

    def landed(self) -> None:
        """An entry that we signed is on disk."""
        self._landed_any = True

    def write_undecided(self, reason: str) -> None:
        """It is not known whether our latest entry is on disk."""
        self._undecided = (
            f"the disk failed while an order was written, and it is not known yet whether it is "
            f"there; if it is, it stands: {reason}"
        )

    def write_decided(self) -> None:
        """It is known again what the store holds."""
        self._undecided = None

    def doubt(self) -> None:
        """A peer knows more of our log than we hold. As long as nothing was signed since the start,
        that can be put right."""
        if not self._landed_any and self._standing is Standing.CONFIRMED:
            self._standing = Standing.UNCONFIRMED

    def _ended_error(self) -> IdentityForked | NotAMember:
        peer_id, way_back = short(self._own_id), "start a peer with a new one"
        genesis = self._replica.genesis
        if genesis.witnesses and any(market.funds for market in genesis.markets):
            way_back += ", to which the witnesses can pass its funds on (Replace)"
        elif self._replica.members_may_change:
            way_back += ", which the witnesses can admit (Admit)"
        if not self.is_forked:
            return NotAMember(f"the witnesses have removed the key {peer_id}; {way_back}")
        return IdentityForked(
            f"two different histories are signed with the key of {peer_id}: another process uses "
            f"it, or an old copy of its store was written to. Stop using this key and {way_back}"
        )

    def _shared_error(self) -> OwnHeadUnconfirmed:
        return OwnHeadUnconfirmed(
            f"{IN_USE}, and has signed with it since this peer started; stop one of the two. If "
            "you stop the other one, start this peer again"
        )

    def _in_use_error(self, linked: Sequence[str]) -> OwnHeadUnconfirmed:
        return OwnHeadUnconfirmed(
            f"{IN_USE}; stop one of the two. This peer signs once the other is gone, which is "
            f"linked to {', '.join(linked)}"
        )

    def _unconfirmed_error(self, answers: Sequence[str]) -> OwnHeadUnconfirmed:
        said = "; ".join(answers) or "no address of another peer is known"
        if self._damaged:
            return OwnHeadUnconfirmed(
                f"our own log in the store is damaged, so signing could fork it: {said}. Keep the "
                "key and the store, and wait until a peer is reachable that holds the rest of it: "
                "start those that this one was linked to last, and name them (--join)"
            )
        remedy = "Check the addresses, or join a peer that runs"
        if any(NO_ROOM in answer for answer in answers):
            remedy = "This peer keeps trying"
        if not answers:
            remedy = (
                "Wait until a peer dials this one, or name one that runs (--join). Only at the "
                "very first start of a network, before any other peer has run, use --alone "
                "(alone=True)"
            )
        return OwnHeadUnconfirmed(
            "nothing can be signed before another peer has confirmed how long this key's log is "
            f"(one entry number signed twice would end the key): {said}. {remedy}"
        )


def _shown(time_ms: int) -> str:
    """A time since 1970, for a message."""
    return f"{time_at(time_ms):%Y-%m-%d %H:%M:%S} UTC"
