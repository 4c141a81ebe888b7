"""Market listings under the rules of release 0.3, for networks and stores not yet upgraded.

Once a quorum of witnesses has approved a new market, the seal that covers the last approval ends
the network, and a continuation replaces it (``finality/continuation/migration.py``). Approvals
expire at the next checkpoint. Current peers count approvals of this kind, but never sign one.
"""

from collections.abc import Collection, Iterable
from contextlib import suppress

from gossipbook.errors import UsageError
from gossipbook.finality.replica.revisions.rescale import units_between
from gossipbook.genesis import Genesis, Market
from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry
from gossipbook.replica.approval_payload import LegacyListing, Tag, decode_approvals
from gossipbook.replica.listing import Listing

MAX_APPROVALS = 16
"""The maximum number of markets that one witness may approve between two checkpoints."""


def with_markets(genesis: Genesis, new: Iterable[Market]) -> Genesis:
    """Return a genesis with these markets added or replaced. Raises UsageError if there are too
    many markets, or if a new tick or lot size does not divide the current one.
    """
    markets = {market.symbol: market for market in (*genesis.markets, *new)}
    units_between(genesis, markets.values())
    return genesis.changed(markets=markets.values())


class LegacyListings:
    """Counts the listing approvals sealed since the latest checkpoint. Only approvals in the format
    of release 0.3 are counted.
    """

    def __init__(self, genesis: Genesis) -> None:
        self._genesis = genesis
        self._approved_by: dict[Market, list[PeerId]] = {}

    def add(self, entries: Iterable[Entry], witnesses: Collection[PeerId]) -> None:
        """Count the approvals in the entries of a seal."""
        for entry, listing in decode_approvals(entries, [Tag.LEGACY_LISTING], authors=witnesses):
            assert isinstance(listing, LegacyListing)
            author = entry.key
            authors = self._approved_by.get(listing.market, [])
            if author in authors:
                continue
            if sum(author in others for others in self._approved_by.values()) < MAX_APPROVALS:
                self._approved_by[listing.market] = [*authors, author]

    def pending(self, witnesses: Collection[PeerId], quorum: int) -> list[Listing]:
        """Return the listings that at least one witness has approved, ordered by first approval."""
        listings = []
        for market, authors in self._approved_by.items():
            approved_by = tuple([author for author in authors if author in witnesses])
            if approved_by:
                listings.append(Listing(market, approved_by, max(0, quorum - len(approved_by))))
        return listings

    def approved(self, witnesses: Collection[PeerId], quorum: int) -> tuple[Market, ...]:
        """Return the markets that a quorum has approved and that are valid for the network."""
        enough: list[Market] = []
        for market, _, missing in self.pending(witnesses, quorum):
            if not missing and market not in self._genesis.markets:
                with suppress(UsageError):
                    with_markets(self._genesis, [*enough, market])
                    enough.append(market)
        return tuple(enough)
