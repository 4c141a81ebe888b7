"""Activation: decides when to propose an upgrade seal, and which one to accept.

An upgrade seal brings a network to the current rules, ``LEVEL``. Nobody has to ask for it::

    network                          the upgrade seal
    new, or at a level below LEVEL   is required: a witness accepts no other new proposal
    with history at level 0          is tried, between plain seals, until it is final

A network's first upgrade seal starts the ledger, and commits to the trade totals at the latest
checkpoint. In a new network, the genesis determines those. With history at level 0, which only old
stores have, the witnesses may hold different totals, so a required seal could stall finality.

There, a witness proposes and accepts only the totals that it has. If it has none, that is a
*reset*: empty totals that count from now on. If f + 1 witnesses accept totals that reach back
further, it downloads and adopts those. So the totals are reset only if at most f honest witnesses
have them, too few to prove them. ``docs/design/consensus.md`` has the proof.

These rules only judge new proposals. A seal that has a certificate from an earlier view is always
accepted (``voting.py``), so a stored vote for a lower level, or for a plain seal, stalls nothing.
"""

from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.consensus.voting import VotingState
from gossipbook.finality.gossip.tail import TailScheduler
from gossipbook.finality.sync.totals_download import TotalsDownload
from gossipbook.gossip.framework.component import Context
from gossipbook.log.seal import ACCEPT, LEVEL, Seal, UpgradeSeal
from gossipbook.replica.trade_sums import TradeTotals, digest_of

NO_TOTALS = 0, bytes(32)
"""What an upgrade seal commits to if the checkpoints have the trade totals already."""

RETRY_US = 5_000_000
LONGEST_RETRY_US = 60_000_000
"""The longest pause before a leader tries the upgrade seal again. The pause doubles after each
failed proposal, since each one delays finality by a view timeout.
"""


class Activation(FinalityComponent):
    """One witness's rules for upgrade seals."""

    def __init__(
        self, context: Context, *, apply_scheduler: TailScheduler, totals_download: TotalsDownload
    ) -> None:
        super().__init__(context)
        self._apply_scheduler = apply_scheduler
        self._totals_download = totals_download
        self._pause_us = 0
        self._retry_us = 0

    @property
    def is_required(self) -> bool:
        """Whether the next seal must be an upgrade seal. Whatever is signed from now on is then
        judged by the current rules.
        """
        replica = self._replica
        if replica.is_upgraded:
            return replica.table.level < LEVEL
        return not replica.awaits_activation

    @property
    def is_due(self) -> bool:
        """Whether to try the upgrade seal now, even if it covers no new entries."""
        replica = self._replica
        is_paused = self._outbox.now_us < self._retry_us
        return replica.awaits_activation and replica.has_begun and not is_paused

    # ---------------------------------------------------------------- proposing

    def upgraded(self, seal: Seal, view: int) -> Seal:
        """Return the seal to propose in this view: ``seal``, or an upgrade seal made from it."""
        is_early = view <= self._max_faulty  # these views include an honest leader
        if not (self.is_required or (self.is_due and is_early)):
            return seal
        return UpgradeSeal.of(seal, self._replica.genesis.network_id, *self._totals_digest(), LEVEL)

    def note_vote(self, *, is_proposal: bool) -> None:
        """Record our vote for an upgrade seal. A proposal delays the next one, in case it fails."""
        if self._replica.pruned_history.is_certified:
            self._totals_download.cancel()  # the seal may need the totals that we have
        if is_proposal:
            self._pause_us = min(2 * self._pause_us or RETRY_US, LONGEST_RETRY_US)
            self._retry_us = self._outbox.now_us + self._pause_us

    # ---------------------------------------------------------------- accepting

    def accepts(self, seal: UpgradeSeal, voting: VotingState) -> bool:
        """Return whether to vote for an upgrade seal now. This may start to download its totals."""
        replica = self._replica
        is_current = replica.is_upgraded and replica.table.level >= LEVEL
        if is_current or seal.level != LEVEL or not replica.has_begun:
            return False
        since, digest = self._totals_digest()
        if (seal.totals_since, seal.totals_digest) == (since, digest):
            return True
        is_proven = len(voting.voters(ACCEPT, seal.id)) > self._max_faulty
        if not is_proven or seal.totals_since >= since or self._must_keep_totals(voting):
            return False
        return self._totals_download.obtain(seal)

    def _must_keep_totals(self, voting: VotingState) -> bool:
        """Return whether a seal that we have voted for may still need our totals."""
        voted_for = map(voting.seals.get, voting.signed.values())
        has_voted = any(isinstance(seal, UpgradeSeal) for seal in voted_for)
        return has_voted and self._replica.pruned_history.is_certified

    def _totals_digest(self) -> tuple[int, bytes]:
        """Return (start, digest) of our trade totals, or of a reset if we lack them."""
        if self._replica.is_upgraded:
            return NO_TOTALS
        self._apply_scheduler.apply_for_seal()  # a checkpoint may be due
        genesis, latest = self._replica.genesis, self._replica.checkpoints[-1]
        if self._replica.pruned_history.is_certified:
            return self._replica.pruned_history.digest_at(latest.number)
        empty = TradeTotals.beginning(genesis, latest.number, latest.state(genesis).time_ms)
        return latest.number, digest_of(genesis, latest.number, empty.encode())

    @property
    def _max_faulty(self) -> int:
        membership = self._replica.sealed.membership
        return len(membership.witnesses) - membership.quorum
