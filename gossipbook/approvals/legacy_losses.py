"""Tracks a witness's approvals of listings that would be lost before activation.

A network from release 0.3 or older keeps its old rules until its upgraded witnesses activate the
new ones. Until then, each checkpoint drops the pending approvals of listings. And an approval in
the format of 0.3 does not count afterwards.

For example, Ann upgrades first, approves a new market, and goes offline. The others take a
checkpoint, which drops her approval. When she returns, a state sync may also prune its entry from
her log, so the log is not a sufficient record.

So each such approval is remembered here, with its position in the log, until it has taken effect,
has ended, or is counted after activation. It is *dropped* if it precedes the latest checkpoint or
has the old format, and is not counted. ``legacy_approvals.py`` then signs it again.
"""

from gossipbook.genesis import Market
from gossipbook.identity import PeerId
from gossipbook.replica.approval_payload import LegacyListing, SignedListing, Withdrawal
from gossipbook.replica.checkpoint import log_length_at
from gossipbook.replica.replica import Replica
from gossipbook.replica.revisions.market_table import MAX_PENDING
from gossipbook.util.limits import drop_oldest

_NOT_SIGNED = -1
"""The position of an approval in the format of release 0.3, which counts as already dropped."""


class LegacyLosses:
    """The approvals of ``witness`` that a checkpoint has dropped, or may still drop."""

    def __init__(self, replica: Replica, witness: PeerId) -> None:
        self._replica = replica
        self._witness = witness
        self.markets: dict[Market, int] = {}
        """The position of each market's latest approval in the witness's log."""

    def record(self, payload: SignedListing | LegacyListing | Withdrawal, seq: int) -> None:
        """Record the next listing or withdrawal in the witness's log."""
        if isinstance(payload, Withdrawal):
            for market in list(filter(payload.ends, self.markets)):
                del self.markets[market]
            return
        replica = self._replica
        legacy = [checkpoint for checkpoint in replica.checkpoints if checkpoint.extension is None]
        is_dropped = bool(legacy) and seq < log_length_at(legacy[-1], self._witness)
        self.markets.pop(payload.market, None)
        if isinstance(payload, LegacyListing):
            self.markets[payload.market] = _NOT_SIGNED
        elif is_dropped or not replica.is_upgraded:
            self.markets[payload.market] = seq
        drop_oldest(self.markets, MAX_PENDING)

    def forget_sealed(self) -> None:
        """Stop tracking the sealed approvals of a key that is no witness, since they have ended."""
        log = self._replica.logs.get(self._witness)
        sealed = range(log.sealed_length if log else 0)
        self.markets = {market: seq for market, seq in self.markets.items() if seq not in sealed}

    def dropped(self) -> list[Market]:
        """Return the markets that must be approved again. Also stop tracking each approval that has
        taken effect, or that checkpoints now preserve.
        """
        replica, table = self._replica, self._replica.table
        dropped_length = log_length_at(replica.checkpoints[-1], self._witness)
        counted = {approval.market for approval in table.approvals_of(self._witness)}
        markets = []
        for market, seq in list(self.markets.items()):
            if market in counted:
                if replica.is_upgraded:
                    del self.markets[market]
            elif table.has_taken_effect(SignedListing.of(market, replica.genesis.origin)):
                del self.markets[market]
            elif seq < dropped_length:
                markets.append(market)
        return markets
