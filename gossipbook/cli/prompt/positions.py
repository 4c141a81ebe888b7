"""The prompt's `position` and `fills`, with the same fields as the HTTP API."""

from typing import Any

import gossipbook as gb
from gossipbook.cli.common.output import Answer, Line, Names, table
from gossipbook.cli.prompt.ledger_page import with_page_hints
from gossipbook.services.json_fields import (
    extent_fields,
    fill_fields,
    other_keys_fields,
    position_fields,
)
from gossipbook.util.plurals import plural

POSITION_COLUMNS = {
    "market": "market",
    ">position": "quantity",
    ">cash": "cash",
    ">bought": "bought",
    ">sold": "sold",
}
FILL_HEADS = "time (UTC)", "order", "side", ">price", ">quantity", "role", "counterparty"


def answer_position(
    peer: gb.Peer, symbol: str | None, author: gb.PeerId | None, *, final: bool
) -> Answer:
    """Return a member's position in one or all markets. The table covers all its keys, like the
    JSON field `all_keys`. Raises the errors of ``position_fields``.
    """
    symbols = [market.symbol for market in peer.genesis.markets] if symbol is None else [symbol]
    positions = [position_fields(peer, listed, author, final=final) for listed in symbols]
    totals = [position | position.get("all_keys", {}) for position in positions]
    rows = [[total[key] for key in POSITION_COLUMNS.values()] for total in totals]
    lines = table(list(POSITION_COLUMNS), rows)
    fields = {"positions": positions} if symbol is None else positions[0]
    return Answer(lines, fields | other_keys_fields(peer, author or peer.peer_id))


async def answer_fills(
    peer: gb.Peer, symbol: str, author: gb.PeerId | None, **bounds: Any
) -> Answer:
    """Return a page of the fills of all a member's keys. Raises the errors of ``Peer.ledger``."""
    if not peer.genesis.witnesses:
        raise gb.NoFinality(
            f"{peer.genesis.name!r} has no witnesses, so no fill is final; `trades` and `position` "
            "show the tentative ones"
        )
    keys = peer.keys_of(author or peer.peer_id)
    page = await peer.ledger(symbol, member=keys[0], **bounds)
    names = Names(peer)
    fills, rows = [], []
    for number, trade in zip(page.numbers, page, strict=True):
        for fill in [fill for key in keys for fill in fill_fields(peer, trade, key)]:
            is_taker = fill["role"] == "taker"
            own, other = (trade.taker, trade.maker) if is_taker else (trade.maker, trade.taker)
            terms = [fill[key] for key in ("side", "price", "quantity", "role")]
            time = f"{trade.time:%Y-%m-%d %H:%M:%S}"
            rows.append((time, names.order(own), *terms, names.peer(other.author)))
            fills.append({**fill, "number": number})
    lines = [Line(f"{symbol}: {len(fills) or 'no'} final {plural('fill', len(fills))}")]
    lines += table(FILL_HEADS, rows) if rows else []
    lines = with_page_hints(lines, peer, symbol, page, bounds)
    return Answer(lines, {"fills": fills, **extent_fields(page)})
