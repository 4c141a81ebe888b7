"""Fitness: whether this peer may volunteer for a seat, or act in the one that it has.

When a sole witness promotes a second one, every seal needs the votes of both. That includes the
seal that would demote the new witness again. So one volunteer that cannot vote can stall everybody.

For example, Bob's disk fills up while the market is idle, and his peer does not notice, because it
writes nothing. Ann stops and promotes him. He cannot store a vote, so nothing becomes final.

A peer therefore volunteers only while it is *fit*: it has caught up, it can sign, and its disk
takes writes. When a promotion becomes likely, it tests the disk with a write. A witness must also
be voting. Any other peer must meet these conditions instead:

- Its clock is within ``MAX_SKEW_US`` of the market's.
- It would vote after a promotion. If it has lost the record of its votes, it must have run for long
  enough to tell a new promotion from an old one.
- It is not fetching the ledger, of which the witness that it would replace may hold the only copy.
"""

from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.consensus.eligibility import Eligibility, Standing
from gossipbook.finality.replica.seal_builder import MAX_CLOCK_ERROR_MS
from gossipbook.finality.signing.components import WitnessSigning
from gossipbook.finality.sync.backfill import Backfill
from gossipbook.finality.sync.freshness import SealFreshness
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.interface import Warn
from gossipbook.gossip.framework.write_queue import WriteQueue
from gossipbook.log.clock import MAX_CORRECTION_US

MAX_SKEW_US = MAX_CORRECTION_US // 2
"""The error of a usable clock. Any two of those can agree on the time without a third."""


class Fitness(FinalityComponent):
    """The one test of whether this peer can do a witness's work."""

    def __init__(
        self,
        context: Context,
        *,
        freshness: SealFreshness,
        signing: WitnessSigning,
        eligibility: Eligibility,
        write_queue: WriteQueue,
        backfill: Backfill,
    ) -> None:
        super().__init__(context)
        self._freshness = freshness
        self._own, self._signer = signing.own, signing.signer
        self._head_check = signing.head_check
        self._eligibility = eligibility
        self._write_queue = write_queue
        self._backfill = backfill
        self._started_us = 0
        self._has_warned = False

    def start(self) -> None:
        """Record that this process has begun to run."""
        self._started_us = self._outbox.now_us

    @property
    def is_fit(self) -> bool:
        if not (self.is_current and self.can_sign):
            return False
        if self._is_witness:
            return self._eligibility.standing is Standing.VOTES
        return self._has_usable_clock and self._trusts_promotion and not self._backfill.is_fetching

    @property
    def is_current(self) -> bool:
        return self._freshness.is_caught_up or self._freshness.has_all_seals

    @property
    def can_sign(self) -> bool:
        if not (self._own.is_recovered and self._head_check.may_sign_unasked()):
            return False
        return self._signer.obstacle() is None  # such as a failed write

    @property
    def signs(self) -> object:
        """A value that is cheap to read, and changes if the test must be repeated at once."""
        return self._freshness.is_caught_up, self._write_queue.is_failing

    def probe_disk(self) -> None:
        """Make a write, without which an idle peer does not notice that its disk is full."""
        self._write_queue.save(is_probe=True)

    def warn_of_clock(self) -> None:
        """Warn once of a clock that is good enough to trade, since nothing else would."""
        if self._has_warned or self._has_usable_clock or self._is_witness:
            return
        self._has_warned = True
        skew_s = abs(self._outbox.clock.skew_us) / 1e6
        text = (
            f"this machine's clock differs from the market's by {skew_s:.0f} s, so the autopilot "
            "gives this peer no seat; set the wrong one of the clocks (NTP)"
        )
        self._outbox.put(Warn(text, is_grave=True))

    @property
    def _is_witness(self) -> bool:
        return self._own_id in self._replica.sealed.membership.witnesses

    @property
    def _has_usable_clock(self) -> bool:
        return abs(self._outbox.clock.skew_us) <= MAX_SKEW_US

    @property
    def _trusts_promotion(self) -> bool:
        """Without a record of its votes, a peer votes only if its promotion is provably new."""
        uptime_ms = (self._outbox.now_us - self._started_us) // 1_000
        return not self._eligibility.record.has_lost_votes or uptime_ms > 2 * MAX_CLOCK_ERROR_MS
