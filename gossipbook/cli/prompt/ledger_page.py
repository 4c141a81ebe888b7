"""The prompt's `ledger`: one page of a market's final trades."""

from functools import partial
from typing import Any

import gossipbook as gb
from gossipbook.cli.common.output import Answer, Line, Names, Tone, quoted, table
from gossipbook.cli.common.settlement import (
    describe_beginning,
    describe_unresolved,
    refs_of,
    trade_row,
)
from gossipbook.cli.prompt.state import once_certain
from gossipbook.peer import inspection
from gossipbook.services.json_fields import exact, extent_fields
from gossipbook.util.plurals import plural

HEADS = "time (UTC)", "?market", ">price", ">quantity", "buyer", "seller"
REF_HEADS = "?buyer's ref", "?seller's ref"


async def answer_ledger(
    peer: gb.Peer, symbol: str, author: gb.PeerId | None, **bounds: Any
) -> Answer:
    """Return a page of final trades. Raises the errors of ``Peer.ledger``."""
    read = partial(peer.ledger, symbol, member=author, **bounds)
    page = await once_certain(read, "the ledger is")
    names = Names(peer)
    rows, tones = [], list[Tone]()
    for trade in page:
        sides = trade.buyer, trade.seller
        cells = trade.price, trade.quantity, *map(names.trader, sides)
        rows.append((*time_and_market(trade, symbol), *cells, *map(quoted, refs_of(trade))))
        tones.append("good" if peer.peer_id in sides else "plain")
    lines = [Line(f"{symbol}: {len(page) or 'no'} final {plural('trade', len(page))}")]
    lines += table((*HEADS, *REF_HEADS), rows, tones) if rows else []
    lines = with_page_hints(lines, peer, symbol, page, bounds)
    trades = [
        trade_row(number, trade, peer.all_names)._asdict()
        for number, trade in zip(page.numbers, page, strict=True)
    ]
    beginning = {"first": page.first, "begins": exact(page.begins)}
    return Answer(lines, {"market": symbol, "trades": trades, **extent_fields(page), **beginning})


def time_and_market(trade: gb.Trade, symbol: str) -> tuple[str, str | None]:
    """Return a trade's first cells in a list of ``symbol``. Only a family's shows the market."""
    return f"{trade.time:%Y-%m-%d %H:%M:%S}", None if trade.market == symbol else trade.market


def with_page_hints(
    lines: list[Line], peer: gb.Peer, symbol: str, page: gb.LedgerPage, bounds: dict[str, Any]
) -> list[Line]:
    """Add hints to a page of trades: where the ledger begins, and what follows the page."""
    lines = [*lines]
    if page.begins is not None and bounds["start"] is None and bounds["after"] is None:
        lines.insert(0, Line(describe_beginning(symbol, page.first, page.begins), "dim"))
    count = inspection.trade_counts(peer, inspection.listed_symbol(peer, symbol)).final
    if len(page) == bounds["limit"] and page.next < count:
        lines.append(Line(f"for the next page, repeat the command with `from {page.next}`", "dim"))
    if page.deferred:
        text = (
            f"the period ends at trade {page.next}, but trades that are dated earlier became final "
            "after it; add `after TIME` to list them too"
        )
        lines.append(Line(text, "bad"))
    lines += [Line(describe_unresolved(key, peer.all_names), "bad") for key in page.unresolved]
    return lines
