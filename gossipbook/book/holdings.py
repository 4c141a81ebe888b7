"""Holdings: each author's net gains from trades, and the effect of key replacements on funds.

A checkpoint stores the holdings of each market with funds. The initial funds (endowments) are
stored separately, in the market's definition. Witnesses can therefore set new endowments without
changing the holdings.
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
    """One author's net gain from trading: `cash`, in ticks x lots, and `lots`."""

    source: PeerId | None
    """The key whose initial funds (endowment) this author uses: the author's own key, or an older
    key that the author replaced.

    Funds that the market lists for the author take precedence. None means that the author's key has
    been replaced, and has no endowment.
    """
    cash: int = 0
    lots: int = 0


Holdings: TypeAlias = Mapping[PeerId, Holding]
"""Each author's net trading gains, sorted by author. An author is omitted if it has no gain or loss
and was not part of a key replacement.
"""


def cost(side: int, price: int, lots: int) -> int:
    """Return what an order pays on this side: ticks x lots for a buy, lots for a sell."""
    return price * lots if side == BUY else lots


def endowment_of(author: PeerId, market: Market, holdings: Holdings) -> tuple[int, int]:
    """Return an author's initial funds in the market, as (cash, lots)."""
    endowments, holding = market.endowments, holdings.get(author)
    source = author if holding is None else holding.source
    if source is None:
        return 0, 0
    return endowments.get(author) or endowments.get(source) or endowments.get(None, (0, 0))


def inherited(
    holdings: Holdings, market: Market, *, old: PeerId, new: PeerId, active: Collection[PeerId]
) -> Holdings:
    """Return the holdings after key ``new`` has replaced key ``old``.

    The old key's orders are treated as cancelled. If the new key is unused, it inherits the old
    key's initial funds instead of receiving its own. Otherwise the new key keeps its funds, and
    receives the old key's balance in addition. A key is in use if the market lists it, it has
    traded, or it is ``active``: it has a resting order, or an account in a slot.
    """
    inherited, endowments = holdings.get(old, Holding(old)), market.endowments
    if inherited.source is None:
        return holdings
    if new in holdings or new in endowments or new in active:
        own, (cash, lots) = holdings.get(new, Holding(new)), endowment_of(old, market, holdings)
        heir = Holding(
            own.source, own.cash + cash + inherited.cash, own.lots + lots + inherited.lots
        )
    else:
        heir = inherited._replace(source=old if old in endowments else inherited.source)
    changed = {**holdings, old: Holding(None), new: heir}
    return {
        author: holding for author, holding in sorted(changed.items()) if holding != Holding(author)
    }


def pack_holdings(holdings: Holdings) -> bytes:
    """Encode holdings, in 128 bytes each."""
    fields: list[bytes] = []
    for author, (source, cash, lots) in holdings.items():
        fields += author, source or _NO_SOURCE, cash.to_bytes(_AMOUNT_BYTES, signed=True)
        fields.append(lots.to_bytes(_AMOUNT_BYTES, signed=True))
    return b"".join(fields)


def unpack_holdings(data: bytes) -> Holdings:
    """Decode the output of `pack_holdings`. Raises EncodingError."""
    if not data or len(data) % _ROW.size:
        raise EncodingError(f"holdings must be one or more rows of {_ROW.size} bytes")
    holdings = {
        PeerId(author): Holding(
            None if source == _NO_SOURCE else PeerId(source),
            int.from_bytes(cash, signed=True),
            int.from_bytes(lots, signed=True),
        )
        for author, source, cash, lots in _ROW.iter_unpack(data)
    }
    if len(holdings) * _ROW.size != len(data) or [*holdings] != sorted(holdings):
        raise EncodingError("holdings must be sorted by author, without duplicates")
    if any(holding == Holding(author) for author, holding in holdings.items()):
        raise EncodingError("holdings must omit authors whose holding is the default")
    return holdings
