"""The loads of ``live`` and their measures, which are the same for every system."""

from __future__ import annotations

from collections.abc import Sequence
from time import monotonic
from typing import Any, NamedTuple

from bench.worlds import Measures
from bench.worlds._requests import Answer, percentile

START_DELAY_S = 0.1
"""The delay of the common start, in which every process learns its time."""
KEPT_LATENCIES = 1_000


class Flood(NamedTuple):
    """A closed loop at each node. Times are those of ``time.monotonic``."""

    batch: int
    in_flight: int
    start_s: float
    end_s: float
    """No request begins after this."""

    @classmethod
    def of(cls, settings: dict[str, Any]) -> Flood:
        """Return the flood of these settings that begins now."""
        start_s = monotonic() + START_DELAY_S
        end_s = start_s + settings["flood.seconds"]
        return cls(settings["batch"], settings["in_flight"], start_s, end_s)


def flood_measures(load: Flood, answers: Sequence[Answer]) -> Measures:
    """Return the measures of a flood. Each node answers with the latency of each request, the time
    at which its last one ended, and the processor time that it used."""
    latencies_ms = sorted(1_000 * delay_s for one in answers for delay_s in one["latencies_s"])
    orders = load.batch * len(latencies_ms)
    processor_s = sum(one["processor_s"] for one in answers)
    return {
        "orders": orders,
        "orders_per_s": orders / (max(one["done_s"] for one in answers) - load.start_s),
        "request_ms": latencies_ms[:: len(latencies_ms) // KEPT_LATENCIES + 1],
        "request_p99_ms": percentile(latencies_ms, 99),
        "cpu_us_per_order": 1e6 * processor_s / (orders * len(answers)),
    }


def steady_measures(visible_s: Sequence[float], final_s: Sequence[float]) -> Measures:
    """Return the measures of orders that fell due one by one."""
    return {
        "visible_ms": [1_000 * delay_s for delay_s in visible_s],
        "visible_p99_ms": 1_000 * percentile(visible_s, 99),
        "final_s": list(final_s),
        "final_p99_s": percentile(final_s, 99) if final_s else None,
    }
