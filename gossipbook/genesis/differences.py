"""Explains to a person why two geneses are different networks, whose ids alone say nothing."""

from collections.abc import Iterator
from itertools import islice
from typing import Final

from gossipbook.genesis.market import REQUIRED_TERMS, TERMS, Market
from gossipbook.genesis.member_names import composed
from gossipbook.genesis.network import Genesis, describe_keys
from gossipbook.genesis.notation import counted, digits
from gossipbook.genesis.timestamps import time_at
from gossipbook.util.times import format_duration

MAX_LISTED: Final = 4
"""The most differences or markets in one message. A network can have a thousand markets."""

_NETWORK_TERMS: Final = ("quorum", "checkpoint_every", "rules")


def differences(held: Genesis, given: Genesis) -> str:
    """Return what ``held`` has instead of ``given``, as in "TEA has tick_size 1, not 0.01"."""
    listed = _listed(_network_differences(held.origin, given.origin), "; ")
    remedy = _remedy(held, given)
    return listed if remedy is None else f"{listed}. {remedy}"


def spelling(genesis: Genesis) -> str:
    """Return the parts of a genesis that people type, for a peer whose own may be different."""
    origin = genesis.origin
    markets = map(_spelling_of, origin.markets)
    keys = describe_keys(origin.members, origin.witnesses)
    start = f", from {_start(origin)}" if origin.start else ""
    return f"{origin.name!r} of {_listed(markets, ', ')}, {keys}{start}"


def describe_kind(market: Market) -> str:
    """Return what a listed symbol stands for, as in "a family of slots every 15m, 96 ahead"."""
    if not market.every:
        return "a family" if market.family else "one market"
    offset = f", offset {format_duration(market.offset)}" if market.offset else ""
    return f"a family of slots every {format_duration(market.every)}, {market.ahead} ahead{offset}"


def _spelling_of(market: Market) -> str:
    kind = f"{describe_kind(market)}; " if market.family else ""
    return f"{market.symbol} ({kind}tick {digits(market.tick_size)}, lot {digits(market.lot_size)})"


def _remedy(held: Genesis, given: Genesis) -> str | None:
    """Return how to give ``held``, if the words that made it before 0.16 no longer do."""
    if held._idle_terms():
        return (
            f"Only a network file can give {held._idle_terms()[0]} without witnesses: start "
            "`gossipbook peer --key KEY --store STORE`, and type `network FILE`"
        )
    if given.witnesses or held.witnesses != given.members:
        return None
    keys = "members.values()" if given.names else "members"
    return (
        f"Members are witnesses only if you name them: add `witnesses={keys}` to the Genesis, or "
        "list them all under `witnesses` in the TOML file"
    )


def _network_differences(held: Genesis, given: Genesis) -> Iterator[str]:
    if composed(held.name) != composed(given.name):
        yield f"its name is {held.name!r}, not {given.name!r}"
    elif held.name != given.name:  # they look the same
        yield f"its name is {held.name!a}, not {given.name!a}"
    if [market.symbol for market in held.markets] != [market.symbol for market in given.markets]:
        yield _other_markets(held, given)
    for market in held.markets:
        if given.lists(market.symbol):
            yield from _market_differences(market, given.market(market.symbol))
    if held.members != given.members:
        yield _other_keys(held.members, given.members, "member", "members")
    if held.witnesses != given.witnesses:
        yield _other_keys(held.witnesses, given.witnesses, "witness", "witnesses")
    if held.start != given.start:
        yield f"its start is {_start(held)}, not {_start(given)}"
    for term in _NETWORK_TERMS:
        if getattr(held, term) != getattr(given, term):
            yield f"its {term} is {getattr(held, term)}, not {getattr(given, term)}"
    if held.continues != given.continues:
        yield "the two do not continue the same network"


def _other_markets(held: Genesis, given: Genesis) -> str:
    extra = [market.symbol for market in held.markets if not given.lists(market.symbol)]
    missing = [market.symbol for market in given.markets if not held.lists(market.symbol)]
    has, lacks = _listed(iter(extra), ", "), _listed(iter(missing), ", ")
    if extra and missing:
        return f"it lists {has}, not {lacks}"
    if extra:
        return f"it also lists {has}"
    return f"it does not list {lacks}" if missing else "its markets are in another order"


def _market_differences(held: Market, given: Market) -> Iterator[str]:
    if held._family != given._family:
        yield f"{held.symbol} is {describe_kind(held)}, not {describe_kind(given)}"
    for term in (*REQUIRED_TERMS, *TERMS):
        ours, theirs = getattr(held, term), getattr(given, term)
        if ours == theirs:
            continue
        if term == "funds":
            yield f"{held.symbol} has other funds"
        elif term.endswith("_size"):
            yield f"{held.symbol} has {term} {digits(ours)}, not {digits(theirs)}"
        else:
            yield f"{held.symbol} has {term} {ours}, not {theirs}"


def _other_keys(
    held: tuple[bytes, ...] | None, given: tuple[bytes, ...] | None, singular: str, plural: str
) -> str:
    if held is None:
        return "it is open to any key"
    if given is None:
        return f"it admits only its {counted(len(held), singular, plural)}"
    if len(held) == len(given):
        return f"its {plural} have other keys"
    return f"it has {counted(len(held), singular, plural)}, not {len(given):,}"


def _start(genesis: Genesis) -> str:
    return time_at(genesis.start).isoformat() if genesis.start else "unset"


def _listed(items: Iterator[str], separator: str) -> str:
    text = separator.join(islice(items, MAX_LISTED))
    rest = sum(1 for _ in items)
    return f"{text}{separator}and {rest:,} more" if rest else text
