"""CPU time per order for each stage of a replica's pipeline.

Orders pass through all stages in chunks of 1,024. A chunk has one run of consecutive entries per
author. The chunks arrive in merge order, so nothing is rolled back. Signing, storage, links and
gossip are excluded.
"""

from __future__ import annotations

import gc
from collections.abc import Callable, Iterator
from functools import partial
from time import process_time
from typing import Any

from bench.worlds import Measures
from bench.worlds._logs import GENESIS, sample_log
from bench.worlds._platform import require_fine_clock
from gossipbook.identity import PeerId
from gossipbook.log.clock import hlc_milliseconds
from gossipbook.log.entry import Entry, decode_run, encode_run
from gossipbook.log.verification import Verifier
from gossipbook.replica.replica import Replica

SETTINGS: dict[str, Any] = {"orders": 65_536, "batch": 16}
CHUNK_ORDERS = 1_024


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure the CPU time of each pipeline stage, in microseconds per order."""
    require_fine_clock(process_time)
    chunks = list(_chunks(settings["orders"], settings["batch"], seed))
    decode_run.cache_clear()
    gc.collect()
    gc.freeze()  # exclude the benchmark's own objects from garbage collection
    replica, verifier = Replica(GENESIS), Verifier()
    spent_s: dict[str, float] = {}

    def timed(stage: str, call: Callable[[], Any]) -> Any:
        began_s = process_time()
        result = call()
        spent_s[stage] = spent_s.get(stage, 0.0) + process_time() - began_s
        return result

    engine = replica.market(GENESIS.markets[0].symbol).engine
    for runs, local_ms in chunks:
        decoded = timed("decode", lambda: [decode_run(data, GENESIS.network_id) for data in runs])  # noqa: B023
        checked = timed("verify", lambda: [verifier.check(run) for run in decoded])  # noqa: B023
        entries = [entry for run in checked for entry in run if entry is not None]
        assert len(entries) == sum(map(len, decoded))
        applied = engine.position
        timed("add", lambda: replica.add(entries, local_ms=local_ms))  # noqa: B023
        # Without ``at_once``, a rollback in the last chunk would be postponed and never measured.
        timed(
            "settle",
            partial(
                replica.apply_pending, now_us=1_000 * local_ms, local_ms=local_ms, at_once=True
            ),
        )
        positions = range(applied, engine.position)
        timed("events", lambda: sum(len(engine.events(at)) for at in positions))  # noqa: B023
        timed("roots", lambda: (replica.book_root(), replica.frontier.root()))
    orders = engine.position
    assert orders + CHUNK_ORDERS > settings["orders"], "not every order is in the book"
    measures = {f"{stage}_us": 1e6 * taken_s / orders for stage, taken_s in spent_s.items()}
    signature_us = measures["verify_us"] * settings["batch"]
    return {
        **measures,
        "signature_us": signature_us,
        "signatures": sum(measures.values()) / signature_us,
        "run_bytes": sum(len(data) for runs, _ in chunks for data in runs) / orders,
    }


def _chunks(orders: int, batch: int, seed: int) -> Iterator[tuple[list[bytes], int]]:
    """Yield chunks of orders as encoded runs of entries, with their Unix time in milliseconds."""
    entries, size = list(sample_log(orders, batch, seed)), CHUNK_ORDERS // batch
    for first in range(0, len(entries), size):
        group = entries[first : first + size]
        by_author: dict[PeerId, list[Entry]] = {}
        for entry in group:
            by_author.setdefault(entry.author, []).append(entry)
        yield [encode_run(run) for run in by_author.values()], hlc_milliseconds(group[-1].hlc) + 1
