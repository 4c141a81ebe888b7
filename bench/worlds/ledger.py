"""Start time, memory and read times of a peer with a long ledger, and with one a tenth as long.

Both stores come from the same order flow, and end halfway between two checkpoints. They are
measured alternately, ``tries`` times each:

- a new process opens a copy of the store, and reads its book;
- a new peer with an empty store links to that process over TLS, and catches up.

In the first try, both peers run until they have verified or fetched every block, and the idle peer
then reads pages. Memory, page and backfill measures come from that try; other times are the minimum
over all tries.
"""

from __future__ import annotations

import shutil
import tempfile
from math import inf
from pathlib import Path
from time import monotonic
from typing import Any

import trio

import gossipbook as gb
from bench.worlds import Measures, _venue
from bench.worlds._peer_processes import PeerProcess, open_processes
from bench.worlds._platform import peak_memory_bytes
from bench.worlds._requests import POLL_S, Answer

SETTINGS = _venue.SETTINGS | {"trades": 1_000_000, "batch": 256, "sweep_size": 8, "tries": 7}
PAGE = 100
PAGE_TRIES = 25
PAGES = "first_page_ms", "middle_page_ms", "last_page_ms"
RATIOS = {
    "start_times": ("start_s",),
    "memory_times": ("started_mb", "newcomer_mb"),
    "page_times": PAGES,
    "joined_times": ("joined_s",),
}


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure a long ledger and one a tenth as long. Return the long ledger's measures, and their
    ratios to the short ledger's.
    """
    with tempfile.TemporaryDirectory(dir=settings["directory"] or None) as name:
        stores = {}
        for divisor in (10, 1):
            folder = Path(tempfile.mkdtemp(dir=name))
            wanted = settings | {"trades": settings["trades"] // divisor}
            stores[folder] = _venue.fill_store(folder, wanted, seed)
        short, long = trio.run(_measure, stores, settings)
    ratios = {name: max(long[key] / short[key] for key in keys) for name, keys in RATIOS.items()}
    return long | ratios


async def _measure(stores: dict[Path, int], settings: dict[str, Any]) -> list[Measures]:
    """Measure each store several times, and return the minimum of each measure. ``stores`` maps
    each store's folder to its number of trades.
    """
    genesis = _venue.genesis_of(settings)
    tries: dict[Path, list[Measures]] = {folder: [] for folder in stores}
    for number in range(settings["tries"]):
        for folder, trades in stores.items():
            tries[folder].append(await _try(folder, genesis, trades, is_first=number == 0))
    return [
        {
            name: min(attempt[name] for attempt in attempts if name in attempt)
            for name in attempts[0]
        }
        for attempts in tries.values()
    ]


async def _try(folder: Path, genesis: gb.Genesis, trades: int, *, is_first: bool) -> Measures:
    with tempfile.TemporaryDirectory(dir=folder.parent) as name:
        copy = Path(shutil.copytree(folder, name, dirs_exist_ok=True))
        async with open_processes(copy, genesis) as processes:
            witness = await processes.start(_venue.WITNESS)
            newcomer = await processes.start("newcomer")
            opened = await witness.ask("open", listen="127.0.0.1:0", alone=True)
            measures = {
                "start_s": (await witness.ask("wait_for_entries"))["settled_s"] - opened["began_s"]
            }
            began_s = (await newcomer.ask("open", bootstrap=[opened["address"]]))["began_s"]
            caught_up_s = (await _call(newcomer, "catch_up"))["at_s"]
            measures["joined_s"] = caught_up_s - began_s
            if is_first:
                fetched = await _call(newcomer, "complete_ledger")
                verified = await _call(witness, "complete_ledger")
                measures["started_mb"] = verified["peak_memory_bytes"] / 1e6
                measures["newcomer_mb"] = fetched["peak_memory_bytes"] / 1e6
                measures["backfill_per_s"] = trades / (fetched["at_s"] - caught_up_s)
                measures["trade_bytes"] = _venue.ledger_bytes(folder) / trades
                measures |= await _call(witness, "read_pages")
            return measures


async def _call(process: PeerProcess, function: str, **arguments: Any) -> Answer:
    return await process.ask("call", function=f"ledger:{function}", limit_s=600, **arguments)


# ==================================================================== in a peer's process


async def read_pages(peer: gb.Peer) -> Answer:
    """Time page reads from the ledger file, taking the minimum of several reads.

    A page's position determines how many blocks the read visits. So the time for the middle page is
    a mean over nine positions.
    """
    symbol = peer.genesis.markets[0].symbol
    count = peer.replica.checkpoints[-1].totals[0].trades
    last = count - PAGE
    middle = [last * tenth // 10 for tenth in range(1, 10)]
    answer = dict.fromkeys(PAGES, inf)
    for _ in range(PAGE_TRIES):
        for name, starts in zip(PAGES, ([0], middle, [last]), strict=True):
            began_s = monotonic()
            for start in starts:
                page = await peer.ledger(symbol, start, limit=PAGE)
                assert len(page) == PAGE and page.next == start + PAGE
            answer[name] = min(answer[name], 1_000 * (monotonic() - began_s) / len(starts))
    return answer


async def catch_up(peer: gb.Peer) -> Answer:
    """Wait until the peer has caught up, and return the monotonic clock's time at that moment."""
    await peer.wait_until_caught_up()
    return {"at_s": monotonic()}


async def complete_ledger(peer: gb.Peer) -> Answer:
    """Wait until backfill has verified or fetched every block; return the time and peak memory."""
    backfill = peer.running.backfill
    while backfill.is_running:
        await trio.sleep(10 * POLL_S)
    assert backfill.missing_count == 0 and not peer.damage
    return {"at_s": monotonic(), "peak_memory_bytes": peak_memory_bytes()}
