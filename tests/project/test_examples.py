"""Runs each example as a newcomer would, and checks its output.

Every file runs in its own process, in real time. Those that need only trio and a memory network
also run several times in virtual time, to vary the scheduling and latencies. The signal trader is
meant to be copied, so it is tested like library code.
"""

import asyncio
import importlib.util
import json
import re
import sqlite3
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, closing
from decimal import Decimal
from pathlib import Path
from types import ModuleType
from typing import Any

import httpx
import pytest
import trio
from support.notebook import run_cell
from support.programs import run_python
from support.repetition import release_except, repeated
from support.virtual_time import virtual_time
from trio.testing import MockClock

import gossipbook as gb
from gossipbook.transport import memory

ROOT = Path(__file__).parents[2]
EXAMPLES = sorted(path.name for path in (ROOT / "examples").glob("*.py"))
APP = "fastapi_app.py"
"""The only example that runs under a web server instead of as a script. It prints nothing."""
IN_TERMINALS = "four_witnesses.py", "own_database.py", "plain_market.py", "typed_market.py"
"""They need several commands, which the test files of their names run."""
NOTEBOOK = ROOT / "examples/notebook.ipynb"


def load(name: str) -> ModuleType:
    spec = importlib.util.spec_from_file_location(f"examples_{name}", ROOT / f"examples/{name}.py")
    assert spec is not None and spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    sys.modules[spec.name] = module
    spec.loader.exec_module(module)
    return module


NAMES = "two_peers", "healed_partition", "live_ladder", "market_maker", "position_keeper"
IN_VIRTUAL_TIME = [load(name) for name in NAMES]
own_invariant, signal_trader = load("own_invariant"), load("signal_trader")

OUTPUTS = {
    "two_peers.py": r"""
alice: sell 10 at 9\.50 in TEA: resting
bob:   buy 4 at 9\.60 in TEA: filled
alice sees 4 traded at 9\.50, 6 still offered, root ([0-9a-f]{16})
bob   sees 4 traded at 9\.50, 6 still offered, root \1
""",
    "healed_partition.py": r"""
alice bids for 5 TEA at 9\.50, and all peers have the order

partition: bob is cut off from alice and carol
  bob sells, and sees: bob to alice, 5 at 9\.50
  carol sells, and sees: carol to alice, 5 at 9\.50
  carol receives: traded, carol to alice, 5 at 9\.50

the partition heals
  carol receives: busted, carol to alice, 5 at 9\.50
  carol receives: traded, bob to alice, 5 at 9\.50

all three agree: bob to alice, 5 at 9\.50
carol still offers 5 at 9\.50
""",
    "live_ladder.py": r"""
everybody trades
(  ask +\d+\.\d\d  #+ \d+\n)+(  bid +\d+\.\d\d  #+ \d+\n)+
ann is cut off, and keeps trading
(  ask +\d+\.\d\d  #+ \d+\n)+(  bid +\d+\.\d\d  #+ \d+\n)+
the network has healed, and the ladder equals the book
(  ask +\d+\.\d\d  #+ \d+\n)+(  bid +\d+\.\d\d  #+ \d+\n)+
[1-9]\d* trades stand, [1-9]\d* were busted
""",
    "market_maker.py": r"""
(worth +\d+\.\d\d, +-?\d+ held: buy \d+ at \d+\.\d[05], sell \d+ at \d+\.\d[05]
  the customer has placed: (buy|sell) \d+ at market in TEA: filled; \d+\.\d[05] on average
){10}10 fills, 0 orders left
""",
    "candle_chart.py": r"""
minute 0: +-*#+-* +\d+
minute 1: +-*#+-* +\d+
minute 2: +-*#+-* +\d+
minute 3: +-*#+-* +\d+
(minute [23]: +-*#+-* +\d+ corrected
)+minute 4: +-*#+-* +\d+
""",
    "position_keeper.py": r"""
carol holds -5, gain -1\.50
alice holds \+5, gain \+1\.50
carol holds \+0, gain \+0\.00
bob   holds -5, gain -1\.50
""",
    "settlement.py": r"""
the treasurer comes online
  TEA: 1 settled, the next trade is number 1
  bob owes alice 38\.00
alice has 0 recent trades left
the treasurer comes online
  TEA: 1 settled, the next trade is number 2
  JAM: 1 settled, the next trade is number 1
  bob owes alice 38\.00
  bob owes alice 19\.10
  alice owes bob 16\.00
""",
    "classroom_auction.py": r"""
(round MUG-[12]
  sid oversells: sell 1000 at 7 in MUG-[12]: REJECTED, your available funds do not cover it
  sid is late: sell 1 at 1 in MUG-[12]: REJECTED, the market is closed
  bea: mugs \+2 \(2 left\), cash -15 \(0 left\), profit 5
  ben: mugs \+1 \(1 left\), cash -7 \(8 left\), profit 1
  sam: mugs -2 \(0 left\), cash \+15 \(15 left\), profit 7
  sid: mugs -1 \(1 left\), cash \+7 \(7 left\), profit 1
?){2}""",
    "club_season.py": r"""
(W0[123]: 12 of 12 orders count, \d+ lots traded\n){3}  mia joins
(W0[45]: 13 of 13 orders count, \d+ lots traded\n){2}  bob has quantity 10, cash 1500 for W06
(W0[67]: 13 of 13 orders count, \d+ lots traded\n){2}  ned joins
(W0[89]: 14 of 14 orders count, \d+ lots traded\n){2}  kim is removed
(W1[012]: 13 of 13 orders count, [1-9]\d* lots traded\n){3}155 of 155 orders have counted \(100%\)
all 13 members hold the 12 results as they were announced
""",
    "three_processes.py": r"""
alice sees (\d+) trades, (\d+) orders, ([0-9a-f]{16})
bob   sees \1 trades, \2 orders, \3
carol sees \1 trades, \2 orders, \3
""",
    "signal_trader.py": r"""
(\+0\.\d\d   buys 5 at \d+\.\d\d, offers at \d+\.\d\d
|-0\.\d\d   cancels the offer, sells 5 at \d+\.\d\d
)+
holds [05], cash [+-]\d+\.\d\d
both hold the same book, root [0-9a-f]{16}
""",
    "own_invariant.py": r"""
10 runs, in which the bot spent [1-9]\d\d+: both invariants held
""",
    "beside_asyncio.py": r"""
alice places: sell 10 at 9\.50 in TEA: resting
alice receives: 4 traded at 9\.50
bob has timed out; orders placed anyway: [01]
bob places: buy 4 at 9\.55 in TEA: filled; 9\.50 on average
both peers are closed, and the thread has ended
remaining in bob's book: 6
""",
}
"""A pattern for each example's whole output."""

SORTED = {"beside_asyncio.py", "three_processes.py"}
"""Examples whose tasks or processes print concurrently: the pattern matches the sorted lines."""


def check_output(name: str, printed: str) -> None:
    output = "".join(sorted(printed.splitlines(keepends=True))) if name in SORTED else printed
    assert re.fullmatch(OUTPUTS[name].strip(), output.strip()), printed


# ---------------------------------------------------------------- every example runs


def test_every_example_is_tested_and_listed_in_the_readme() -> None:
    assert sorted([*OUTPUTS, APP, *IN_TERMINALS]) == EXAMPLES
    listed = re.findall(r"\(([a-z_]+\.(?:py|ipynb))\)", (ROOT / "examples/README.md").read_text())
    assert sorted(listed) == sorted([*EXAMPLES, NOTEBOOK.name])


@pytest.mark.long
@pytest.mark.parametrize("name", release_except(OUTPUTS, *{*OUTPUTS} - {"club_season.py"}))
def test_example_prints_expected_output(name: str, tmp_path: Path) -> None:
    program = ROOT / "examples" / name
    # Unbuffered, a line and its newline are two writes, and another process may write in between.
    done = run_python("-W", "error", program, cwd=tmp_path, PYTHONUNBUFFERED="")
    assert done.returncode == 0, done.stderr
    assert done.stderr == ""
    check_output(name, done.stdout)


@pytest.mark.long
@pytest.mark.parametrize("example", IN_VIRTUAL_TIME, ids=NAMES)
@pytest.mark.parametrize("run_count", repeated([1, 5], in_ci=1))
def test_example_prints_expected_output_in_virtual_time(
    example: ModuleType, run_count: int, capsys: pytest.CaptureFixture[str]
) -> None:
    for _ in range(run_count):
        trio.run(example.main, clock=MockClock(autojump_threshold=0))
        check_output(Path(str(example.__file__)).name, capsys.readouterr().out)


@pytest.mark.long
@pytest.mark.parametrize("example", IN_VIRTUAL_TIME, ids=NAMES)
def test_example_leaves_no_command_unsent_on_slow_links(
    example: ModuleType, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """On instant links, a last command loses the race against a closing peer only under load."""
    monkeypatch.setattr(memory, "INSTANT", gb.Link((0.02, 0.03)))
    trio.run(example.main, clock=MockClock(autojump_threshold=0))
    assert "no other peer has confirmed" not in caplog.text


@pytest.mark.long
@pytest.mark.release
def test_property_test_catches_bot_that_ignores_open_orders(monkeypatch) -> None:
    monkeypatch.setattr(own_invariant, "open_lots", lambda peer: 0)
    with pytest.raises(AssertionError, match="the bot spent"):
        own_invariant.test_bot_keeps_its_budget()


# ---------------------------------------------------------------- the club's season


@pytest.mark.long
def test_orders_of_absent_members_change_no_announced_result(tmp_path, monkeypatch, capsys) -> None:
    season = load("club_season")
    monkeypatch.chdir(tmp_path)
    season.GUESTS, season.WEEKS = season.GUESTS[:4], 3
    trio.run(season.main, 0.5, clock=MockClock(autojump_threshold=0.002))
    *_, share, verdict = capsys.readouterr().out.splitlines()
    assert 3 <= int(share.partition(" of 15 orders")[0]) < 15
    assert verdict == "all 6 members hold the 3 results as they were announced"


@pytest.mark.long
@pytest.mark.release
def test_share_of_orders_that_count_with_absences_is_as_the_readme_says(tmp_path: Path) -> None:
    done = run_python(ROOT / "examples/club_season.py", "--attendance", "0.8", cwd=tmp_path)
    assert done.returncode == 0, done.stderr
    (share,) = re.findall(r"(\d+ of \d+ orders) have counted", done.stdout)
    assert share in (ROOT / "examples/README.md").read_text()


# ---------------------------------------------------------------- the notebook


@pytest.mark.long
def test_notebook_cells_run_in_order_and_display_the_market() -> None:
    """The cells run as in ipykernel: in the main thread, inside an asyncio event loop."""
    cells = json.loads(NOTEBOOK.read_text())["cells"]
    sources = ["".join(cell["source"]) for cell in cells if cell["cell_type"] == "code"]
    names: dict[str, Any] = {}

    async def notebook() -> list[Any]:
        shown = [await run_cell(source, names) for source in sources]
        return [value for value in shown if value is not None]

    book, trades, candles = asyncio.run(notebook())
    assert "closed" in repr(names["peer"])
    peer = names["peer"]._peer  # the trio peer, which any thread may read once it is closed
    bids, asks = peer.depth("TEA", 3)
    rows = re.findall(r"<tr><td>([\d.]+)</td>", book._repr_html_())
    prices = [str(level.price) for level in [*asks[::-1], *bids]]
    assert len(prices) == 6 and " ".join(prices) in " ".join(rows)
    all_trades = peer.trades("TEA")
    assert list(trades["price"]) == [float(trade.price) for trade in all_trades[-5:]]
    assert sum(candles["volume"]) == sum(trade.quantity for trade in all_trades) > 0


# ---------------------------------------------------------------- the web service


@pytest.mark.long
def test_web_service_places_orders_and_returns_the_book() -> None:
    app = load("fastapi_app").app

    async def trade() -> None:
        async with app.router.lifespan_context(app), client_of(app) as client:
            offer = {"side": "sell", "price": "9", "quantity": "10"}
            placed = await client.post("/orders", params=offer)
            assert placed.json() == "sell 10 at 9 in TEA: resting"
            bid = {"side": "buy", "price": "10", "quantity": "4"}
            placed = await client.post("/orders", params=bid)
            assert placed.json() == "buy 4 at 10 in TEA: filled; 9 on average"
            book = await client.get("/book")
            assert book.json() == {"bids": [], "asks": [["9", "6", 1]]}
            refused = await client.post("/orders", params=offer | {"price": "9.50"})
            assert refused.status_code == 422
            assert "tick size 1; write 9 or 10" in refused.json()["detail"]

    asyncio.run(trade())


def client_of(app: Any) -> httpx.AsyncClient:
    """Return a client that calls the app in this process, without a socket."""
    return httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://tea")


# ---------------------------------------------------------------- the settlement


@virtual_time
async def test_settlement_that_fails_within_a_page_repeats_no_payment(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    settlement = load("settlement")
    payment = settlement.payment

    def fail_at_second(peer: gb.Peer, trade: gb.Trade) -> Any:
        if trade.quantity == 2:
            raise OSError("the disk is full")
        return payment(peer, trade)

    async with gb.open_peer(settlement.GENESIS, settlement.KEYS["alice"]) as peer:
        await peer.place([limit("sell", "10", 6), *[limit("buy", "10", n) for n in (1, 2, 3)]])
        with closing(sqlite3.connect(":memory:")) as books:
            books.executescript(settlement.TABLES)
            with monkeypatch.context() as patch, pytest.raises(OSError, match="disk is full"):
                patch.setattr(settlement, "payment", fail_at_second)
                await settlement.settle(peer, books)
            for _ in range(2):
                await settlement.settle(peer, books)
            amounts = [amount for (amount,) in books.execute("SELECT amount FROM payments")]
    assert amounts == ["10.00", "20.00", "30.00"]


# ---------------------------------------------------------------- the trader


def limit(side: Any, price: str, quantity: int) -> gb.LimitOrder:
    return gb.LimitOrder("TEA", side, price=price, quantity=quantity)


def account(peer: gb.Peer) -> tuple[Decimal, Decimal]:
    """Return the peer's position and cash balance in TEA."""
    position = peer.position("TEA")
    return position.quantity, position.cash


@asynccontextmanager
async def traders_in(network: gb.MemoryNetwork) -> AsyncIterator[list[gb.Peer]]:
    """Open the peers of a maker, a rival and a trader, without starting the trader's strategy."""
    async with AsyncExitStack() as stack:
        peers = []
        for name in ("maker", "rival", "trader"):
            opening = gb.open_peer(
                signal_trader.GENESIS,
                gb.Keypair.generate() if peers else signal_trader.MAKER,
                transport=network.transport(name),
                bootstrap=["maker"] if peers else [],
            )
            peers.append(await stack.enter_async_context(opening))
        await trio.sleep(1)
        yield peers


@asynccontextmanager
async def maker_and_trader() -> AsyncIterator[tuple[gb.Peer, gb.Peer]]:
    """Open the peers of a maker and a trader, and run the trader's strategy."""
    opening = traders_in(gb.MemoryNetwork())
    async with opening as (maker, _, trader), trio.open_nursery() as nursery:
        nursery.start_soon(signal_trader.trade_on_signal, trader)
        yield maker, trader
        nursery.cancel_scope.cancel()


@virtual_time
async def test_imbalance_counts_only_the_best_levels() -> None:
    async with gb.open_peer(signal_trader.GENESIS, gb.Keypair.generate()) as peer:
        assert signal_trader.imbalance(peer) == 0
        await peer.submit([limit("buy", price, 5) for price in ("9.90", "9.85", "9.80")])
        assert signal_trader.imbalance(peer) == 1
        await peer.submit(limit("buy", "9.75", 1_000))  # the fourth level
        await peer.submit(limit("sell", "10.00", 45))
        assert signal_trader.imbalance(peer) == Decimal("-0.5")  # (15 - 45) / 60


@virtual_time
async def test_trader_buys_on_bid_imbalance_and_sells_at_a_profit() -> None:
    async with maker_and_trader() as (maker, trader):
        await maker.submit([limit("buy", "9.95", 20), limit("sell", "10.00", 10)])
        await trio.sleep(1)
        assert account(trader) == (5, Decimal("-50.00"))
        assert [offer.price for offer in trader.orders()] == [Decimal("10.10")]
        await maker.submit([limit("sell", "10.05", 30), limit("buy", "10.10", 40)])
        await trio.sleep(1)  # 5 at 10.00, 30 at 10.05, then the trader's 5 at 10.10
        assert account(trader) == (0, Decimal("0.50"))
        assert trader.orders() == []


@virtual_time
async def test_trader_closes_its_position_when_the_imbalance_reverses() -> None:
    async with maker_and_trader() as (maker, trader):
        await maker.submit([limit("buy", "9.95", 20), limit("sell", "10.00", 10)])
        await trio.sleep(1)
        (offer,) = trader.orders()
        await maker.submit(limit("sell", "10.05", 90))
        await trio.sleep(1)
        assert account(trader) == (0, Decimal("-0.25"))
        status = maker.order(offer.order_id)
        assert status is not None
        assert (status.state, status.filled) == ("cancelled", 0)


@virtual_time
async def test_final_purchase_is_not_busted_by_an_earlier_order() -> None:
    network = gb.MemoryNetwork()
    async with traders_in(network) as (maker, rival, trader):
        await maker.submit(limit("sell", "10.00", 5))
        await trio.sleep(1)
        network.partition(["rival"])
        earlier = await rival.submit(limit("buy", "10.00", 5))  # no other peer receives it yet
        assert account(rival) == (5, Decimal("-50.00"))
        await trio.sleep(1)
        await signal_trader.buy(trader, Decimal("10.00"), Decimal(1))
        network.heal()
        await trio.sleep(10)
        assert account(trader) == (5, Decimal("-50.00")) and account(rival) == (0, 0)
        status = trader.order(earlier.order_id)
        assert status is not None and (status.state, status.filled) == ("open", 0)
