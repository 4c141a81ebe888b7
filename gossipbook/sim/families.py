"""The markets and references of generated orders in a network with families.

A family has endless markets, and orders that were spread over them would never meet. So generated
orders keep to a few: three items, or the slots next to a gate. A slot is chosen by its distance
from the present, since a schedule is drawn before the time of any step is known.

Only a network with a family draws references. So a seed plays the same in any other.
"""

from collections.abc import Collection
from datetime import datetime

from gossipbook.book.commands import MAX_REF_BYTES
from gossipbook.genesis import Genesis, Market, time_at

DEFAULT_EPOCH_MS = 1_767_225_600_000
"""2026-01-01 UTC: simulated clocks start here, or at the network's start if that is later."""

REFERENCES = (None, "job-1", None, "job-2", "=1+1 <b>\"ä\", 'b'\u202e", "x" * MAX_REF_BYTES)
"""A reference is a stranger's text. So one has what breaks careless output, and one is long."""

_ITEMS = "abc"  # one character fits any family


def has_families(genesis: Genesis) -> bool:
    return any(market.family for market in genesis.markets)


def virtual_start(genesis: Genesis) -> datetime:
    """Return the time at which a test cluster of this network starts."""
    return time_at(max(DEFAULT_EPOCH_MS, genesis.start_ms))


def items_of(family: Market, chosen: Collection[str] = ()) -> list[str]:
    """Return those of the chosen symbols that are in a family of items, or else three others."""
    own = sorted(symbol for symbol in chosen if family._suffix_of(symbol))
    return own or [family.symbol.removesuffix("*") + item for item in _ITEMS]


def open_slots(family: Market) -> list[int]:
    """Return the ``later`` of a few open slots, weighted by repetition: mostly the next to close,
    and also the last to have opened.
    """
    assert family.ahead is not None, f"{family.symbol} has no slots"
    return [min(later, family.ahead - 1) for later in (0, 0, 0, 0, 1, 1, 2, family.ahead)]


def drawn_slots(family: Market) -> list[int]:
    """Return ``open_slots``, and the closed slot on either side of them."""
    assert family.ahead is not None, f"{family.symbol} has no slots"
    return [*open_slots(family), -1, family.ahead]


def open_symbols(market: Market, time: datetime) -> list[str]:
    """Return a fixed market's symbol, or those of a few markets of a family that are open."""
    if market.every:
        return [market.slot(time, later) for later in open_slots(market)]
    return items_of(market) if market.family else [market.symbol]
