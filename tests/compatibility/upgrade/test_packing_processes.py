"""Processes that pack their history are killed and restarted, beside a process of 0.14."""

from pathlib import Path

import pytest
import trio
from campaigns.e2e.club import Club, open_club, read_trades
from campaigns.e2e.incidents import HELD
from campaigns.e2e.machines import Machine, source_of
from compatibility.upgrade.mixed_network import RELEASE_0_14
from support.tiny_windows import tiny_windows_with_children
from support.trio_peers import until
from support.virtual_time import real_time

import gossipbook as gb

pytestmark = pytest.mark.long

LATE_ORDERS = 12
"""More than a live engine with tiny windows applies in place."""
COMPARISONS_S = 3
"""Long enough for the links to compare their books at a cut after the last restart."""


@real_time
async def test_killed_processes_that_pack_agree_with_one_of_0_14(tmp_path: Path) -> None:
    """Late orders come from 0.14, and from a store whose process was killed while it was cut off.
    ``Club.finish`` compares the roots and the trades, and looks for a ``Divergence`` in the logs.
    """
    previous = source_of(RELEASE_0_14, tmp_path / RELEASE_0_14)
    with tiny_windows_with_children() as counts:
        async with open_club(
            tmp_path, last_software=previous, has_witnesses=False, orders_per_s=10.0
        ) as club:
            alice, bob, *_, old = club.machines
            assert (await old.command("--version")).endswith(" 0.14.0")
            await club.until_healthy()

            await place_late_orders(club, old)
            club.heal()
            await alice.kill()
            await club.start(alice)
            await place_late_orders(club, bob)
            await bob.kill()
            club.heal()
            await club.start(bob)
            await club.until_healthy()

            await trio.sleep(COMPARISONS_S)
            assert (await old.ask("status"))["undone_commands"] > 0
            assert all([await read_trades(old, symbol) for symbol in club.symbols])
            await club.finish()
        own_counts = counts.copy()  # this process has replayed the stores
    in_children = counts - own_counts
    assert in_children["packings"] > 0 and in_children["swaps"] > 0, in_children
    assert in_children["packed pages"] > 0 and in_children["logs resumed from pages"] > 0


async def place_late_orders(club: Club, machine: Machine) -> None:
    """Cut a machine off, and wait until it has placed orders that the others lack."""

    def order_count() -> int:
        return sum(f"/{key}/" in order_id for order_id in club.history.outcomes)

    key = gb.Keypair.load_or_create(machine.key).peer_id.hex()
    club.isolate([machine], HELD)
    wanted = order_count() + LATE_ORDERS
    await until(lambda: order_count() >= wanted, "late orders", within_s=60)
