"""Adapts a genesis to a test network: test peers replace its members and receive their funds."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cache

from gossipbook.errors import UsageError
from gossipbook.genesis import Funds, Genesis, Market
from gossipbook.genesis.network import WITNESS_TERMS
from gossipbook.identity import Keypair, PeerId
from gossipbook.replica.listing import ListMarket, given_arguments
from gossipbook.util.merkle import hash_bytes
from gossipbook.util.plain import plain_arguments


@plain_arguments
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
    joined = replace(genesis, markets=markets, members=members, witnesses=chosen, **WITNESS_TERMS)
    return joined._with_witness_terms(genesis.quorum, genesis.checkpoint_every).named_like(genesis)


def dependence_on_keys(genesis: Genesis, keys: Sequence[Keypair]) -> str | None:
    """Return why a run depends on the values of the genesis's keys, although the peers with these
    ``keys`` replace its members. Returns None if it does not.
    """
    if not _funded(genesis):
        return None
    ids = [keypair.peer_id for keypair in keys]
    substitutes = _stand_ins(genesis, ids)
    if _funded(genesis) - {*substitutes, *_placeholders(ids), *ids}:
        cause = "keys that no test peer replaces have funds, and so are part of the network's id"
    elif any(
        len({_funds_of(genesis, key) for key in unnamed}) > 1 and substitutes.keys() & unnamed
        for unnamed in (set(group) - set(genesis.names) for group in _groups(genesis))
    ):
        cause = "keys without names have different funds, which the peers get in the order of keys"
    else:
        return None
    return (
        f"a seed reproduces this run only with the same keys in the genesis: {cause}. If the keys "
        "are generated, give the funds to peer_key(index), or name the members"
    )


def for_peers(listing: ListMarket, ids: Sequence[PeerId]) -> ListMarket:
    """Return the listing with each placeholder ``peer_key(index)`` replaced by ``ids[index]``."""
    if not isinstance(listing.market, Market) or not listing.market.funds:
        return listing
    return replace(listing, market=_with_keys(listing.market, _placeholders(ids)))


def _placeholders(ids: Sequence[PeerId]) -> dict[PeerId, PeerId]:
    return {_placeholder(index): key for index, key in enumerate(ids)}


def _stand_ins(genesis: Genesis, ids: Sequence[PeerId]) -> dict[PeerId, PeerId]:
    """Map the keys of a genesis to the test peers that replace them, in the order of ``_groups``.

    Members that are left over get fixed keys, which keeps theirs out of the network's id.
    """
    keys = [key for group in _groups(genesis) for key in group]
    own = {*_placeholders(ids), *ids}
    is_assigned = bool(_funded(genesis) & own)  # the funds already belong to these peers
    substitutes = {} if is_assigned else dict(zip(keys, ids, strict=False))
    members = set(genesis.members or ()) - own - set(substitutes)
    funded = members & _funded(genesis)
    left_over = [key for key in keys if key in funded]
    return substitutes | {key: _absent_member(number) for number, key in enumerate(left_over)}


def _groups(genesis: Genesis) -> list[list[PeerId]]:
    """Return the witnesses, the other members, and the other keys with funds. Each group begins
    with its named keys, in the order in which they were given, and ends with the rest, sorted.
    """
    witnesses = set(genesis.witnesses)
    members = set(genesis.members or ()) - witnesses
    return [
        [*(key for key in genesis.names if key in group), *sorted(group - set(genesis.names))]
        for group in (witnesses, members, _funded(genesis) - witnesses - members)
    ]


def _funded(genesis: Genesis) -> set[PeerId]:
    return {key for market in genesis.markets for key in market.funds or () if key is not None}


def _funds_of(genesis: Genesis, key: PeerId) -> tuple[Funds | None, ...]:
    return tuple([market.funds.get(key) for market in genesis.markets if market.funds])


@cache
def _absent_member(number: int) -> PeerId:
    return Keypair.from_seed(hash_bytes(b"gossipbook absent member", str(number).encode())).peer_id


def _with_keys(market: Market, substitutes: Mapping[PeerId, PeerId]) -> Market:
    if not market.funds:
        return market
    arguments = given_arguments(market)
    rows = arguments["funds"].items()
    arguments["funds"] = {key and substitutes.get(key, key): row for key, row in rows}
    return Market(**arguments)
