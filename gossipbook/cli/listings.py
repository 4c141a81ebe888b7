"""The prompt's `list`: approves a new market or finer units, and reports what came of it."""

from collections.abc import Sequence

import trio

import gossipbook as gb
from gossipbook.cli.answers import Answer, Line
from gossipbook.cli.members import (
    NOT_FINAL_YET,
    POLL_S,
    SEALED_WITHIN_S,
    as_command,
    more_needed,
    wait_until_sealed,
)
from gossipbook.replica.listing import Listing


def find_symbol(symbols: Sequence[str], text: str) -> str:
    """Return the symbol that the text names, whatever its case; the text if it names none.

    Raises UnknownMarket if it fits several symbols, and none exactly.
    """
    alike = [symbol for symbol in symbols if symbol.lower() == text.lower()]
    if len(alike) > 1 and text not in alike:
        raise gb.UnknownMarket(f"{text!r} is ambiguous; write {' or '.join(alike)}")
    return alike[0] if len(alike) == 1 else text


async def approve_listing(
    peer: gb.Peer, typed: str, *, tick: str | None, lot: str | None, policy: str | None
) -> Answer:
    """Approve a market. An existing one keeps the terms that are None.

    Raises as ``Peer.approve``, and GossipbookError if a quorum has approved and it is blocked.
    """
    genesis = peer.genesis
    symbol = find_symbol([market.symbol for market in genesis.markets], typed)
    known = genesis.market(symbol) if genesis.lists(symbol) else gb.Market(symbol)
    units = tick or known.tick_size, lot or known.lot_size
    market = gb.Market(symbol, *units, policy or known.self_trade)
    command = as_command(gb.ListMarket(market), peer)
    await peer.approve(gb.ListMarket(market))
    is_sealed = await wait_until_sealed(peer)
    with trio.move_on_after(SEALED_WITHIN_S):
        while is_sealed and _waits_for_upgrade(peer, market):
            await trio.sleep(POLL_S)
    listing = _pending(peer, market)
    is_done = market in peer.replica.genesis.markets
    if is_done:
        text = f"approved, and done: {symbol} is traded"
    elif listing is None or not is_sealed:
        text = NOT_FINAL_YET
    elif listing.missing:
        text = more_needed(listing.missing, command)
    else:
        text = f"approved, but still pending: {peer.why_pending(listing)}"
        if peer.replica.is_upgraded:
            raise gb.GossipbookError(text)
    return Answer([Line(text)], {"change": command, "done": is_done})


def _pending(peer: gb.Peer, market: gb.Market) -> Listing | None:
    return next((listing for listing in peer.listings if listing.market == market), None)


def _waits_for_upgrade(peer: gb.Peer, market: gb.Market) -> bool:
    listing = _pending(peer, market)
    return listing is not None and not listing.missing and not peer.replica.is_upgraded
