"""The workloads and measures of the ``live`` harness, shared by all compared systems."""

from collections.abc import Sequence
from time import monotonic
from typing import Any, NamedTuple

import gossipbook as gb
from bench.worlds import Measures, percentile
from bench.worlds._requests import Answer

MARKET = gb.Market("BTC-USD", "0.01", "0.0001")
START_DELAY_S = 0.1
"""The delay before all processes start their load together. It gives every process time to receive
the start time.
"""
PREPARED_ORDERS = 16_384
"""The number of orders that are generated before the closed-loop load starts. The load cycles
through these orders, so generating them is not part of the measurement.
"""
KEPT_LATENCIES = 1_000


class Flood(NamedTuple):
    """A closed-loop load: each node starts a new request as soon as one completes. Times come from
    ``time.monotonic``.
    """

    batch: int
    in_flight: int
    start_s: float
    end_s: float
    """No request starts after this time."""

    @classmethod
    def of(cls, settings: dict[str, Any]) -> Flood:
        """Return the load for these settings, starting after ``START_DELAY_S``."""
        start_s = monotonic() + START_DELAY_S
        end_s = start_s + settings["flood.seconds"]
        return cls(settings["batch"], settings["in_flight"], start_s, end_s)


class Steady(NamedTuple):
    """An open-loop load: the nodes take turns writing at a fixed rate. Each node writes ``share``
    records.
    """

    nodes: int
    share: int
    per_s: float
    start_s: float

    @classmethod
    def of(cls, settings: dict[str, Any]) -> Steady:
        """Return the load for these settings, starting after ``START_DELAY_S``."""
        nodes, per_s = settings["peers"], settings["steady.orders_per_s"]
        share = round(settings["steady.seconds"] * per_s / nodes)
        return cls(nodes, share, per_s, monotonic() + START_DELAY_S)

    def due_s(self, node: int, number: int) -> float:
        """Return the time at which ``node`` is scheduled to write its ``number``-th record."""
        return self.start_s + (number * self.nodes + node) / self.per_s


def flood_measures(load: Flood, answers: Sequence[Answer]) -> Measures:
    """Return the throughput, latency and CPU measures of a closed-loop load.

    ``answers`` has one item per node: the request latencies, the end time of the last request, and
    the CPU time.
    """
    latencies_ms = sorted(
        1_000 * delay_s for answer in answers for delay_s in answer["latencies_s"]
    )
    orders = load.batch * len(latencies_ms)
    cpu_s = sum(answer["cpu_s"] for answer in answers)
    return {
        "orders": orders,
        "orders_per_s": orders / (max(answer["done_s"] for answer in answers) - load.start_s),
        "request_ms": latencies_ms[:: len(latencies_ms) // KEPT_LATENCIES + 1],
        "request_p99_ms": percentile(latencies_ms, 99),
        "cpu_us_per_order": 1e6 * cpu_s / (orders * len(answers)),
    }


def steady_measures(visible_s: Sequence[float], answers: Sequence[Answer]) -> Measures:
    """Return the latency and CPU measures of an open-loop load.

    ``answers`` has one item per node: the times to finality of its orders, and its CPU time.
    """
    final_s = [delay_s for answer in answers for delay_s in answer["final_s"]]
    cpu_s = sum(answer["cpu_s"] for answer in answers)
    return {
        "visible_ms": [1_000 * delay_s for delay_s in visible_s],
        "visible_p99_ms": 1_000 * percentile(visible_s, 99) if visible_s else None,
        "final_s": final_s,
        "final_p99_s": percentile(final_s, 99) if final_s else None,
        "steady_cpu_us": 1e6 * cpu_s / (len(final_s) * len(answers)) if final_s else None,
    }
