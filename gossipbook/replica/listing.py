"""Approvals of market changes and of the upgrade from 0.3, as witnesses sign them.

    [3, market]          a listing by 0.3, which ends the network (``legacy_listing.py``)
    [4, market, base]    a listing; ``base`` is 1 + the revision that it replaces, or 0
    [5, level]           a request to activate a level without waiting for peers that run 0.3

0.3 ignores the last two. ``market_table.py`` counts listings.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple

from gossipbook.encoding import decode, encode
from gossipbook.errors import EncodingError
from gossipbook.genesis import Genesis, Market
from gossipbook.identity import PeerId
from gossipbook.log.entry import KIND_APPROVAL, Entry
from gossipbook.log.seal import LEVEL

MAX_LISTING_BYTES = 256

UPGRADE_APPROVAL = encode([5, LEVEL])


@dataclass(frozen=True, slots=True)
class ListMarket:
    """List a new market, or revise one: a finer tick or lot size, or another self-trade policy."""

    market: Market

    def __str__(self) -> str:
        return f"list {self.market.symbol}"


@dataclass(frozen=True, slots=True)
class Upgrade:
    """Activate the ledger and in-band market changes in a network that began with 0.3, without
    waiting for peers that still run it. These receive no more seals until they are upgraded."""

    def __str__(self) -> str:
        return "upgrade"


class Listing(NamedTuple):
    """A market that some witnesses want to list, and ``missing`` more have to."""

    market: Market
    approved_by: tuple[PeerId, ...]
    missing: int


class SignedListing(NamedTuple):
    """A decoded approval of a market."""

    market: Market
    base: int | None
    """The number of the revision that it replaces; None for a new symbol."""
    is_legacy: bool = False


def encode_listing(market: Market, genesis: Genesis) -> bytes:
    """Return the approval of a market, by a witness who knows these revisions."""
    base = genesis.revision_of(market.symbol) + 1 if genesis.lists(market.symbol) else 0
    return encode([4, market.fields(), base])


def decode_listing(data: bytes) -> SignedListing:
    """Decode the approval of a market. Raises EncodingError."""
    match decode(data, max_size=MAX_LISTING_BYTES):
        case [3, fields]:
            return SignedListing(Market.read_strictly(fields), None, is_legacy=True)
        case [4, fields, int(base)]:
            return SignedListing(Market.read_strictly(fields), base - 1 if base else None)
    raise EncodingError("the approval of a market is [4, market, base]")


def listings_in(entries: Iterable[Entry]) -> Iterator[tuple[Entry, SignedListing]]:
    """Yield the entries that approve a market, each with its approval."""
    for entry in entries:
        if entry.kind == KIND_APPROVAL:
            with suppress(EncodingError):
                yield entry, decode_listing(entry.payload)
