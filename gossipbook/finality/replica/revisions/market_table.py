"""The markets as replicated state: an append-only list of revisions, and the pending approvals.

``ListedMarkets`` reads commands by that list, and this module appends to it. A new symbol takes
effect from the seal after the one that completes its quorum. A revision of an existing symbol
converts the resting orders, so it forces a checkpoint and takes effect there. The same applies to
the replacement of a key, if a market has funds.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import TypeGuard

from gossipbook.errors import UsageError
from gossipbook.finality.replica.revisions.revising import revised, why_unfit
from gossipbook.genesis import MAX_MARKETS, MAX_REVISIONS, Genesis, Market
from gossipbook.genesis.market import encode_revisions
from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry
from gossipbook.log.seal import Seal, UpgradeSeal
from gossipbook.replica.approval_payload import SignedListing, Tag, Withdrawal, decode_approvals
from gossipbook.replica.extension import Approval, Extension
from gossipbook.replica.levels import first_level, level_after
from gossipbook.replica.listed_markets import ListedMarkets, Revision, Units
from gossipbook.replica.listing import Listing
from gossipbook.replica.member_changes import Replace
from gossipbook.replica.membership import Membership
from gossipbook.replica.order_times import ORDER_TIMES_LEVEL, OrderTimes

MAX_PENDING = 64
"""The maximum number of pending approvals per witness. Beyond it, the oldest is dropped."""

_TAGS = Tag.LISTING, Tag.WITHDRAW_SYMBOL


class MarketTable(ListedMarkets):
    """The markets and pending approvals after a seal, initialized from a checkpoint."""

    def __init__(self, genesis: Genesis, extension: Extension | None) -> None:
        super().__init__(genesis.with_revisions(extension.revisions if extension else ()))
        self.is_active = extension is not None
        """Whether the upgrade seal is final. Until then, approvals count but have no effect."""
        self.level = max(first_level(genesis), extension.level if extension else 1)
        """The protocol level whose rules count the approvals. It is not 0 before activation."""
        self.approvals = list(extension.approvals if extension else ())
        self.order_times = OrderTimes.of(extension.order_times_ms if extension else ())
        """The caller of ``advance`` first adds the seal's entries to these."""
        self._sealed_ms = 0
        self._replaced: Sequence[Replace] = ()  # by the latest seal
        self.encoded_revisions = encode_revisions(self.genesis.later_revisions, self.level)
        """The revisions since the genesis, as every checkpoint contains them."""

    # ---------------------------------------------------------------- seals and checkpoints

    def is_activated_by(self, seal: Seal) -> TypeGuard[UpgradeSeal]:
        """Return whether the next seal is the first upgrade seal, which commits to totals."""
        return isinstance(seal, UpgradeSeal) and not self.is_active

    def advance(
        self,
        seal: Seal,
        covered: Iterable[Entry],
        membership: Membership,
        replaced: Sequence[Replace] = (),
    ) -> bool:
        """Count the listing approvals in a seal, and add the new markets that a quorum has
        approved.

        ``membership`` is the one after the seal, and ``replaced`` are the seal's key replacements.
        Returns whether the caller must now call ``revise``.
        """
        witnesses = membership.witnesses
        is_upgrade = isinstance(seal, UpgradeSeal)
        if is_upgrade:
            self.is_active = True
            self.level = level_after(self.level, seal)
            self.encoded_revisions = encode_revisions(self.genesis.later_revisions, self.level)
        if self.level < ORDER_TIMES_LEVEL:
            self.order_times.clear()
        self._sealed_ms = seal.time_ms
        self._replaced = replaced
        self.approvals = [approval for approval in self.approvals if approval.witness in witnesses]
        signers = []
        for entry, payload in decode_approvals(covered, _TAGS, authors=witnesses, level=self.level):
            if isinstance(payload, Withdrawal):
                self._withdraw(entry.key, payload)
            elif isinstance(payload, SignedListing):
                self._count(entry.key, payload)
                signers.append(entry.key)
        if not (signers or is_upgrade):
            return self._transfers_funds
        self._list_new_symbols(membership.quorum)
        for witness in dict.fromkeys(signers):
            for approval in self.approvals_of(witness)[:-MAX_PENDING]:
                self.approvals.remove(approval)
        is_ready = any(self._is_ready(market, membership.quorum) for market in self._candidates())
        return is_ready or self._transfers_funds

    @property
    def _transfers_funds(self) -> bool:
        return bool(self._replaced) and any(market.funds for market in self.genesis.markets)

    def revise(self, quorum: int, snapshot_of: Callable[[int], bytes]) -> bool:
        """Apply the approved revisions that are compatible with the resting orders and holdings,
        and return whether a checkpoint must follow. ``snapshot_of(index)`` encodes a market as of
        the latest seal.
        """
        before = self.genesis
        for market in self._candidates():
            if not self._is_ready(market, quorum):
                continue
            if before.lists(market.symbol):
                index = before.market_index(market.symbol)
                if why_unfit(
                    snapshot_of(index), before.markets[index], market, sealed_ms=self._sealed_ms
                ):
                    continue
            self._append(market)
        return self.genesis is not before or self._transfers_funds

    def changes(self, market: Market) -> bool:
        """Return whether this market's state must be converted at the next checkpoint. That is the
        case if the market was revised. It is also the case if the market has funds and a member's
        key was replaced.
        """
        latest = self.genesis.market(market.symbol)
        is_revised = market is not latest and market != latest  # comparing the fields is slow
        return is_revised or bool(self._replaced and market.funds)

    def carry_over(self, snapshot: bytes, market: Market) -> bytes:
        """Convert a market's encoded state from the revision ``market`` to the latest revision. The
        result goes into the checkpoint after the latest seal.
        """
        latest = self.genesis.market(market.symbol)
        return revised(snapshot, market, latest, sealed_ms=self._sealed_ms, replaced=self._replaced)

    def on_checkpoint(self) -> None:
        """Drop all pending approvals before activation, when checkpoints cannot store them."""
        if not self.is_active:
            self.approvals.clear()

    def _withdraw(self, witness: PeerId, withdrawal: Withdrawal) -> None:
        self.approvals = [
            approval
            for approval in self.approvals
            if approval.witness != witness or not withdrawal.ends(approval.market)
        ]

    def _count(self, witness: PeerId, listing: SignedListing) -> None:
        market = listing.market
        base = None
        if listing.base is not None:
            revisions = self.genesis.revisions
            if listing.base >= len(revisions) or revisions[listing.base].symbol != market.symbol:
                return
            base = revisions[listing.base]
        if self.has_taken_effect(listing):
            return
        for earlier in self.approvals_of(witness):
            if earlier.market.symbol != market.symbol:
                continue
            if earlier.market == market or self.why_void(earlier):
                self.approvals.remove(earlier)
        is_latest = base is None or listing.base == self.genesis.revision_of(market.symbol)
        is_outdated = self.level >= 2 and not is_latest
        self.approvals.append(Approval(witness, market, base, is_outdated))

    def _list_new_symbols(self, quorum: int) -> None:
        for market in self._candidates():
            if not self.genesis.lists(market.symbol) and self._is_ready(market, quorum):
                self._append(market)

    def _append(self, market: Market) -> None:
        """Add the next revision, which is a new symbol or replaces a market."""
        number = len(self._indexes)
        is_new = not self.genesis.lists(market.symbol)
        self.genesis = self.genesis.with_revisions((*self.genesis.later_revisions, market))
        index = self.genesis.market_index(market.symbol)
        self._indexes.append(index)
        # A revision's encoding may refer to the one that it replaces, unless the genesis has that.
        if is_new or self.latest[index].number < len(self.genesis.origin.markets):
            sequence = [market]
        else:
            sequence = [self.latest[index].market, market]
        self.encoded_revisions.append(encode_revisions(sequence, self.level)[-1])
        if is_new:
            self.latest.append(Revision(market, number, {}))
            if self._unrevised_count == number:  # no market has been revised yet
                self._unrevised_count += 1
        else:
            self._unrevised_count = min(self._unrevised_count, self.latest[index].number)
            self.latest[index] = self.latest[index].followed_by(market, number)
        self.approvals = [approval for approval in self.approvals if approval.market != market]
        for place, approval in enumerate(self.approvals):
            if self.level >= 2 and approval.market.symbol == market.symbol:
                self.approvals[place] = approval._replace(is_outdated=True)

    # ---------------------------------------------------------------- pending approvals

    def has_taken_effect(self, listing: SignedListing) -> bool:
        """Return whether a listing has already taken effect, even if a later revision has
        superseded it. Only revisions after ``listing.base`` count as earlier effects.

        A late approval of such a listing is ignored, so that the approval cannot revert later
        changes.
        """
        symbol = listing.market.symbol
        if not self.genesis.lists(symbol):
            return False
        if listing.market == self.genesis.market(symbol):
            return True
        first = 0 if listing.base is None else listing.base + 1
        return listing.market in self.genesis.revisions[first:]

    def approvals_of(self, witness: PeerId) -> list[Approval]:
        """Return one witness's pending approvals, oldest first."""
        return [approval for approval in self.approvals if approval.witness == witness]

    def pending(self, quorum: int) -> list[Listing]:
        """Return the markets with pending approvals, ordered by their oldest approval."""
        listings = []
        for market in self._candidates():
            approvals = self._approvals_for(market)
            witnesses = tuple([approval.witness for approval in approvals])
            listings.append(
                Listing(market, witnesses, max(0, quorum - self._valid_count(approvals)))
            )
        return listings

    def why_void(self, approval: Approval) -> str | None:
        """Return why a pending approval does not count, or None."""
        symbol = approval.market.symbol
        obstacle = self.obstacle(approval.market, approval.base)
        if obstacle or self.level < 2 or not self.genesis.lists(symbol):
            return obstacle
        if approval.is_outdated or approval.base != self.genesis.market(symbol):
            return f"{symbol} has changed since this listing was approved; approve it again"
        return None

    def obstacle(self, market: Market, base: Market | None = None) -> str | None:
        """Return why this market cannot be listed, or None. Resting orders are not considered."""
        genesis, symbol = self.genesis, market.symbol
        if len(genesis.revisions) >= MAX_REVISIONS:
            return f"cannot list {symbol}: a network has at most {MAX_REVISIONS:,} market revisions"
        if (refusal := genesis.refusal_of(market)) is not None:
            return refusal
        if not genesis.lists(symbol):
            if len(genesis.markets) >= MAX_MARKETS:
                return f"cannot list {symbol}: a network has 1 to {MAX_MARKETS} markets"
            return None
        present = genesis.market(symbol)
        if market == present:
            return f"{symbol} is listed like this already"
        if (refusal := present._why_not_revisable_to(market)) is not None:
            return refusal
        try:
            Units.between(present, market)
        except UsageError as error:
            return str(error)
        if base is None:
            return None
        if _reverts(base.self_trade, market.self_trade, present.self_trade):
            return (
                f"{symbol} has changed to self_trade={present.self_trade!r} since this listing was "
                "approved; approve it again, with the intended policy"
            )
        if term := _stale_term(base, market, present):
            return (
                f"the {term} of {symbol} have changed since this listing was approved, and the "
                "listing would revert them; approve it again"
            )
        return None

    def _candidates(self) -> list[Market]:
        return [*dict.fromkeys([approval.market for approval in self.approvals])]

    def _approvals_for(self, market: Market) -> list[Approval]:
        symbol = market.symbol  # far cheaper to compare
        return [
            approval
            for approval in self.approvals
            if approval.market.symbol == symbol and approval.market == market
        ]

    def _valid_count(self, approvals: Sequence[Approval]) -> int:
        return sum(self.why_void(approval) is None for approval in approvals)

    def _is_ready(self, market: Market, quorum: int) -> bool:
        approvals = self._approvals_for(market)
        return (
            self.is_active and len(approvals) >= quorum and self._valid_count(approvals) >= quorum
        )


def _stale_term(base: Market, approved: Market, present: Market) -> str | None:
    """Return which setting a stale approval would revert: "hours", "funds" or None."""
    if _reverts(base.opens, approved.opens, present.opens):
        return "hours"
    if _reverts(base.closes, approved.closes, present.closes):
        return "hours"
    old, new, now = base.funds or {}, approved.funds or {}, present.funds or {}
    if any(_reverts(old.get(key), new.get(key), now.get(key)) for key in {*old, *now}):
        return "funds"
    return None


def _reverts(base: object, approved: object, present: object) -> bool:
    """Return whether an approval keeps a value of its base that has changed since."""
    return approved == base and approved != present
