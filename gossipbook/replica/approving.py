"""Market listings: validates a witness's approval before signing, and explains why a listing is
still pending.

Every approval takes effect, remains visibly pending, or is refused here with a reason.
"""

from collections.abc import Iterable
from contextlib import suppress

from gossipbook.errors import EncodingError, UsageError
from gossipbook.genesis import Market
from gossipbook.identity import PeerId
from gossipbook.replica.listing import Listing, decode_listing, encode_listing
from gossipbook.replica.market_table import MAX_PENDING
from gossipbook.replica.replica import Replica
from gossipbook.replica.revising import why_unfit


def approval_of(market: Market, replica: Replica) -> bytes:
    """Return the payload that a witness signs to approve the listing of ``market``. Raises
    UsageError if the listing could not take effect. The replica must have no pending entries.
    """
    if (obstacle := replica.table.obstacle(market) or _why_unfit(market, replica)) is not None:
        raise UsageError(obstacle)
    return encode_listing(market, replica.genesis)


def require_room(
    market: Market, replica: Replica, witness: PeerId, waiting: Iterable[bytes]
) -> None:
    """Raise UsageError if approving ``market`` would exceed the witness's limit of pending
    approvals. ``waiting`` are the witness's submitted approvals that are not yet in its log.
    """
    markets = {approval.market for approval in replica.table.approvals_of(witness)}
    log = replica.logs.get(witness)
    unsealed = (
        [entry.payload for entry in log.between(log.sealed_length, log.length)] if log else []
    )
    for payload in (*unsealed, *waiting):
        with suppress(EncodingError):
            markets.add(decode_listing(payload).market)
    if len(markets - {market}) >= MAX_PENDING:
        raise UsageError(
            f"cannot list {market.symbol}: {MAX_PENDING} of this witness's approvals are pending; "
            "wait until some take effect, or force this approval, which withdraws the oldest"
        )


def pending_listings(replica: Replica) -> list[Listing]:
    """Return the markets with pending approvals, including those signed by release 0.3."""
    membership = replica.sealed.membership
    listings = replica.table.pending(membership.quorum)
    if replica.is_upgraded:
        return listings
    markets = {listing.market for listing in listings}
    legacy = replica.sealed.legacy_listings.pending(membership.witnesses, membership.quorum)
    return [listing for listing in legacy if listing.market not in markets] + listings


def why_pending(listing: Listing, replica: Replica) -> str:
    """Return why a listing has not taken effect. The replica must have no pending entries."""
    table, market = replica.table, listing.market
    for approval in table.approvals:
        if approval.market == market and (obstacle := table.obstacle(market, approval.base)):
            return obstacle
    if listing.missing:
        return (
            f"it lacks {listing.missing} of the {replica.sealed.membership.quorum} approvals needed"
        )
    if not replica.is_upgraded:
        return "it waits for the witnesses to activate the upgrade from 0.3"
    retry = "it takes effect at the next checkpoint, or when a witness approves it again"
    if (unfit := _why_unfit(market, replica)) is not None:
        return f"{unfit}; then {retry}"
    return retry


def _why_unfit(market: Market, replica: Replica) -> str | None:
    if not replica.genesis.lists(market.symbol):
        return None
    listed = replica.market(market.symbol)
    return why_unfit(
        replica.carried(listed.index),
        listed.revision.market,
        market,
        sealed_ms=replica.sealed.time_ms,
    )
