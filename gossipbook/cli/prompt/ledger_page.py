"""The prompt's `ledger`: one page of a market's final trades."""

from typing import Any

import gossipbook as gb
from gossipbook.cli.common.output import Answer, Line, Names, Tone, table
from gossipbook.cli.common.settlement import (
    describe_beginning,
    describe_unresolved,
    trade_row,
)
from gossipbook.peer import inspection
from gossipbook.services.json_fields import exact, extent_fields
from gossipbook.util.plurals import plural

HEADS = "time (UTC)", ">price", ">quantity", "buyer", "seller"


async def answer_ledger(
    peer: gb.Peer, symbol: str, author: gb.PeerId | None, **bounds: Any
) -> Answer:
    """Return a page of final trades. Raises the errors of ``Peer.ledger``."""
    page = await peer.ledger(symbol, member=author, **bounds)
    names = Names(peer)
    rows, tones = [], list[Tone]()
    for trade in page:
        sides = trade.buyer, trade.seller
        time = f"{trade.time:%Y-%m-%d %H:%M:%S}"
        rows.append((time, trade.price, trade.quantity, *map(names.trader, sides)))
        tones.append("good" if peer.peer_id in sides else "plain")
    lines = [Line(f"{symbol}: {len(page) or 'no'} final {plural('trade', len(page))}")]
    lines += table(HEADS, rows, tones) if rows else []
    lines = with_page_hints(lines, peer, symbol, page, bounds)
    trades = [
        trade_row(number, trade, peer.all_names)._asdict()
        for number, trade in zip(page.numbers, page, strict=True)
    ]
    beginning = {"first": page.first, "begins": exact(page.begins)}
    return Answer(lines, {"market": symbol, "trades": trades, **extent_fields(page), **beginning})


def with_page_hints(
    lines: list[Line], peer: gb.Peer, symbol: str, page: gb.LedgerPage, bounds: dict[str, Any]
) -> list[Line]:
    """Add hints to a page of trades: where the ledger begins, and what follows the page."""
    lines = [*lines]
    if page.begins is not None and bounds["start"] is None and bounds["after"] is None:
        lines.insert(0, Line(describe_beginning(symbol, page.first, page.begins), "dim"))
    if len(page) == bounds["limit"] and page.next < inspection.trade_counts(peer, symbol).final:
        lines.append(Line(f"for the next page, repeat the command with `from {page.next}`", "dim"))
    if page.deferred:
        text = (
            f"the period ends at trade {page.next}, but trades that are dated earlier became final "
            "after it; add `after TIME` to list them too"
        )
        lines.append(Line(text, "bad"))
    lines += [Line(describe_unresolved(key, peer.all_names), "bad") for key in page.unresolved]
    return lines
