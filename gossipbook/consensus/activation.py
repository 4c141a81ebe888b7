"""Upgrade activation: decides when to finalize the upgrade seal, which enables the new protocol.

Release 0.3 cannot follow that seal, so a witness is *ready* for it only if one of these holds:

- The witness has had no link to a 0.3 peer for ten minutes (in a new network, since its start).
- Every member is linked to the witness, and is upgraded.
- The witness's operator has approved ``Upgrade``, or a quorum has approved a market listing.

Pings announce readiness. A leader proposes the upgrade seal once a quorum is ready. If that fails,
the leader proposes plain seals for a while. So false claims of readiness cannot stall finality, as
long as the Byzantine and the 0.3 witnesses together are within the fault tolerance. None of this
affects safety: to consensus the upgrade seal is a value like any other.

Checkpoints from before the upgrade drop pending approvals, so each witness resubmits its own
(``replica/own_approvals.py``).
"""

from gossipbook.gossip.apply_scheduler import ApplyScheduler
from gossipbook.gossip.capabilities import Capability
from gossipbook.gossip.events import UpgradeStatus
from gossipbook.gossip.interface import Submit
from gossipbook.gossip.outbox import Outbox
from gossipbook.gossip.peering import Peering
from gossipbook.identity import PeerId
from gossipbook.log.seal import Seal, UpgradeSeal
from gossipbook.replica.own_approvals import OwnApprovals
from gossipbook.replica.replica import Replica
from gossipbook.signing.own_log import OwnLog

QUIET_PERIOD_US = 600_000_000
"""A witness is ready for the protocol upgrade once it has had no link to a release 0.3 peer for
this long. The period allows such a peer to finish a restart.
"""

RETRY_US = 5_000_000
LONGEST_RETRY_US = 600_000_000
"""The longest pause before a leader proposes the upgrade seal again. The pause doubles after each
failed proposal, since each one delays finality by a view timeout.
"""


class Activation:
    """Tracks which witnesses are ready for the upgrade seal, and decides when to propose it."""

    def __init__(
        self,
        *,
        own_id: PeerId,
        replica: Replica,
        outbox: Outbox,
        apply_scheduler: ApplyScheduler,
        peering: Peering,
        own: OwnLog,
    ) -> None:
        self._own_id = own_id
        self._replica = replica
        self._outbox = outbox
        self._apply_scheduler = apply_scheduler
        self._peering = peering
        self._own = own
        self.is_ready = False
        self._quiet_until_us: int | None = None  # the end of the quiet period
        self._proposed_number = 0  # the seal for which we last proposed the upgrade
        self._pause_us = 0
        self._retry_us = 0
        self._repeated_at: tuple[int, int] | None = None  # the latest seal and checkpoint
        self._approvals = OwnApprovals(replica, own_id)

    def after_step(self) -> None:
        """Announce any change in our readiness for the upgrade. Also resubmit our approvals if a
        checkpoint has dropped them.
        """
        replica = self._replica
        self._approvals.read_log()
        position = replica.sealed.number, replica.checkpoints[-1].number
        if position != self._repeated_at and self._may_sign:
            self._repeated_at = position
            self._repeat_approvals()
        is_ready = not replica.is_upgraded and self._evaluate_readiness()
        if is_ready != self.is_ready:
            self.is_ready = is_ready
            self._peering.announce(Capability.READY, is_ready, at_once=not replica.is_upgraded)

    def status(self) -> UpgradeStatus:
        """Return the state of the upgrade as this peer sees it."""
        links = self._peering.by_peer
        outdated = tuple(sorted(key for key, link in links.items() if link.is_outdated))
        ready = () if self._replica.is_upgraded else self._ready_witnesses()
        return UpgradeStatus(self._replica.is_upgraded, outdated, ready)

    # ---------------------------------------------------------------- for consensus

    @property
    def is_due(self) -> bool:
        """Whether the upgrade seal should be finalized now, even if it covers no new entries."""
        if not self._may_propose:
            return False
        if self._is_new_network and not self._approvals.requests_upgrade:
            return False  # the first seal will be the upgrade seal anyway
        return len(self._ready_witnesses()) >= self._replica.sealed.membership.quorum

    def upgraded(self, seal: Seal, view: int) -> Seal:
        """Return the seal to propose in this view: ``seal``, or an upgrade seal made from it."""
        membership = self._replica.sealed.membership
        # One of the first f + 1 leaders is correct. If its proposal failed, so would later ones.
        is_early = view <= len(membership.witnesses) - membership.quorum
        if (self._may_propose and self._is_new_network) or (self.is_due and is_early):
            return UpgradeSeal.of(seal, self._replica.genesis.network_id, *self._totals_digest())
        return seal

    def note_proposal(self, seal: UpgradeSeal) -> None:
        """Record that we proposed the upgrade seal, and delay our next attempt in case this one
        fails.
        """
        self._proposed_number = seal.number
        self._pause_us = min(2 * self._pause_us or RETRY_US, LONGEST_RETRY_US)
        self._retry_us = self._outbox.now_us + self._pause_us

    def accepts(self, seal: UpgradeSeal) -> bool:
        """Return whether this witness would vote for this upgrade seal."""
        return self.is_ready and (seal.sums_since, seal.sums_digest) == self._totals_digest()

    @property
    def _may_propose(self) -> bool:
        return (
            self.is_ready
            and self._outbox.now_us >= self._retry_us
            and self._replica.sealed.number >= self._proposed_number
        )

    def _totals_digest(self) -> tuple[int, bytes]:
        self._apply_scheduler.apply_for_seal()  # a checkpoint may be due
        return self._replica.pruned_history.digest_at(self._replica.checkpoints[-1].number)

    # ---------------------------------------------------------------- readiness

    @property
    def _is_new_network(self) -> bool:
        return self._replica.sealed.number <= self._replica.genesis.first_seal

    def _evaluate_readiness(self) -> bool:
        replica, now_us = self._replica, self._outbox.now_us
        if self._quiet_until_us is None:
            self._quiet_until_us = now_us if self._is_new_network else now_us + QUIET_PERIOD_US
        if any(link.is_outdated for link in self._peering.links.values()):
            self._quiet_until_us = now_us + QUIET_PERIOD_US
        membership = replica.sealed.membership
        if self._own_id not in membership.witnesses or replica.sealed.listed:
            return False
        if not (replica.has_begun and replica.pruned_history.is_certified):
            return False
        return (
            now_us >= self._quiet_until_us
            or self._approvals.requests_upgrade
            or self._are_all_upgraded()
            or any(not listing.missing for listing in replica.table.pending(membership.quorum))
        )

    def _are_all_upgraded(self) -> bool:
        members, links = self._replica.sealed.membership.members, self._peering.by_peer
        return members is not None and all(
            key == self._own_id or (key in links and links[key].has(Capability.LEDGER))
            for key in members
        )

    def _ready_witnesses(self) -> tuple[PeerId, ...]:
        links = self._peering.by_peer
        return tuple(
            key
            for key in self._replica.sealed.membership.witnesses
            if (key == self._own_id and self.is_ready)
            or (key in links and links[key].has(Capability.READY))
        )

    # ---------------------------------------------------------------- repeating approvals

    @property
    def _may_sign(self) -> bool:
        return self._own.is_recovered and self._own.guard.is_granted

    def _repeat_approvals(self) -> None:
        if self._own_id not in self._replica.sealed.membership.witnesses:
            return
        for payload in self._approvals.dropped():
            if payload not in self._own.waiting_approvals:
                token = -self._outbox.next_token()  # no caller waits for the answer
                self._own.submit(Submit(token, (), payload), self._outbox.now_us)
