"""Ranks: the integers by which one side of a book sorts its price levels, the best one last.

In a fixed market, a rank is the price, negated for asks. A family has one book for all its markets,
so that a market without orders has no state, and rollbacks, digests and checkpoints need no further
rule. Each of its markets has a range of ranks around a *base*::

    ... | base of nail - 7 | base of nail - 5 | base of sword - 900 | ...        the asks of ITEM/*
        '------- ITEM/nail, at 7 and 5 -------'

A base is the suffix, a salt, and room for any price. Python hashes an integer modulo a known prime,
so without the salt a liar could choose symbols and prices whose ranks all collide in a dict. The
salt differs between processes. It changes no order, and never reaches a root or a snapshot.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import Final, final

from gossipbook.genesis import MAX_SYMBOL_LENGTH

_PRICE_BITS: Final = 66
_SALT_BITS: Final = 64
_NAME_SHIFT: Final = _PRICE_BITS + _SALT_BITS

SPAN: Final = 1 << _PRICE_BITS
"""The width of a market's range. Each base is a multiple of it."""

_REACH: Final = SPAN // 2


def base_of(suffix: bytes) -> int:
    """Return the rank in the middle of a market's range; 0 without a suffix."""
    name, salt = int.from_bytes(suffix.ljust(MAX_SYMBOL_LENGTH, b"\0")), hash(suffix)
    return (name << _SALT_BITS | salt % (1 << _SALT_BITS)) << _PRICE_BITS


def suffix_at(rank: int) -> bytes:
    return _suffix_named(rank + _REACH >> _NAME_SHIFT)


def suffixes_at(ranks: Iterable[int]) -> list[bytes]:
    """Return each market that has some of these ranks, sorted."""
    names = sorted([rank + _REACH >> _NAME_SHIFT for rank in ranks])  # unsalted, so no set
    return [_suffix_named(name) for name, _ in groupby(names)]


def _suffix_named(name: int) -> bytes:
    return name.to_bytes(MAX_SYMBOL_LENGTH).rstrip(b"\0")


def price_at(rank: int) -> int:
    return abs((rank + _REACH) % SPAN - _REACH)


def slice_around(base: int, ranks: list[int]) -> slice[int, int, None]:
    """Return where sorted ranks have those of one market."""
    start = bisect_left(ranks, base - _REACH)
    return slice(start, bisect_left(ranks, base + _REACH, start))


@final
class RankWindow:
    """One market's part of a family's sorted ranks, with what matching needs of a list.

    It counts the ranks on either side of it, so it stays valid while only this market changes, even
    if self-trade prevention removes a level from the whole list.
    """

    __slots__ = ("_above", "_below", "_ranks")

    def __init__(self, ranks: list[int], base: int) -> None:
        window = slice_around(base, ranks)
        self._ranks, self._below, self._above = ranks, window.start, len(ranks) - window.stop

    def __len__(self) -> int:
        return len(self._ranks) - self._below - self._above

    def __getitem__(self, negative_index: int) -> int:
        return self._ranks[negative_index - self._above]

    def __reversed__(self) -> Iterator[int]:
        places = range(self._below, len(self._ranks) - self._above)
        return map(self._ranks.__getitem__, reversed(places))

    def pop(self) -> int:
        return self._ranks.pop(-1 - self._above)
