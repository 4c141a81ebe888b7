"""Migrates the pending approvals of listings in a store with history at level 0.

A checkpoint of that level drops all pending listings, and a listing in the format of release 0.3
counts only until activation. No operator would be notified of either.

For example, Ann and Bob approve a new market under 0.3, and everybody upgrades. When Cat approves
it too, three of four witnesses have agreed, but only one approval counts.

So a witness's log is read when its store is opened. ``renewals.py`` signs each approval that is
found there again whenever it does not count, until it counts after activation. That also keeps it
in the retained log, where a restart finds it.

A store without seals looks like that of a new network, but may have missed seals of level 0. So its
approvals are at risk too, and its witness may sign more. The log is therefore read once more if the
first seal turns out to be of level 0.
"""

from gossipbook.finality.approvals.own_approvals import OwnApprovals
from gossipbook.finality.replica.checkpoint_reads import log_length_at
from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.finality.replica.revisions.market_table import MAX_PENDING
from gossipbook.genesis import Market
from gossipbook.replica.approval_payload import (
    LegacyListing,
    SignedListing,
    Withdrawal,
    encode_listing,
)


class LegacyApprovals:
    """The listings that a witness may have to approve again."""

    def __init__(self, replica: SealedReplica, approvals: OwnApprovals) -> None:
        self._replica = replica
        self._approvals = approvals
        self._opened_length = replica.head(approvals.witness).length
        self._markets = _listings_at_risk(replica, approvals) if approvals.is_witness else []
        self._has_seen_level_0 = replica.awaits_activation

    @property
    def may_need_signing(self) -> bool:
        """Whether ``to_sign`` has anything to look at."""
        is_unseen = self._replica.awaits_activation and not self._has_seen_level_0
        return is_unseen or bool(self._markets)

    def end(self) -> None:
        """Forget the approvals, because the witness has lost its seat."""
        self._markets = []

    def to_sign(self) -> list[bytes]:
        """Return the approvals that neither count, nor are signed again yet."""
        if self._replica.awaits_activation and not self._has_seen_level_0:
            self._has_seen_level_0 = True
            found = _listings_at_risk(self._replica, self._approvals)
            self._markets = [*dict.fromkeys(self._markets + found)][-MAX_PENDING:]
        if not self._markets:
            return []
        pending = self._approvals.pending_markets()
        wanted = list(filter(self._is_wanted, self._markets))
        lost = [market for market in wanted if market not in pending]
        self._markets = lost if self._replica.is_upgraded else wanted
        # They have the base of the original approvals, so they cannot revert a later revision.
        return [encode_listing(market, self._replica.genesis.origin) for market in lost]

    def _is_wanted(self, market: Market) -> bool:
        for payload in self._approvals.signed_since(self._opened_length):
            if isinstance(payload, Withdrawal) and payload.ends(market):
                return False
        listing = SignedListing.of(market, self._replica.genesis.origin)
        return not self._replica.table.has_taken_effect(listing)


def _listings_at_risk(replica: SealedReplica, approvals: OwnApprovals) -> list[Market]:
    """Return the markets whose latest approval in the log is not sure to count after activation."""
    dropped_lengths = [
        log_length_at(checkpoint, approvals.witness)
        for checkpoint in replica.checkpoints
        if checkpoint.extension is None
    ]
    dropped_length = max(dropped_lengths, default=0)
    markets: list[Market] = []
    for entry, payload in approvals.retained():
        match payload:
            case Withdrawal():
                markets = [market for market in markets if not payload.ends(market)]
            case LegacyListing(approved) | SignedListing(approved):
                markets = [market for market in markets if market != approved]
                is_dropped = isinstance(payload, LegacyListing) or entry.seq < dropped_length
                if is_dropped or not replica.is_upgraded:
                    markets.append(approved)
    return markets[-MAX_PENDING:]
