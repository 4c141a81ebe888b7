"""Corruptions of a matching engine's memory, grouped by how a checkpoint handles them.

Each needs an engine with at least two ask levels, and at least three orders in the best one.
"""

from collections.abc import Callable

from gossipbook.book.level import Level, RestingOrder
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_book import Half
from gossipbook.book.payload import BUY, SELL

Corruption = Callable[[MatchingEngine], object]


def _asks(engine: MatchingEngine) -> Half:
    return engine._book.halves[SELL]


def _best(engine: MatchingEngine) -> Level:
    return next(iter(_asks(engine)))


def _last(engine: MatchingEngine) -> RestingOrder:
    return [*_best(engine)][-1]


def _add(target: object, field: str, amount: int = 1) -> None:
    setattr(target, field, getattr(target, field) + amount)


def _empty_level(engine: MatchingEngine) -> None:
    level = _best(engine)
    level.head, level.tail, level.count, level.volume = None, None, 0, 0


def _repeat_key(engine: MatchingEngine) -> None:
    _last(engine).key = next(iter(_best(engine))).key


def _flip_leaf(engine: MatchingEngine) -> None:
    """Corrupt a level's hash in the Merkle tree, at a price that scrubbing never visits."""
    engine._trees._hasher._sides[SELL].set((1 << 40).to_bytes(8, "big"), bytes(32))
    engine._other_changes += 1


def _flip_branch(engine: MatchingEngine) -> None:
    """Corrupt the cached hash of a branch, leaving the levels below it intact."""
    engine._trees._hasher._sides[SELL]._root.hash = bytes(32)  # type: ignore[union-attr]
    engine._other_changes += 1


DETECTED: dict[str, Corruption] = {
    "count": lambda engine: _add(_best(engine), "count"),
    "volume": lambda engine: _add(_best(engine), "volume"),
    "price": lambda engine: _add(_best(engine), "price", -1),
    "rank": lambda engine: _add(_best(engine), "rank"),
    "side": lambda engine: setattr(_best(engine), "side", BUY),
    "tail": lambda engine: setattr(_best(engine), "tail", _best(engine).head),
    "previous": lambda engine: setattr(_last(engine), "previous", None),
    "level": lambda engine: setattr(_last(engine), "level", [*_asks(engine)][1]),
    "cycle": lambda engine: setattr(_last(engine), "next", _best(engine).head),
    "empty level": _empty_level,
    "lost rank": lambda engine: _asks(engine).ranks.pop(),
    "unsorted ranks": lambda engine: _asks(engine).ranks.reverse(),
}
"""Corruptions that make the book inconsistent. The next checkpoint detects them, and the engine is
rebuilt by replay.
"""

REPLACED: dict[str, Corruption] = {
    "states": lambda engine: engine._states.pop(_last(engine).key),
    "expiries": lambda engine: engine._expiries.clear(),
}
"""Corruptions of lookup tables, which are rebuilt at the next checkpoint."""

ENCODED: dict[str, Corruption] = {
    "remaining": lambda engine: _best(engine).resize(_last(engine), -1),
    "quantity": lambda engine: _add(_last(engine), "quantity"),
    "ticket": lambda engine: _add(_last(engine), "ticket"),
    "expiry": lambda engine: _add(_last(engine), "expires_ms", 1 << 50),
    "time": lambda engine: _add(_last(engine), "signed_ms"),
    "key": _repeat_key,
}
"""Corruptions of fields that a checkpoint encodes, so that its Merkle root differs from the one
that the witnesses certify.
"""

INHERITED: dict[str, Corruption] = {"leaf": _flip_leaf, "branch": _flip_branch}
"""Corruptions that survive a checkpoint without changing its contents. They affect only the
engine's next digest.
"""
