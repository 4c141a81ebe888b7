"""Adapts a genesis to a test network: test peers replace its members and receive their funds."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cache

from gossipbook.errors import UsageError
from gossipbook.genesis import Genesis, Market
from gossipbook.identity import Keypair, PeerId
from gossipbook.merkle import hash_bytes
from gossipbook.replica.listing import ListMarket, given_arguments


def peer_key(index: int) -> PeerId:
    """Return a placeholder for the key of the test peer with this index. Use the placeholder to
    give that peer funds::

        gb.Market("X", funds={peer_key(0): gb.Funds(quantity=5), peer_key(1): gb.Funds(cash=500)})

    ``open_peers`` and the clusters substitute the peer's key: its initial key in the genesis, and
    its current key in a proposed listing. Raises UsageError.
    """
    if type(index) is not int or index < 0:
        raise UsageError(f"peer_key({index!r}): give the index of a peer, 0 or more")
    return _placeholder(index)


@cache
def _placeholder(index: int) -> PeerId:
    return Keypair.from_seed(hash_bytes(b"gossipbook placeholder", str(index).encode())).peer_id


def joined_by(
    genesis: Genesis, keys: Sequence[Keypair], witnesses: int, *, stand_in: bool
) -> Genesis:
    """Return the genesis adapted to the test peers that have these ``keys``.

    ``witnesses`` is how many of the first test peers become the witnesses. With ``stand_in``, the
    test peers also replace the original members and witnesses, and receive their funds.
    """
    ids = tuple([keypair.peer_id for keypair in keys])
    members, chosen, markets = genesis.members, genesis.witnesses, genesis.markets
    if stand_in:
        members, chosen = members and ids, ids[: len(chosen)]
    if witnesses:
        chosen = ids[:witnesses]
    if any(market.funds for market in markets):
        substitutes = (_stand_ins(genesis, ids) if stand_in else {}) | _placeholders(ids)
        markets = tuple([_with_keys(market, substitutes) for market in markets])
    if (members, chosen, markets) == (genesis.members, genesis.witnesses, genesis.markets):
        return genesis  # the original object carries the members' names
    joined = replace(genesis, markets=markets, members=members, witnesses=chosen)
    return joined.named_like(genesis)


def for_peers(listing: ListMarket, ids: Sequence[PeerId]) -> ListMarket:
    """Return the listing with each placeholder ``peer_key(index)`` replaced by ``ids[index]``."""
    if not isinstance(listing.market, Market) or not listing.market.funds:
        return listing
    return replace(listing, market=_with_keys(listing.market, _placeholders(ids)))


def _placeholders(ids: Sequence[PeerId]) -> dict[PeerId, PeerId]:
    return {_placeholder(index): key for index, key in enumerate(ids)}


def _stand_ins(genesis: Genesis, ids: Sequence[PeerId]) -> dict[PeerId, PeerId]:
    """Map the keys of a genesis to the test peers that replace them: first the witnesses, then the
    other members, then the other keys with funds.
    """
    funded = {key for market in genesis.markets for key in market.funds or () if key is not None}
    placeholders = _placeholders(ids)
    if funded & {*placeholders, *ids}:  # the funds already belong to these peers
        return {}
    keys = dict.fromkeys([*genesis.witnesses, *(genesis.members or ()), *sorted(funded)])
    return dict(zip(keys, ids, strict=False))


def _with_keys(market: Market, substitutes: Mapping[PeerId, PeerId]) -> Market:
    if not market.funds:
        return market
    funds = {key and substitutes.get(key, key): row for key, row in market.funds.items()}
    return Market(**given_arguments(market) | {"funds": funds})
