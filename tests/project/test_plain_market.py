"""The guide's simplest market runs as printed, outlives peers and stores, and gains a witness."""

import csv
import re

import pytest
import trio
from support.plain_market import EXAMPLE, Terminals, lose_store, with_free_ports
from support.programs import ROOT, run_python
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.storage.offline_peer import open_ledger

PAGES = [ROOT / "docs/guides" / name for name in ("equal_peers.md", "adding_witnesses.md")]
SECTIONS = dict(
    section.split("\n", 1) for page in PAGES for section in page.read_text("utf-8").split("\n## ")
)
GUIDE, RECIPE = SECTIONS["The program"], SECTIONS["Adding a witness"]
(PROGRAM,) = re.findall(r"(?s)```py\n(.*?)```", GUIDE)

PRELUDE = """import random, signal, sys
random.seed(sys.argv[1])
signal.signal(signal.SIGINT, signal.default_int_handler)
"""
"""Fixes the orders, so that some trade and some rest. A background job would ignore Ctrl-C."""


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
    assert line.startswith(f"{40 + 10 * len(visitors)} orders")


@pytest.mark.long
def test_adding_a_witness_keeps_trades_positions_and_books(tmp_path):
    addresses = commands_of(with_free_ports(GUIDE))
    audit, show_key, continue_network, *export = re.findall(r"(?m)^    ann\$ (.*)", RECIPE)
    blocks = dict(re.findall(r"(?s)```(\w+)\n(.*?)```", RECIPE))

    def run(command):
        done = run_python("-m", *command.split(), cwd=tmp_path)
        assert done.returncode == 0, done.stderr
        return done

    def run_market(program, *names, order_count):
        """Run these peers until they agree, and return what their stores then hold."""
        (tmp_path / "market.py").write_text(PRELUDE + program)
        with Terminals(tmp_path, "market.py") as terminals:
            for name in names:
                terminals.start(name, *addresses[name])
            terminals.wait_until_equal(order_count=order_count)
            terminals.interrupt_all()
        states = [stored_state(tmp_path, name) for name in names]
        for name, (book, _, _) in zip(names, states, strict=True):
            assert terminals.view(name).startswith(f"{book}\n")
        return [((book.bids, book.asks), position, trades) for book, position, trades in states]

    before = run_market(PROGRAM, "ann", "bob", order_count=20)
    levels, position, trades = before[0]
    assert any(levels) and position.bought and trades

    shown_root = (tmp_path / "bob.out").read_text().split()[-1]
    assert re.search(f"book root +{shown_root}", run(audit).stdout)
    ann_id = run(show_key).stdout.strip()
    (tmp_path / "next.toml").write_text(blocks["toml"].replace("ANN_ID", ann_id))
    checkpoint = re.search(r"Its first checkpoint is (\S+)$", run(continue_network).stderr)[1]
    program = patched(PROGRAM, blocks["diff"].replace("CHECKPOINT", checkpoint))

    # New orders would hide a change, so the first start places none.
    after = run_market(program.replace("range(10)", "range(0)"), "ann", "bob", order_count=20)
    assert after == [(levels, position, []) for levels, position, _ in before]

    # With `place`, a terminal shows its book only once its orders are final. Cat is new.
    placing = patched(program, "-peer.submit\n+peer.place")
    run_market(placing, "ann", "bob", "cat", order_count=50)

    for command in export:
        run(command)
    rows = csv.DictReader((tmp_path / "old.csv").read_text().splitlines())
    columns = "taker", "maker", "price", "quantity", "taker_side"
    assert [[row[column] for column in columns] for row in rows] == [
        [str(getattr(trade, column)) for column in columns] for trade in trades
    ]


@virtual_time
async def test_calls_that_the_guide_lists_need_witnesses():
    genesis = gb.Genesis("exchange", [gb.Market("TEA")])
    order = gb.LimitOrder("TEA", "buy", price=50, quantity=1)
    async with gb.open_peers(genesis, 1, witnesses=0) as (peer,):
        receipt = await peer.submit(order)
        calls = {
            "place": lambda: peer.place(order),
            "wait_until_final": lambda: peer.wait_until_final(receipt),
            "ledger": lambda: peer.ledger("TEA"),
            "bill": lambda: peer.bill("TEA"),
            "exposure": lambda: peer.exposure("TEA"),
            "subscribe": lambda: peer.subscribe("TEA", final=True).__aenter__(),
            "wait_until_closed": lambda: peer.wait_until_closed("TEA"),
            "approve": lambda: peer.approve(gb.ListMarket(gb.Market("JAM"))),
            "withdraw_approvals": lambda: peer.withdraw_approvals("JAM"),
            "wait_until_listed": lambda: peer.wait_until_listed("JAM"),
        }
        first_column = re.findall(r"(?m)^\|(.*?)\|", SECTIONS["Calls that need witnesses"])
        assert re.findall(r"`(\w+)`", "".join(first_column)) == list(calls)
        for call in calls.values():
            with pytest.raises(gb.NoFinality):
                await call()


def stored_state(folder, name):
    with open_ledger(folder / f"{name}.db") as opened:
        return opened.peer.book("TEA"), opened.peer.position("TEA"), opened.peer.trades("TEA")


def patched(program, diff):
    old = "\n".join(line[1:] for line in diff.splitlines() if not line.startswith("+"))
    new = "\n".join(line[1:] for line in diff.splitlines() if not line.startswith("-"))
    assert old in program
    return program.replace(old, new)


def commands_of(guide):
    """Return the addresses in each peer's command, beginning with its own."""
    commands = re.findall(r"(?m)^    (\w+)\$ python market.py \1 (.*)", guide)
    return {name: addresses.split() for name, addresses in commands}
