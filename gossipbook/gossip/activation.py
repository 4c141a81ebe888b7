"""The upgrade from 0.3: decides when witnesses finalize the upgrade seal.

0.3 cannot follow that seal, so a witness is *ready* for it only if one of these holds:

- It has had no link to a 0.3 peer for ten minutes, or since it started in a new network.
- Every member is linked to it, and is upgraded.
- Its operator has approved ``Upgrade``, or a listing has a quorum.

Pings announce readiness. A leader proposes the upgrade seal once a quorum is ready, and falls back
to a plain seal if that fails, so a witness that lies about its readiness cannot stall finality.
Safety depends on none of this: to consensus the upgrade seal is a value like any other.

Checkpoints before the upgrade drop pending approvals, so each witness repeats its own.
"""

from dataclasses import dataclass

from gossipbook.gossip.capabilities import Capability
from gossipbook.gossip.interface import Submit, UpgradeStatus
from gossipbook.gossip.own_log import OwnLog
from gossipbook.gossip.peering import LinkedPart
from gossipbook.identity import PeerId
from gossipbook.log.entry import KIND_APPROVAL, Entry
from gossipbook.log.seal import Seal, UpgradeSeal
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.listing import UPGRADE_APPROVAL, encode_listing, listings_in

CALM_US = 600_000_000
"""Long enough for a 0.3 peer that is merely being restarted to come back."""

RETRY_US = 60_000_000
"""The pause after an upgrade seal has failed, which costs finality a few view timeouts."""


@dataclass(eq=False, repr=False)
class Activation(LinkedPart):
    """This witness's readiness for the upgrade seal, and that of the others."""

    _own: OwnLog
    is_ready: bool = False
    _calm_us: int | None = None  # from when on no 0.3 peer has been seen for long enough
    _retry_us: int = 0
    _is_requested: bool = False
    _own_read: int = 0  # our log was searched for that request up to here
    _repeated_at: Checkpoint | None = None

    def look(self) -> None:
        """At the end of each step: announce a change of readiness, and repeat dropped approvals."""
        replica = self._replica
        if replica.checkpoints[-1] is not self._repeated_at and self._may_sign:
            self._repeated_at = replica.checkpoints[-1]
            self._repeat_approvals()
        is_ready = not replica.is_upgraded and self._judge_readiness()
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
        """Whether an upgrade seal should be finalized now, even an empty one."""
        if not self.is_ready or self._outbox.now_us < self._retry_us:
            return False
        sealed = self._replica.sealed
        if self._is_new_network and not self._is_requested:
            return False  # its first seal will do
        return len(self._ready_witnesses()) >= sealed.membership.quorum

    def upgraded(self, seal: Seal, view: int) -> Seal:
        """Return the seal to propose in this view: the draft, or its upgrade."""
        if not (self.is_due or (self.is_ready and self._is_new_network)):
            return seal
        membership = self._replica.sealed.membership
        if view > len(membership.witnesses) - membership.quorum and not self._is_new_network:
            self._retry_us = self._outbox.now_us + RETRY_US  # a correct leader has had its turn
            return seal
        return UpgradeSeal.of(seal, self._replica.genesis.network_id, *self._sums())

    def accepts(self, seal: UpgradeSeal) -> bool:
        """Return whether this witness would vote for this upgrade seal."""
        return self.is_ready and (seal.sums_since, seal.sums_digest) == self._sums()

    def _sums(self) -> tuple[int, bytes]:
        self._settling.settle_for_seal()  # a checkpoint may be due
        return self._replica.past.digest_at(self._replica.checkpoints[-1].number)

    # ---------------------------------------------------------------- readiness

    @property
    def _is_new_network(self) -> bool:
        return self._replica.sealed.number <= self._replica.genesis.first_seal

    def _judge_readiness(self) -> bool:
        replica, now_us = self._replica, self._outbox.now_us
        if self._calm_us is None:
            self._calm_us = now_us if self._is_new_network else now_us + CALM_US
        if any(link.is_outdated for link in self._peering.links.values()):
            self._calm_us = now_us + CALM_US
        membership = replica.sealed.membership
        if self._own_id not in membership.witnesses or replica.sealed.listed:
            return False
        if not (replica.has_begun and replica.past.is_agreed):
            return False
        self._read_own_log()
        return (
            now_us >= self._calm_us
            or self._is_requested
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

    def _read_own_log(self) -> None:
        log = self._replica.logs.get(self._own_id)
        if log is not None and log.length != self._own_read:
            self._is_requested |= any(
                map(_requests_upgrade, log.between(self._own_read, log.length))
            )
            self._own_read = log.length

    # ---------------------------------------------------------------- repeating approvals

    @property
    def _may_sign(self) -> bool:
        return self._own.is_recovered and self._own.permission.is_granted

    def _repeat_approvals(self) -> None:
        """Sign again what a checkpoint of 0.3 has dropped, and what we approved while running
        0.3."""
        replica = self._replica
        log = replica.logs.get(self._own_id)
        if log is None or self._own_id not in replica.sealed.membership.witnesses:
            return
        plain = [checkpoint for checkpoint in replica.checkpoints if checkpoint.extension is None]
        begin = plain[-1].begins.get(self._own_id) if plain else None
        dropped_length = 0 if begin is None else begin.length
        # Of several approvals of one market, the latest tells whether it still counts.
        latest = {listing.market: (entry, listing) for entry, listing in listings_in(log.entries)}
        payloads = [
            encode_listing(market, replica.genesis)
            for market, (entry, listing) in latest.items()
            if (listing.is_legacy or entry.seq < dropped_length)
            and not replica.table.has_taken_effect(listing)
        ]
        requests = [entry.seq for entry in log.entries if _requests_upgrade(entry)]
        if requests and requests[-1] < dropped_length and not replica.is_upgraded:
            payloads.append(UPGRADE_APPROVAL)
        for payload in payloads:
            if payload not in self._own.waiting_approvals:
                token = -self._outbox.next_token()  # no caller waits for the answer
                self._own.submit(Submit(token, (), payload), self._outbox.now_us)


def _requests_upgrade(entry: Entry) -> bool:
    return entry.kind == KIND_APPROVAL and entry.payload == UPGRADE_APPROVAL
