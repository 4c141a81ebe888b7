"""Holdings: what trades and key replacements have made of each author's endowment.

A checkpoint carries them for each market with funds. Endowments stay in the market's terms, so
witnesses can change them as totals without touching the holdings.
"""

from collections.abc import Collection, Mapping
from struct import Struct
from typing import Final, NamedTuple, TypeAlias

from gossipbook.book.payload import BUY
from gossipbook.errors import EncodingError
from gossipbook.genesis import Market
from gossipbook.identity import PeerId

_AMOUNT_BYTES: Final = 32
_ROW: Final = Struct(">32s32s32s32s")
_NO_SOURCE: Final = bytes(32)


class Holding(NamedTuple):
    """One author's net gains, in ticks x lots and in lots."""

    source: PeerId | None
    """The key whose endowment it draws if the market names none for it: its own, or that of a key
    that it has replaced. None once it has been replaced itself: then it has no endowment."""
    cash: int = 0
    lots: int = 0


Holdings: TypeAlias = Mapping[PeerId, Holding]
"""Sorted by author, and without those for whom nothing has changed."""


def cost(side: int, price: int, lots: int) -> int:
    """Return what this side of an order gives: ticks x lots if it buys, lots if it sells."""
    return price * lots if side == BUY else lots


def endowment_of(author: PeerId, market: Market, holdings: Holdings) -> tuple[int, int]:
    """Return the cash and the lots that the market's terms grant to an author."""
    endowments, holding = market.endowments, holdings.get(author)
    source = author if holding is None else holding.source
    if source is None:
        return 0, 0
    return endowments.get(author) or endowments.get(source) or endowments.get(None, (0, 0))


def inherited(
    holdings: Holdings, market: Market, *, old: PeerId, new: PeerId, resting: Collection[PeerId]
) -> Holdings:
    """Return the holdings after ``new`` has replaced ``old``, whose orders have been cancelled.

    A fresh key takes over the old one's endowment instead of getting one of its own. A key that has
    funds of its own, by name or by having traded or ordered (``resting``), keeps them and receives
    the old one's balance.
    """
    estate, endowments = holdings.get(old, Holding(old)), market.endowments
    if estate.source is None:
        return holdings
    if new in holdings or new in endowments or new in resting:
        own, (cash, lots) = holdings.get(new, Holding(new)), endowment_of(old, market, holdings)
        heir = Holding(own.source, own.cash + cash + estate.cash, own.lots + lots + estate.lots)
    else:
        heir = estate._replace(source=old if old in endowments else estate.source)
    changed = {**holdings, old: Holding(None), new: heir}
    return {author: of for author, of in sorted(changed.items()) if of != Holding(author)}


def pack_holdings(holdings: Holdings) -> bytes:
    """Encode holdings, in 128 bytes each."""
    return b"".join(
        _ROW.pack(author, source or _NO_SOURCE, _signed(cash), _signed(lots))
        for author, (source, cash, lots) in holdings.items()
    )


def unpack_holdings(data: bytes) -> Holdings:
    """Raises EncodingError."""
    if not data or len(data) % _ROW.size:
        raise EncodingError(f"holdings take {_ROW.size} bytes each, and are left out if empty")
    holdings = {
        PeerId(author): Holding(
            None if source == _NO_SOURCE else PeerId(source),
            int.from_bytes(cash, signed=True),
            int.from_bytes(lots, signed=True),
        )
        for author, source, cash, lots in _ROW.iter_unpack(data)
    }
    if len(holdings) * _ROW.size != len(data) or [*holdings] != sorted(holdings):
        raise EncodingError("holdings are sorted by author, each once")
    if any(holding == Holding(author) for author, holding in holdings.items()):
        raise EncodingError("holdings leave out authors for whom nothing has changed")
    return holdings


def _signed(amount: int) -> bytes:
    return amount.to_bytes(_AMOUNT_BYTES, signed=True)
