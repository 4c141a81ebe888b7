"""The guide's simplest market runs as printed, and outlives its first peers and their stores."""

import re
import socket
from contextlib import ExitStack

import pytest
import trio
from support.plain_market import EXAMPLE, Terminals, lose_store
from support.programs import ROOT
from support.virtual_time import virtual_time

import gossipbook as gb

PAGE = (ROOT / "docs/guides/trading_program.md").read_text("utf-8")
GUIDE = PAGE.partition("## Equal peers")[2].partition("### Four witnesses")[0]
(PROGRAM,) = re.findall(r"(?s)```py\n(.*?)```", GUIDE)


def test_guide_prints_the_example():
    assert EXAMPLE.read_text().endswith(f'"""\n\n{PROGRAM}')


@pytest.mark.long
def test_market_keeps_all_orders_while_its_first_peers_leave_and_new_ones_join(tmp_path):
    addresses = commands_of(with_free_ports(GUIDE))
    with Terminals(tmp_path) as terminals:
        for name in "ann", "bob":
            terminals.start(name, *addresses[name])
        terminals.wait_until_equal(order_count=20)
        for leaver, newcomer in ("ann", "cat"), ("bob", "dan"):
            terminals.kill(leaver)
            terminals.start(newcomer, *addresses[newcomer])
            terminals.wait_until_equal()


def test_lasting_peers_name_each_other():
    addresses = commands_of(GUIDE)
    lasting = [addresses[name] for name in ("ann", "bob", "cat")]
    assert all(set(named) == {own for own, *_ in lasting} for named in lasting)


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
        program = {"print": lambda line, flush: lines.update({name: line})}
        exec(PROGRAM.partition("trio.run")[0], program)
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
    assert line.startswith(f"{40 + 10 * len(visitors)} orders")


def commands_of(guide):
    """Return the addresses in each peer's command, beginning with its own."""
    commands = re.findall(r"(?m)^    (\w+)\$ python market.py \1 (.*)", guide)
    return {name: addresses.split() for name, addresses in commands}


def with_free_ports(text):
    with ExitStack() as stack:
        for printed in set(re.findall(r"127\.0\.0\.1:\d+", text)):
            _, port = stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()
            text = text.replace(printed, f"127.0.0.1:{port}")
    return text
