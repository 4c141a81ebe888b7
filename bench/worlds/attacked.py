"""A live peer under attack, over TLS and with a store on disk: its delays, processor and memory.

Three processes: the peer that is attacked, an honest friend with a link to it, and this one, which
attacks. The peer submits orders of its own at a steady rate, first in peace and then under attack.
``tests/hostile/strangers.py`` has the attacks.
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
from bench.worlds._requests import percentile, until_linked

SETTINGS: dict[str, Any] = {
    "attack": "write_entries",
    "sources": 0,  # addresses that connections come from, for attacks that take them
    "commands": 0,  # in each entry, for attacks that write some
    "orders_per_s": 50.0,
    "seconds": 10.0,  # in peace, and as long under attack
}
GENESIS = gb.Genesis("bench attacked", [gb.Market("BTC-USD", "0.01", "0.0001")])
GATHER_S = 0.5
"""The time from the start of an attack until it is measured."""


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Measure one attack."""
    if settings["sources"] > 1 or settings["attack"] == "tell_false_addresses":
        require_loopback_range()

    async def start() -> Measures:
        with TemporaryDirectory() as stores:
            async with open_processes(Path(stores), GENESIS) as processes:
                peer, friend = await processes.start("attacked"), await processes.start("friend")
                found = await _stand(peer, friend, settings, seed)
                assert "Traceback" not in (text := peer.complaints + friend.complaints), text
                return found

    return trio.run(start)


async def _stand(
    peer: PeerProcess, friend: PeerProcess, settings: dict[str, Any], seed: int
) -> Measures:
    from hostile import strangers  # not in an installed package

    address = (await peer.ask("open", listen="127.0.0.1:0", alone=True))["address"]
    await friend.ask("open", listen="127.0.0.1:0", bootstrap=[address], alone=True)
    await until_linked([peer, friend])
    rate, options = settings["orders_per_s"], {"sources", "commands"}
    submit = partial(peer.ask, "submit", orders_per_s=rate, seed=seed)
    count = max(1, round(settings["seconds"] * rate))
    await submit(count=20)  # the first ones take longer
    peace, at_peace = await submit(count=count), await peer.ask("status")
    attack = partial(
        getattr(strangers, settings["attack"]),
        **{name: settings[name] for name in options if settings[name]},
    )
    target = strangers.Target(address, GENESIS, gb.Keypair.from_seed(b"\x77" * 32))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(attack, target)
        await trio.sleep(GATHER_S)
        began_s, began = monotonic(), await peer.ask("status")
        attacked, status = await submit(count=count), await peer.ask("status")
        took_s = monotonic() - began_s
        nursery.cancel_scope.cancel()
    await friend.ask("hold", frontier=status["frontier"])
    lost = [one for one in status["changes"] if one[1:3] == ["down", friend.peer_id.hex()]]
    assert not lost and not peace["failures"] + attacked["failures"], (lost, peace, attacked)
    measures: Measures = {
        "core_share": (status["processor_s"] - began["processor_s"]) / took_s,
        "peace_memory_bytes": at_peace["peak_memory_bytes"],
        "attacked_memory_bytes": status["peak_memory_bytes"],
        "entries_admitted": status["entries"] - status["frontier"][peer.peer_id.hex()],
    }
    for name, found in (("peace", peace), ("attacked", attacked)):
        delays_ms = [1_000 * (returned - due) for _, _, due, returned in found["submits"]]
        measures |= {f"{name}_p{part}_ms": percentile(delays_ms, part) for part in (50, 99)}
    return measures
