"""Notifies a witness of each change that other witnesses have approved, and that awaits it.

A change is announced once, however often its approvals are renewed or joined by others. Each
witness can cause only a limited rate of announcements, so that a Byzantine one can neither flood
the operator nor crowd out the others. A change beyond the rate is announced later.
"""

from collections import defaultdict
from collections.abc import Collection, Hashable, Iterator
from contextlib import suppress
from typing import NamedTuple

from gossipbook.errors import EncodingError
from gossipbook.genesis import TERMS, Market
from gossipbook.gossip.events import ApprovalRequested
from gossipbook.gossip.outbox import Outbox
from gossipbook.identity import PeerId
from gossipbook.log.entry import KIND_APPROVAL
from gossipbook.replica.listing import ListMarket
from gossipbook.replica.membership import MemberChange, decode_change
from gossipbook.replica.replica import Replica
from gossipbook.replica.revisions.market_change import MarketChange
from gossipbook.signing.own_log import OwnLog
from gossipbook.signing.renewals import Renewals
from gossipbook.util.limits import TokenBucket

AT_ONCE = 32
INTERVAL_S = 60
"""One witness's approvals cause ``AT_ONCE`` announcements, and then one per interval."""

RETRY_US = 5_000_000
"""How often the changes beyond that rate are considered again."""

REMEMBERED_US = 30_000_000
"""How long an announced listing may be void, while its witnesses renew it, without being announced
again.
"""


class ApprovalRequests:
    """Emits ``ApprovalRequested`` at a witness."""

    def __init__(
        self,
        *,
        own_id: PeerId,
        replica: Replica,
        outbox: Outbox,
        own: OwnLog,
        renewals: Renewals,
    ) -> None:
        self._own_id = own_id
        self._replica = replica
        self._outbox = outbox
        self._own = own
        self._renewals = renewals
        self._announced: dict[Hashable, int | None] = {}  # since when each is no longer pending
        self._budgets = defaultdict[PeerId, TokenBucket](
            lambda: TokenBucket(1, AT_ONCE * INTERVAL_S)
        )
        self._read_lengths: dict[PeerId, int] = {}
        self._seal_number = self._checkpoint_number = -1
        self._retry_us: int | None = None

    def announced(self) -> list[ApprovalRequested]:
        """Return the announced changes that still await this witness."""
        return [request for key, request in self._awaiting() if key in self._announced]

    def after_step(self) -> None:
        """Announce what the latest seals have added. Call it only while the peer is caught up."""
        if self._own_id not in self._replica.sealed.membership.witnesses:
            return
        is_retry = self._retry_us is not None and self._outbox.now_us >= self._retry_us
        if self._read_new_seals() or is_retry:
            self._announce()

    def _read_new_seals(self) -> bool:
        """Return whether the pending approvals may have changed since the last call."""
        replica = self._replica
        has_changed = self._checkpoint_number != replica.checkpoints[-1].number
        if self._seal_number == replica.sealed.number and not has_changed:
            return False
        self._seal_number = replica.sealed.number
        self._checkpoint_number = replica.checkpoints[-1].number
        for witness in replica.sealed.membership.witnesses:
            if (log := replica.logs.get(witness)) is None:
                continue
            for entry in log.between(self._read_lengths.get(witness, 0), log.sealed_length):
                has_changed |= entry.kind == KIND_APPROVAL
            self._read_lengths[witness] = log.sealed_length
        return has_changed

    def _announce(self) -> None:
        now_us, awaiting = self._outbox.now_us, dict(self._awaiting())
        self._forget_ended(awaiting.keys())
        self._retry_us = None
        for key, request in awaiting.items():
            budgets = (self._budgets[witness] for witness in request.approved_by)
            if key in self._announced:
                self._announced[key] = None
            elif any(budget.take(INTERVAL_S, now_us) for budget in budgets):
                self._announced[key] = None
                self._outbox.emit(request)
            else:
                self._retry_us = now_us + RETRY_US

    def _forget_ended(self, awaiting: Collection[Hashable]) -> None:
        """Forget the changes that are no longer pending, so that a second halt is announced too."""
        now_us, genesis = self._outbox.now_us, self._replica.genesis
        for key, ended_us in list(self._announced.items()):
            if ended_us is not None and now_us - ended_us > REMEMBERED_US:
                del self._announced[key]
            elif key in awaiting:
                continue
            elif isinstance(key, _Revision) and key.change.lacking_in(genesis.market(key.symbol)):
                self._announced[key] = now_us if ended_us is None else ended_us
            else:
                del self._announced[key]

    # ---------------------------------------------------------------- what awaits this witness

    def _awaiting(self) -> Iterator[tuple[Hashable, ApprovalRequested]]:
        """Yield each change that lacks our approval, with a key that outlasts its renewals."""
        replica, membership = self._replica, self._replica.sealed.membership
        if self._own_id not in membership.witnesses:
            return
        unsealed = self._own_unsealed_changes()
        for change, approved_by, missing in [
            *membership.proposals,
            *replica.roster.proposals(membership),
        ]:
            if self._own_id not in approved_by and change not in unsealed:
                yield change, ApprovalRequested(change, approved_by, missing)
        yield from self._awaiting_listings()

    def _awaiting_listings(self) -> Iterator[tuple[Hashable, ApprovalRequested]]:
        genesis, quorum = self._replica.genesis, self._replica.sealed.membership.quorum
        for market, approved_by, missing in self._replica.table.pending(quorum):
            if self._own_id in approved_by or not 0 < missing < quorum:
                continue  # if a whole quorum is missing, all approvals are void
            symbol, expected = market.symbol, self._renewals.expected(market.symbol)
            present = genesis.market(symbol) if genesis.lists(symbol) else None
            change = MarketChange.between(present or Market(symbol), market)
            if expected is not None and not change.lacking_in(expected):
                continue  # our approval is not sealed yet, or is being renewed
            if present is None:
                yield (
                    market,
                    ApprovalRequested(ListMarket(market, clear=TERMS), approved_by, missing),
                )
            else:
                listing = change.as_listing(present)
                yield _Revision(symbol, change), ApprovalRequested(listing, approved_by, missing)

    def _own_unsealed_changes(self) -> list[MemberChange]:
        """Return the membership changes that we have approved since the latest seal."""
        changes = []
        for payload in self._own.unsealed_approvals:
            with suppress(EncodingError):
                changes.append(decode_change(payload))
        return changes


class _Revision(NamedTuple):
    """Identifies a pending change of a listed market."""

    symbol: str
    change: MarketChange
