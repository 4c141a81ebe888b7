"""Symbols at the prompt: the market that a typed one means, and the active ones of a family."""

import re
from collections.abc import Mapping, Sequence

import gossipbook as gb
from gossipbook.cli.common.output import Answer, Line, table
from gossipbook.genesis.family import Family, family_symbol_of
from gossipbook.peer import inspection
from gossipbook.peer.core.view import PeerView

_RELATIVE_SLOT = re.compile(r"next([+-][0-9]{1,9})?", re.IGNORECASE)


def find_symbol(symbols: Sequence[str], text: str) -> str:
    """Return the symbol that matches ``text``, ignoring case, or ``text`` itself if none does.

    Raises UnknownMarket if there are several matches but no exact match.
    """
    alike = [symbol for symbol in symbols if symbol.lower() == text.lower()]
    if len(alike) > 1 and text not in alike:
        raise gb.UnknownMarket(f"{text!r} is ambiguous; write {' or '.join(alike)}")
    return alike[0] if len(alike) == 1 else text


def full_symbol(listed: Sequence[str], families: Mapping[str, Family], text: str) -> str:
    """Like ``find_symbol``, also for a market of these families. The case of its prefix is ignored,
    but ITEM/a and ITEM/A are two markets.
    """
    if is_in_family(families, text):
        return text
    if (symbol := find_symbol(listed, text)) in listed:
        return symbol
    family = find_symbol([*families], family_symbol_of(text))
    return family.removesuffix("*") + text.rpartition("/")[2]


def is_in_family(families: Mapping[str, Family], symbol: str) -> bool:
    family = families.get(family_symbol_of(symbol))
    return family is not None and bool(family.suffix_of(symbol))


def resolve_symbol(peer: PeerView, text: str) -> str:
    """Return the symbol of the market or family that a typed one means. Raises UsageError.

    CPU/next is the next slot to close, and CPU/next+1 the one after that.
    """
    genesis, families = peer.genesis, inspection.families(peer.genesis)
    symbol = full_symbol([market.symbol for market in genesis.markets], families, text)
    is_known = genesis.lists(symbol) or is_in_family(families, symbol)
    family = family_symbol_of(symbol)
    if not is_known and family in families and (slots := genesis.market(family)).every:
        if relative := _RELATIVE_SLOT.fullmatch(symbol.rpartition("/")[2]):
            return slots.slot(inspection.local_time(peer), int(relative[1] or 0))
        raise gb.UnknownMarket(f"{text[:40]!r} is no slot; {how_to_name_slots(peer, slots)}")
    return genesis.market(symbol).symbol


def how_to_name_slots(peer: PeerView, family: gb.Market) -> str:
    prefix, slot = family.symbol[:-1], family.slot(inspection.local_time(peer))
    return f"{prefix}next is {slot}, and {prefix}next+1 closes after it"


def best_prices(peer: PeerView, symbol: str) -> list[str | None]:
    """Return the best bid and ask. A whole family has neither."""
    if peer.genesis.market(symbol).family:
        return [None, None]
    return [f"{side[0].price:f}" if side else None for side in peer.depth(symbol, 1)]


def answer_symbols(peer: PeerView, symbol: str | None, count: int) -> Answer:
    """Return the first ``count`` markets with an open order, in one family or in all."""
    genesis = peer.genesis
    families = [market for market in genesis.markets if market.family]
    if symbol is not None:
        families = [genesis.market(symbol)]
    active = [found for family in families for found in peer.symbols(family.symbol)]
    rows = [
        (found, *best_prices(peer, found), inspection.open_order_count(peer, found))
        for found in active[:count]
    ]
    lines = [Line("no market of a family has an open order", "dim")]
    if rows:
        lines = table(("market", ">best bid", ">best ask", ">own open"), rows)
    if len(active) > count:
        lines.append(
            Line(f"{count:,} of {len(active):,}; `symbols FAMILY COUNT` lists more", "dim")
        )
    for family in families:
        hint = f"an order opens another market, as in `sell 1 50 in {family.symbol[:-1]}x`"
        lines.append(Line(how_to_name_slots(peer, family) if family.every else hint, "dim"))
    keys = "market", "best_bid", "best_ask", "own_open"
    fields = [dict(zip(keys, row, strict=True)) for row in rows]
    return Answer(lines, {"symbols": fields, "total": len(active)})
