"""The commands and programs of "Equal peers" do what it shows, and a witness can be added."""

import csv
import io
import re
import runpy
import socket
import sys
from datetime import timedelta

import pytest
import trio
from support.plain_market import Terminals, addresses_of_the_guide, with_free_ports
from support.programs import ROOT, run_python
from support.prompts import dialogues_in, expect, prompts_of
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.peer.offline.stored_peer import open_ledger

EXAMPLE = ROOT / "examples/typed_market.py"
NAMES = "final_trades.md", "guides/equal_peers.md", "guides/witnesses.md"
PAGES = [ROOT / "docs" / name for name in NAMES]
SECTIONS = dict(
    section.split("\n", 1) for page in PAGES for section in page.read_text("utf-8").split("\n## ")
)
GUIDE, RECIPE = SECTIONS["The program"], SECTIONS["Adding a witness"]
(PROGRAM,) = re.findall(r"(?s)```py\n(.*?)```", GUIDE)

PRELUDE = "import signal\nsignal.signal(signal.SIGINT, signal.default_int_handler)\n"
"""A background job would ignore Ctrl-C."""


@pytest.mark.long
@pytest.mark.parametrize("heading", ["One command", "A closed group"])
def test_prompts_answer_as_the_guide_shows(heading, tmp_path):
    section = with_free_ports(SECTIONS[heading])
    for set_up in re.findall(r"(?s)```python\n(.*?)```", section):
        assert run_python("-c", set_up, cwd=tmp_path).returncode == 0
    of_ann, of_bob = dialogues_in(section)
    with prompts_of(section, tmp_path) as prompts:
        for turn in of_ann:
            expect(prompts, "ann", *turn)
        prompts.type("bob", f"wait entries {len(of_ann)}")
        for turn in of_bob:
            expect(prompts, "bob", *turn)


@pytest.mark.long
def test_program_prints_one_line_for_a_busy_port(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as busy:
        address = f"127.0.0.1:{busy.getsockname()[1]}"
        done = run_python(EXAMPLE, "ann", address, cwd=tmp_path)
    (line,) = done.stderr.splitlines()
    assert address in line and done.returncode == 1


def test_guide_prints_the_example():
    assert EXAMPLE.read_text().endswith(f'"""\n\n{PROGRAM}')


def test_lasting_peers_name_each_other():
    addresses = addresses_of_the_guide()
    lasting = [addresses[name] for name in ("ann", "bob", "cat")]
    assert all(set(named) == {own for own, *_ in lasting} for named in lasting)


@pytest.mark.long
def test_terminals_show_the_guides_trade_cancel_and_rollback(tmp_path, capfd):
    addresses = addresses_of_the_guide()
    bid, offer, cancel = typed_in(SECTIONS["Trading"])
    (traded,) = shown_in(SECTIONS["Trading"])
    second_bid = "ann", "buy 2 9.00"
    late_offer, rival_offer = ("bob", "sell 1.5 9.00"), ("cat", "sell 2 9.00")
    before_rollback = "my fill: sell 2.0 at 9.00"
    after_rollback = (
        "TEA\nbid  price  ask  orders\n      9.00  1.5       1\nmy fill: sell 0.5 at 9.00\nroot"
    )

    with terminals_of(PROGRAM, tmp_path) as terminals:
        for name in "ann", "bob", "cat":
            terminals.start(name, *addresses[name])
        terminals.wait_for_status("root")
        empty_book = terminals.view("cat").partition("root")[0]
        terminals.type(*bid)
        terminals.wait_for_text("bob", "9.50")
        terminals.type(*offer)
        terminals.wait_for_text("bob", traded)
        terminals.wait_for_status("root")
        assert "my fill" not in terminals.view("cat")
        terminals.type(*cancel)
        terminals.wait_for_text("ann", f"{empty_book}my fill: buy 1.0 at 9.50\nroot")

        terminals.type(*second_bid)
        terminals.wait_for_text("bob", "9.00")
        terminals.interrupt("ann", "cat")
        terminals.type(*late_offer)
        terminals.wait_for_text("bob", "my fill: sell 1.5 at 9.00")
        terminals.interrupt("bob")
        for name in "ann", "cat":
            terminals.start(name, *addresses[name])
        terminals.type(*rival_offer)
        terminals.wait_for_text("cat", before_rollback)
        terminals.start("bob", *addresses["bob"])
        terminals.wait_for_status("root")
        assert terminals.view("cat").startswith(after_rollback)
        fills = re.findall("my fill: (.*)", terminals.view("ann"))
        assert fills == ["buy 1.0 at 9.50", "buy 1.5 at 9.00", "buy 0.5 at 9.00"]
        terminals.interrupt_all()
    assert "Traceback" not in capfd.readouterr().err


@pytest.mark.parametrize(
    ("line", "answer"),
    [
        ("", "type buy QUANTITY PRICE"),
        ("buy 1", "type buy QUANTITY PRICE"),
        ("cancel 1", "type buy QUANTITY PRICE"),
        ("buy one 9.50", "'one'"),
        ("buy -1 9.50", "-1"),
        ("buy 1 9.505", "0.01"),
        ("buy 1.55 9.50", "0.1"),
    ],
)
@pytest.mark.trio
async def test_mistyped_line_is_explained_and_the_next_one_runs(line, answer, monkeypatch, capsys):
    program = runpy.run_path(str(EXAMPLE))
    monkeypatch.setattr(sys, "stdin", io.StringIO(f"{line}\nsell 2 10\n"))
    async with gb.open_peers(gb.Genesis("exchange", [program["TEA"]]), 1) as (peer,):
        await program["read_commands"](peer)
        assert [order.side for order in peer.orders()] == ["sell"]
    assert answer in capsys.readouterr().out


@virtual_time
@pytest.mark.parametrize(
    ("example", "display"), [("typed_market", "show_market"), ("plain_market", "show_book")]
)
async def test_display_drops_a_quote_when_it_expires(example, display, capsys):
    show = runpy.run_path(str(ROOT / f"examples/{example}.py"))[display]
    quote = gb.LimitOrder("TEA", "sell", price=777, quantity=1, expires=timedelta(seconds=2))
    async with gb.open_peers(gb.Genesis("exchange", [gb.Market("TEA")]), 1) as (peer,):
        await peer.submit(quote)
        with trio.move_on_after(3):
            await show(peer)
    views = capsys.readouterr().out.strip().split("\n\n")
    assert ["777" in view.partition("root")[0] for view in views] == [True, False]


@pytest.mark.long
def test_adding_a_witness_keeps_trades_positions_and_books(tmp_path):
    addresses = addresses_of_the_guide()
    audit, show_key, continue_network, *export = re.findall(r"(?m)^    ann\$ (.*)", RECIPE)
    blocks = dict(re.findall(r"(?s)```(\w+)\n(.*?)```", RECIPE))

    def run(command):
        done = run_python("-m", *command.split(), cwd=tmp_path)
        assert done.returncode == 0, done.stderr
        return done

    def run_market(program, *names, typed=(), shown):
        """Run these peers until the last shows a text and all agree. Return their stored states."""
        with terminals_of(program, tmp_path) as terminals:
            for name in names:
                terminals.start(name, *addresses[name])
            for name, line in typed:
                terminals.type(name, line)
            terminals.wait_for_text(names[-1], shown)
            terminals.wait_for_status("root")
            terminals.interrupt_all()
        states = [stored_state(tmp_path, name) for name in names]
        for name, (book, _, _) in zip(names, states, strict=True):
            assert terminals.view(name).startswith(f"{book}\n")
        return [((book.bids, book.asks), position, trades) for book, position, trades in states]

    orders = [("ann", "buy 1.5 9.50"), ("bob", "sell 1 9.50")]
    before = run_market(PROGRAM, "ann", "bob", typed=orders, shown="my fill")
    levels, position, trades = before[0]
    assert any(levels) and position.bought and trades

    shown_root = (tmp_path / "bob.out").read_text().split()[-1]
    assert re.search(f"book root +{shown_root}", run(audit).stdout)
    ann_id = run(show_key).stdout.strip()
    (tmp_path / "next.toml").write_text(blocks["toml"].replace("ANN_ID", ann_id))
    checkpoint = re.search(r"Its first checkpoint is (\S+)$", run(continue_network).stderr)[1]
    program = PROGRAM
    for diff in re.findall(r"(?s)```diff\n(.*?)```", RECIPE):
        program = patched(program, diff.replace("CHECKPOINT", checkpoint))
    assert "peer.fills(" not in program  # it raises after pruning

    after = run_market(program, "ann", "bob", shown="9.50")
    assert after == [(levels, position, []) for levels, position, _ in before]

    # With `place`, a second order follows only once the first is final. Cat is new.
    placing = patched(program, "-peer.submit\n+peer.place")
    orders = [("cat", "sell 1 9.90"), ("cat", "sell 0.5 9.50")]
    run_market(placing, "ann", "bob", "cat", typed=orders, shown="my trade: 0.5 at 9.50")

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
            "final_fills": peer.final_fills,
            "bill": lambda: peer.bill("TEA"),
            "exposure": lambda: peer.exposure("TEA"),
            "wait_until_closed": lambda: peer.wait_until_closed("TEA"),
            "approve": lambda: peer.approve(gb.ListMarket(gb.Market("JAM"))),
            "withdraw_approvals": lambda: peer.withdraw_approvals("JAM"),
            "wait_until_listed": lambda: peer.wait_until_listed("JAM"),
            "subscribe": lambda: peer.subscribe("TEA", final=True).__aenter__(),
            "fills": lambda: peer.fills("TEA", since=0),
        }
        listed = re.findall(r"`([a-z_]+)`", SECTIONS["Calls that need witnesses"])
        assert listed == list(calls)
        for call in calls.values():
            with pytest.raises(gb.NoFinality):
                await call()


def terminals_of(program, folder):
    (folder / "market.py").write_text(PRELUDE + program)
    return Terminals(folder, "market.py")


def typed_in(story):
    return [(name.lower(), line) for name, line in re.findall(r"(\w+) types `(.*?)`", story)]


def shown_in(story):
    """Return each output up to the digits of its root, which depend on the keys."""
    outputs = re.findall(r"(?s)```none\n(.*?)```", story)
    return [re.sub(r"root \w+\n", "root", output) for output in outputs]


def stored_state(folder, name):
    with open_ledger(folder / f"{name}.db") as opened:
        return opened.peer.book("TEA"), opened.peer.position("TEA"), opened.peer.trades("TEA")


def patched(program, diff):
    old = "\n".join(line[1:] for line in diff.splitlines() if not line.startswith("+"))
    new = "\n".join(line[1:] for line in diff.splitlines() if not line.startswith("-"))
    assert old in program
    return program.replace(old, new)
