"""The matching engine of one market, without anything around it: no decoding, signatures or merge.

With ``tape``, it plays a tape of another project; ``_tape.py`` tells how to make one.
"""

from __future__ import annotations

import gc
from collections.abc import Callable, Sequence
from time import process_time
from typing import Any

from bench.worlds import Measures
from bench.worlds._logs import MARKET, order_flow
from bench.worlds._platform import require_fine_clock
from bench.worlds._tape import play
from gossipbook.book.matching import MatchingEngine

SETTINGS: dict[str, Any] = {
    "orders": 200_000,
    "late_by": 65_536,  # commands
    "tape": "",  # a file
}


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure the messages per second that the engine applies and undoes."""
    require_fine_clock(process_time)
    if settings["tape"]:
        return play(settings["tape"])
    flow = list(order_flow(settings["orders"], 1, seed))
    back = min(settings["late_by"], len(flow) // 4)
    gc.collect()
    gc.freeze()  # keep the bench's own objects out of the collector's work
    engine = MatchingEngine(MARKET)
    measures = {
        "messages_per_s": _rate(len(flow), lambda: _apply(engine, flow)),
        "events_per_s": _rate(len(flow), lambda: _events(engine)),
        "undone_per_s": _rate(back, lambda: engine.rewind(len(flow) - back)),
        "redone_per_s": _rate(back, lambda: _apply(engine, flow[-back:])),
    }
    engine.check()
    return measures


def _apply(engine: MatchingEngine, flow: Sequence[Any]) -> None:
    for key, instruction in flow:
        engine.apply(key, instruction)


def _events(engine: MatchingEngine) -> int:
    return sum(len(engine.events(position)) for position in range(engine.position))


def _rate(messages: int, call: Callable[[], object]) -> float:
    gc.collect()
    start_s = process_time()
    call()
    return messages / (process_time() - start_s)
