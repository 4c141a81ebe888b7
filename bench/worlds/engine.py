"""Throughput of one market's matching engine in isolation: no decoding, signatures or merging.

With ``tape``, it replays another project's workload; ``_tape.py`` explains how to generate one.
"""

import gc
from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from time import process_time
from typing import Any

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._logs import MARKET, order_flow
from bench.worlds._tape import play
from gossipbook.book.matching import MatchingEngine
from gossipbook.experiments.worlds._platform import require_fine_clock

TURN_COMMANDS = 2_000

SETTINGS: dict[str, Any] = {
    "orders": 200_000,
    "late_by": 65_536,  # commands
    "tape": "",  # path of a tape file
}


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure the messages per second that the engine applies and undoes."""
    require_fine_clock(process_time)
    if settings["tape"]:
        return play(settings["tape"])
    flow = list(order_flow(settings["orders"], 1, seed))
    back = min(settings["late_by"], len(flow) // 4)
    gc.collect()
    gc.freeze()  # exclude the benchmark's own objects from garbage collection
    engine = MatchingEngine(MARKET)
    measures = {
        "messages_per_s": _rate(len(flow), lambda: _apply(engine, flow)),
        "events_per_s": _rate(len(flow), lambda: _events(engine)),
        "undone_per_s": _rate(back, lambda: engine.rewind(len(flow) - back)),
        "redone_per_s": _rate(back, lambda: _apply(engine, flow[-back:])),
    }
    engine.check()
    return measures | _cost_of_terms(flow)


def _cost_of_terms(flow: Sequence[Any]) -> Measures:
    """Return the CPU cost of market terms, as two ratios to matching in a market without terms. The
    first ratio is for a market with funds, and the second for one with funds and a closing time.

    The three markets match the same commands in interleaved turns, and produce the same trades.
    """
    funded = replace(MARKET, funds={None: gb.Funds(quantity=10**9, cash=10**12)})
    closing = replace(funded, closes=datetime(2100, 1, 1, tzinfo=UTC))
    engines = [MatchingEngine(market) for market in (MARKET, funded, closing)]
    spent_s = [0.0] * len(engines)
    for start in range(0, len(flow), TURN_COMMANDS):
        commands = flow[start : start + TURN_COMMANDS]
        for number, engine in enumerate(engines):
            start_s = process_time()
            _apply(engine, commands)
            spent_s[number] += process_time() - start_s
    assert all(engine.totals == engines[0].totals for engine in engines), (
        "the trades differ: the funds are too small for the order flow"
    )
    return {"funds_times": spent_s[1] / spent_s[0], "terms_times": spent_s[2] / spent_s[0]}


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
