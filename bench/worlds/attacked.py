"""Submit latency, CPU and memory of a peer under attack, over TLS and with a store on disk.

There are three processes: the target, an honest peer linked to it, and this one, which attacks. The
target submits orders at a steady rate, first undisturbed and then under attack. The attacks are in
``tests/hostile/attackers.py``.
"""

from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from time import monotonic
from typing import Any

import trio

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._peer_processes import PeerProcess, open_processes
from bench.worlds._platform import require_loopback_range
from bench.worlds._requests import percentile, wait_until_linked

SETTINGS: dict[str, Any] = {
    "attack": "write_entries",
    "sources": 0,  # number of source addresses, for attacks that support several
    "commands": 0,  # per entry, for attacks that write entries
    "orders_per_s": 50.0,
    "seconds": 10.0,  # of each phase: baseline and attack
}
GENESIS = gb.Genesis("bench attacked", [gb.Market("BTC-USD", "0.01", "0.0001")])
RAMP_UP_S = 0.5
"""The time from the start of an attack to the start of the measurement."""


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure one attack."""
    if settings["sources"] > 1 or settings["attack"] == "tell_false_addresses":
        require_loopback_range()

    async def start() -> Measures:
        with TemporaryDirectory() as stores:
            async with open_processes(Path(stores), GENESIS) as processes:
                peer, honest = await processes.start("attacked"), await processes.start("friend")
                results = await _measure_attack(peer, honest, settings, seed)
                assert "Traceback" not in (text := peer.stderr_text + honest.stderr_text), text
                return results

    return trio.run(start)


async def _measure_attack(
    peer: PeerProcess, honest: PeerProcess, settings: dict[str, Any], seed: int
) -> Measures:
    from hostile import attackers  # importable only in a checkout or a run's archive

    address = (await peer.ask("open", listen="127.0.0.1:0", alone=True))["address"]
    await honest.ask("open", listen="127.0.0.1:0", bootstrap=[address], alone=True)
    await wait_until_linked([peer, honest])
    rate, options = settings["orders_per_s"], {"sources", "commands"}
    submit = partial(peer.ask, "submit", orders_per_s=rate, seed=seed)
    count = max(1, round(settings["seconds"] * rate))
    await submit(count=20)  # warm up
    baseline, baseline_status = await submit(count=count), await peer.ask("status")
    attack = partial(
        getattr(attackers, settings["attack"]),
        **{name: settings[name] for name in options if settings[name]},
    )
    target = attackers.Target(address, GENESIS, gb.Keypair.from_seed(b"\x77" * 32))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(attack, target)
        await trio.sleep(RAMP_UP_S)
        began_s, began = monotonic(), await peer.ask("status")
        attacked, status = await submit(count=count), await peer.ask("status")
        took_s = monotonic() - began_s
        nursery.cancel_scope.cancel()
    await honest.ask("wait_for_entries", frontier=status["frontier"])
    lost = [change for change in status["changes"] if change[1:3] == ["down", honest.peer_id.hex()]]
    assert not lost and not baseline["failures"] + attacked["failures"], (lost, baseline, attacked)
    measures: Measures = {
        "core_share": (status["processor_s"] - began["processor_s"]) / took_s,
        "peace_memory_bytes": baseline_status["peak_memory_bytes"],
        "attacked_memory_bytes": status["peak_memory_bytes"],
        "entries_admitted": status["entries"] - status["frontier"][peer.peer_id.hex()],
    }
    for name, results in (("peace", baseline), ("attacked", attacked)):
        delays_ms = [1_000 * (returned - due) for _, _, due, returned in results["submits"]]
        measures |= {
            f"{name}_p{percent}_ms": percentile(delays_ms, percent) for percent in (50, 99)
        }
    return measures
