"""The CPU time of ``import gossipbook`` and of a program's first peer, beyond importing trio.

Each try is a new interpreter with cached bytecode. The time up to the first order shows whether a
faster import has only postponed its work.
"""

import json
import subprocess
import sys
import tempfile
from pathlib import Path
from time import process_time
from typing import Any

from bench.worlds import Measures
from gossipbook.experiments.worlds._platform import require_fine_clock

SETTINGS: dict[str, Any] = {
    "networked": False,  # whether the peer has a store on disk and listens with TLS on loopback
    "tries": 9,
}

ROOT = Path(__file__).resolve().parents[2]
PROGRAM = """
import sys
from time import process_time

times_s = [process_time()]
import trio

times_s.append(process_time())
import gossipbook as gb

times_s.append(process_time())


async def main(store=None):
    options = {"store": store, "transport": gb.TlsTransport("127.0.0.1:0")} if store else {}
    genesis = gb.Genesis("bench import", [gb.Market("TEA")])
    async with gb.open_peer(genesis, gb.Keypair.generate(), alone=True, **options) as peer:
        await peer.submit(gb.LimitOrder("TEA", "buy", price=100, quantity=1))
        times_s.append(process_time())


trio.run(main, *sys.argv[1:])
print(times_s)
"""
"""A program that prints its CPU time before and after each import, and after its first order."""


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Time the imports and the first order in new interpreters."""
    require_fine_clock(process_time)
    _try(settings["networked"])  # writes the bytecode
    tries = [_try(settings["networked"]) for _ in range(settings["tries"])]
    return {name: [measures[name] for measures in tries] for name in tries[0]}


def _try(networked: bool) -> Measures:
    with tempfile.TemporaryDirectory() as folder:
        command = [sys.executable, "-c", PROGRAM, *[f"{folder}/peer.db"] * networked]
        output = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout
    began_s, trio_s, imported_s, submitted_s = json.loads(output)
    return {
        "import_ms": 1_000 * (imported_s - trio_s),
        "import_times": (imported_s - trio_s) / (trio_s - began_s),
        "first_order_ms": 1_000 * (submitted_s - trio_s),
        "first_order_times": (submitted_s - trio_s) / (trio_s - began_s),
    }
