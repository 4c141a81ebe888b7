"""Market listings: checks an approval before it is signed, and explains why one is still pending.

The replicated rules cannot return an error to an operator. A listing that does not fit its market
just fails to take effect, and its witness would wait without knowing why.

For example, Ann lowers Bob's cash to 100, while his resting bids commit 500. If her peer has those
bids, it refuses the listing, and gives the reason. If they arrive after she has signed, the listing
stays pending, and ``why_pending`` gives the same reason.

So every approval takes effect, remains visibly pending, or is refused here with a reason. A listing
is refused if the replicated rules would not apply it now, if it would not be in force after the
witness's own pending listings, or if too many of those are pending. A listing that is valid but
probably a mistake, such as one that gives funds to a replaced key, only gets a note.
"""

from gossipbook.errors import UsageError
from gossipbook.finality.approvals.goals import Goal, ListingGoal, SymbolGoal
from gossipbook.finality.approvals.open_change import merged
from gossipbook.finality.approvals.own_approvals import OwnApprovals
from gossipbook.finality.approvals.own_listings import position_after
from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.finality.replica.revisions.market_change import MarketChange, describe_term
from gossipbook.finality.replica.revisions.market_table import MAX_PENDING
from gossipbook.finality.replica.revisions.revising import why_unfit
from gossipbook.genesis import Genesis, Market
from gossipbook.genesis.market import REQUIRED_TERMS
from gossipbook.identity import short
from gossipbook.log.seal import MAX_BACKDATING_MS
from gossipbook.replica.approval_payload import encode_listing
from gossipbook.replica.listing import Listing, ListMarket

AWAITS_ACTIVATION = (
    "the witnesses have not yet agreed on the positions from before the upgrade; start more of "
    "them (docs/operations/upgrades.md)"
)


def approval_of(market: Market, replica: SealedReplica) -> bytes:
    """Return the payload that a witness signs to approve the listing of ``market``. Raises
    UsageError if the listing could not take effect. The replica must have no pending entries.
    """
    obstacle = replica.table.obstacle(market) or _why_unfit(market, replica)
    if obstacle is not None:
        raise UsageError(obstacle)
    return encode_listing(market, replica.genesis)


def awaits_expiries(change: ListMarket, replica: SealedReplica) -> bool:
    """Return whether a listing is unfit only until the expiry of some orders is final, as for 2 s
    after a halt. The replica must have no pending entries.
    """
    try:
        market = change.applied_to(replica.genesis)
    except UsageError:
        return False
    is_unfit = _why_unfit(market, replica) is not None
    return is_unfit and _why_unfit(market, replica, after_ms=MAX_BACKDATING_MS) is None


def require_can_follow(change: ListMarket, expected: Market, replica: SealedReplica) -> None:
    """Raise UsageError if a listing would not be in force after the witness's pending ones, which
    result in the market ``expected``.

    An approval can only state a difference from the current market. So it cannot set a term back to
    its current value, as when it reopens a market whose halt is pending.
    """
    present = replica.genesis.market(expected.symbol)
    difference = MarketChange.between(present, change.applied_to(replica.genesis))
    refusal = f"cannot list {present.symbol} like this while an earlier listing of it is pending"
    remedy = "wait until the earlier one has taken effect"
    try:
        result = merged(difference, expected)
    except UsageError as error:
        raise _forcible(f"{refusal}: {error}", "skips this check") from None
    wanted = change.market.amending(result, clear=change.clear)
    for term in MarketChange.between(result, wanted).values:
        if term not in REQUIRED_TERMS:  # a listing may state these only to keep them
            raise UsageError(f"{refusal}, which changes {describe_term(term)}; {remedy}")


def replaced_keys_note(change: ListMarket, replica: SealedReplica) -> str | None:
    """Return a sentence that names the replaced keys to which a listing gives new funds."""
    given, genesis = change.market, replica.genesis
    present = genesis.market(given.symbol).funds if genesis.lists(given.symbol) else None
    replaced = []
    for key, amounts in (given.funds or {}).items():
        if key is None or (present is not None and present.get(key) == amounts):
            continue
        latest = replica.roster.directory.keys_of(key)[0]
        if latest != key:
            replaced.append(f"{short(key)} (now {short(latest)})")
    if not replaced:
        return None
    return (
        f"the funds of {given.symbol} name a replaced key, so its member may not get them: "
        f"{', '.join(replaced)}; name each member's latest key, which is peer.keys_of(key)[0]"
    )


def is_pending(market: Market, replica: SealedReplica) -> bool:
    """Return whether any witness has a sealed approval of exactly this market."""
    return any(approval.market == market for approval in replica.table.approvals)


def require_room(market: Market, approvals: OwnApprovals) -> None:
    """Raise UsageError if approving ``market`` would exceed the limit of pending approvals."""
    if len(approvals.pending_markets() - {market}) >= MAX_PENDING:
        raise _forcible(
            f"cannot list {market.symbol}: {MAX_PENDING} of this {approvals.role}'s approvals are "
            "pending; wait until some take effect",
            "withdraws the oldest",
        )


def require_no_own_overlap(market: Market, replica: SealedReplica, own: OwnApprovals) -> None:
    """Raise UsageError if a new listing and one that the witness has pending would share a symbol.
    It may agree to another witness's, since rivals that split the witnesses would never be decided.
    """
    if is_pending(market, replica):
        return
    for other in sorted(own.pending_markets(), key=lambda other: other.symbol):
        overlaps = market._suffix_of(other.symbol) or other._suffix_of(market.symbol)
        if overlaps and replica.table.obstacle(other) is None:
            raise UsageError(
                f"cannot list {market.symbol}: it overlaps {other.symbol}, whose listing this "
                f"{own.role} has approved; rename it, or first `withdraw` that approval "
                "(Peer.withdraw_approvals)"
            )


def _forcible(message: str, effect: str) -> UsageError:
    """Return a refusal that ``force`` overrides. The prompt cannot force a listing, so that advice
    is a note, which only tracebacks show.
    """
    error = UsageError(message)
    error.add_note(f"approve(change, force=True) {effect}")
    return error


def pending_listings(replica: SealedReplica, own: OwnApprovals) -> list[Listing]:
    """Return the markets with pending approvals, including the peer's ``own`` unsealed ones."""
    listings = {listing.market: listing for listing in _sealed_listings(replica)}
    if own.is_witness:
        quorum = replica.sealed.membership.quorum
        for signed in own.unsealed_listings():
            unapproved = Listing(signed.market, approved_by=(), missing=quorum)
            market, approved_by, missing = listings.get(signed.market, unapproved)
            if own.witness not in approved_by and not replica.table.has_taken_effect(signed):
                listings[market] = Listing(market, (*approved_by, own.witness), max(0, missing - 1))
    return list(listings.values())


def _sealed_listings(replica: SealedReplica) -> list[Listing]:
    membership = replica.sealed.membership
    listings = replica.table.pending(membership.quorum)
    if replica.is_upgraded:
        return [listing for listing in listings if not _is_made(listing.market, replica)]
    markets = {listing.market for listing in listings}
    legacy = replica.sealed.legacy_listings.pending(membership.witnesses, membership.quorum)
    return [listing for listing in legacy if listing.market not in markets] + listings


def _is_made(market: Market, replica: SealedReplica) -> bool:
    """Return whether the approvals of a market are void, and a revision has made their change. A
    witness leaves such an approval behind if the others renew theirs first.
    """
    table, revisions = replica.table, replica.genesis.revisions
    for approval in table.approvals:
        if approval.market != market:
            continue
        base = approval.base
        if base is None or table.why_void(approval) is None:
            return False
        change = MarketChange.between(base, market)
        later = revisions[position_after(base, revisions) :]
        if all(
            change.lacking_in(revision) for revision in later if revision.symbol == market.symbol
        ):
            return False
    return True


def why_pending(listing: Listing, replica: SealedReplica, own: OwnApprovals) -> str:
    """Return why a listing has not taken effect. The replica must have no pending entries."""
    table, market = replica.table, listing.market
    for approval in table.approvals:
        if approval.market == market and (obstacle := table.why_void(approval)):
            return obstacle
    if listing.missing:
        return (
            f"it lacks {listing.missing} of the {replica.sealed.membership.quorum} approvals needed"
        )
    if any(signed.market == market for signed in own.unsealed_listings()):
        return _not_final(own)
    if not replica.is_upgraded:
        return AWAITS_ACTIVATION
    retry = "it takes effect at the next checkpoint, or when a witness approves it again"
    if (unfit := _why_unfit(market, replica)) is not None:
        return f"{unfit}; then {retry}"
    return retry


def why_open(goal: Goal, replica: SealedReplica, own: OwnApprovals) -> str:
    """Return why a goal has not been reached. For a listing, no entries may be pending."""
    if isinstance(goal, ListingGoal | SymbolGoal):
        listings = [
            listing
            for listing in pending_listings(replica, own)
            if listing.market.symbol == goal.symbol
        ]
        approved = [listing for listing in listings if own.witness in listing.approved_by]
        if listings and not own.is_witness:
            return why_pending(listings[0], replica, own)
        if approved:
            reason = why_pending(approved[0], replica, own)
            if approved[0].missing and len(approved) < len(listings):
                reason += "; other witnesses have approved other terms, which do not count for it"
            return reason
    if own.unsealed():
        return _not_final(own)
    return f"it lacks the approvals of {'other' if own.is_witness else 'the'} witnesses"


def _not_final(own: OwnApprovals) -> str:
    return f"this {own.role}'s approval is not final yet"


def unblocked_approval(symbol: str, replica: SealedReplica, own: OwnApprovals) -> bytes | None:
    """Return the witness's approval of a listing that has its quorum, and that nothing blocks any
    more. Unless one is signed again, it waits for a checkpoint. No entries may be pending.
    """
    if not replica.is_upgraded or own.unsealed():
        return None
    for market, approved_by, missing in replica.table.pending(replica.sealed.membership.quorum):
        if market.symbol != symbol or missing or own.witness not in approved_by:
            continue
        if _is_wanted(market, replica.genesis, own) and _why_unfit(market, replica) is None:
            return encode_listing(market, replica.genesis)
    return None


def _is_wanted(market: Market, genesis: Genesis, own: OwnApprovals) -> bool:
    """Return whether no later listing of the witness has superseded a term of this one."""
    expected = own.expected(market.symbol)
    if expected is None or not genesis.lists(market.symbol):
        return market == expected
    return not MarketChange.between(genesis.market(market.symbol), market).lacking_in(expected)


def _why_unfit(market: Market, replica: SealedReplica, *, after_ms: int = 0) -> str | None:
    if not replica.genesis.lists(market.symbol):
        return None
    listed = replica.market(market.symbol)
    return why_unfit(
        replica.checkpointer.snapshot(listed.index),
        listed.revision.market,
        market,
        sealed_ms=replica.sealed.time_ms + after_ms,
    )
