"""Deterministic random numbers: a seed gives the same draws on every machine and version.

All draws use integer arithmetic and `random.Random.getrandbits`, the only generator call whose
results do not change between Python versions. Use this module for simulation and for sampling
peers, never for secrets.
"""

from collections.abc import Callable, MutableSequence, Sequence
from hashlib import sha512
from random import Random
from typing import Any, Final

from gossipbook.errors import UsageError


class SeededRandom:
    """A deterministic random number generator, seeded with an int or bytes."""

    __slots__ = ("_material", "bits")

    bits: Callable[[int], int]
    """`bits(n)` is an integer of n random bits: 0 to 2^n - 1."""

    def __init__(self, seed: int | bytes) -> None:
        if type(seed) is int:
            material = b"int %d" % seed
        elif type(seed) is bytes:
            material = b"bytes " + seed
        else:
            raise UsageError(f"a seed is an int or bytes, not {type(seed).__name__}")
        self._material: Final = sha512(material).digest()
        self.bits = Random(int.from_bytes(self._material, "big")).getrandbits

    def below(self, limit: int) -> int:
        """Return a uniformly distributed integer from 0 to limit - 1."""
        if limit < 1:
            raise UsageError(f"below({limit}) has nothing to choose from; give 1 or more")
        width = (limit - 1).bit_length()
        bits = self.bits
        while (value := bits(width)) >= limit:  # fewer than two draws on average
            pass
        return value

    def random(self) -> float:
        """Return a uniformly distributed number from 0 up to, but excluding, 1."""
        return self.bits(53) / (1 << 53)  # exact, since a float has 53 bits

    def between(self, low: int, high: int) -> int:
        """Return a number from low to high, both included."""
        if low > high:
            raise UsageError(f"between({low}, {high}) is empty; give the lower bound first")
        return low + self.below(high - low + 1)

    def chance(self, parts_per_65536: int) -> bool:
        """Return True with probability `parts_per_65536` / 65536. Always consumes one draw."""
        return self.bits(16) < parts_per_65536

    def choice[T](self, items: Sequence[T]) -> T:
        """Return a uniformly chosen item."""
        if not items:
            raise UsageError("choice() got an empty sequence; give at least one item")
        return items[self.below(len(items))]

    def sample[T](self, items: Sequence[T], count: int) -> list[T]:
        """Return `count` items without replacement, in random order; all if there are fewer.

        Takes time proportional to `count`.
        """
        size = len(items)
        moved: dict[int, int] = {}  # a sparse shuffle: only the positions that have moved
        chosen: list[T] = []
        for last in range(size - 1, size - 1 - min(count, size), -1):
            position = self.below(last + 1)
            chosen.append(items[moved.get(position, position)])
            moved[position] = moved.get(last, last)
        return chosen

    def shuffle(self, items: MutableSequence[Any]) -> None:
        """Shuffle the items in place (Fisher-Yates)."""
        for last in range(len(items) - 1, 0, -1):
            position = self.below(last + 1)
            items[last], items[position] = items[position], items[last]

    def child(self, label: str) -> SeededRandom:
        """Derive an independent generator from this seed and the label, regardless of prior draws.

        One component of a simulation can then draw more numbers without affecting the others.
        """
        return SeededRandom(self._material + label.encode())


def random_subset[T](items: Sequence[T], size: int, random: SeededRandom) -> list[T]:
    """Return a uniformly chosen subset of up to ``size`` items."""
    if len(items) <= size:
        return list(items)
    return random.sample(items, size)


def jittered(interval_us: int, random: SeededRandom) -> int:
    """Return a random interval between 3/4 and 5/4 of the given one, to desynchronize peers."""
    return interval_us * 3 // 4 + random.below(interval_us // 2 + 1)
