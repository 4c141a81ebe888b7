"""The market of random orders outlives its peers and their stores."""

import pytest
import trio
from support.plain_market import (
    EXAMPLE,
    Terminals,
    addresses_of_the_guide,
    lose_store,
    stored_status,
)
from support.virtual_time import virtual_time

import gossipbook as gb

PROGRAM = EXAMPLE.read_text("utf-8")


@pytest.mark.long
def test_market_keeps_all_orders_while_its_first_peers_leave_and_new_ones_join(tmp_path):
    addresses = addresses_of_the_guide()
    with Terminals(tmp_path) as terminals:
        for name in "ann", "bob":
            terminals.start(name, *addresses[name])
        terminals.wait_until_equal(order_count=20)
        for leaver, newcomer in ("ann", "cat"), ("bob", "dan"):
            terminals.kill(leaver)
            terminals.start(newcomer, *addresses[newcomer])
            terminals.wait_until_equal()


@pytest.mark.long
@virtual_time
@pytest.mark.parametrize("is_interrupted", [False, True], ids=["one start", "interrupted"])
@pytest.mark.parametrize("visitors", [[], ["dan"]], ids=["alone", "beside a visitor"])
async def test_lost_store_costs_no_order_even_if_its_peer_names_nobody(
    visitors, is_interrupted, tmp_path, monkeypatch
):
    """Only Bob has Ann's orders, and he returns 20 s after her."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(gb, "TlsTransport", gb.MemoryNetwork(seed=1).transport)
    lines = {}

    async def run(name, duration_s):
        program = {"print": lambda view, flush: lines.update({name: view.splitlines()[-1]})}
        exec(PROGRAM.partition("if __name__")[0], program)
        with trio.move_on_after(duration_s):
            await program["main"](name, name, [] if name == "ann" else ["ann"])

    async with trio.open_nursery() as nursery:
        for name in "ann", "bob":
            nursery.start_soon(run, name, 10)
    lose_store(tmp_path, "ann")
    async with trio.open_nursery() as nursery:
        for name in visitors:
            nursery.start_soon(run, name, 100)
        if is_interrupted:
            await run("ann", 20)
        nursery.start_soon(run, "ann", 80)
        await trio.sleep(20)
        await run("bob", 60)
    (line,) = set(lines.values())
    assert stored_status(tmp_path, "ann") == (40 + 10 * len(visitors), line)
