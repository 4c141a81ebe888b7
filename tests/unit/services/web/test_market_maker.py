"""The Node.js market maker of ``examples/web``, against real peers on loopback.

The seed fixes the faults and the other traders' orders, but not their interleaving, so every
assertion must hold for any timing.
"""

import json
import os
import shutil
import signal
import subprocess
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from datetime import timedelta
from decimal import ROUND_CEILING, ROUND_FLOOR, Decimal, localcontext
from itertools import groupby
from pathlib import Path
from random import Random
from typing import Any
from urllib.parse import urlsplit

import pytest
import trio
from support.co_op import CO_OP, FINER_TEA, pass_live_checkpoints, tea
from support.programs import ROOT
from support.trio_peers import as_unused, keypair, until
from support.virtual_time import real_time

import gossipbook as gb
from gossipbook.services import web

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(shutil.which("node") is None, reason="needs node"),
]

SEED = int(os.environ.get("MARKET_MAKER_SEED", "1"))
EXAMPLE = ROOT / "examples/web/market_maker"
FAULTS = ROOT / "tests/support/node_faults.cjs"

KEYS = {name: keypair(number) for number, name in enumerate(["witness", "trader", "maker"], 1)}
MEMBERS = {name: key.peer_id for name, key in KEYS.items()}
GENESIS = gb.Genesis(
    "co-op", CO_OP.markets, MEMBERS, witnesses=[MEMBERS["witness"]], checkpoint_every=64
)
FINEST_TEA = gb.Market("TEA", tick_size="0.000000001", lot_size="0.000000001")
"""A market whose tick and lot sizes are so small that amounts exceed the precision of a double."""

PRICE, SPREAD, SIZE, LIMIT = map(Decimal, ["10", "0.105", "5.75", "1000"])
FUTURE_ID = 9 * 10**18
STEPS = 14
"""The number of steps at which the bot can be killed before its first batch of orders is answered.
"""


class Bot:
    """The example market maker: a state folder, and a process that can be restarted on it."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder / "bot"
        self.port = 0
        self._starts = 0
        self._token_file = folder / "token"
        self._token_file.write_text("secret\n")
        self._batches = folder / "batches.jsonl"
        self._output = folder / "output.txt"

    @asynccontextmanager
    async def running(
        self, *, kill_at_step: int | None = None, market: str = "TEA"
    ) -> AsyncIterator[trio.Process]:
        """Run the bot's process during the ``async with`` block, with a clock one hour behind that
        of its previous run.
        """
        self._starts += 1
        faults = {
            "killAtStep": kill_at_step,
            "clockBackMs": self._starts * 3_600_000,
            "statePath": str(self.folder / "state.json"),
            "logPath": str(self._batches),
        }
        options = {"url": f"http://127.0.0.1:{self.port}", "token-file": self._token_file}
        options |= {"state": self.folder, "market": market, "pause-ms": 20}
        options |= {"price": PRICE, "spread": SPREAD, "size": SIZE, "limit": LIMIT}
        command = ["node", "--require", str(FAULTS), str(EXAMPLE / "main.mjs")]
        command += [f"--{name}={value}" for name, value in options.items()]
        with self._output.open("w") as output:
            environment = os.environ | {"FAULTS": json.dumps(faults)}
            process = await trio.lowlevel.open_process(
                command, env=environment, stdout=output, stderr=output
            )
        try:
            yield process
        finally:
            process.kill()
            with trio.CancelScope(shield=True):
                await process.wait()
            print(self.output())  # pytest shows it after a failure

    async def stop(self, process: trio.Process) -> None:
        process.terminate()
        assert await process.wait() == 0

    def output(self) -> str:
        return self._output.read_text()

    def position(self) -> tuple[Decimal, Decimal]:
        state = json.loads((self.folder / "state.json").read_text())
        return Decimal(state["quantity"]), Decimal(state["cash"])

    def fills(self) -> list[tuple[object, ...]]:
        names = ("trade_id", "order_id", "side", "counterparty")
        return [
            (*(fill[name] for name in names), Decimal(fill["price"]), Decimal(fill["quantity"]))
            for fill in json_lines(self.folder / "fills.jsonl")
        ]

    def batches(self) -> list[Any]:
        return json_lines(self._batches)


def json_lines(path: Path) -> list[Any]:
    return [json.loads(line) for line in path.read_text().splitlines()]


def open_member(name: str, *linked: gb.Peer, **more: Any) -> AbstractAsyncContextManager[gb.Peer]:
    transport, addresses = gb.TlsTransport("127.0.0.1:0"), [str(peer.address) for peer in linked]
    key = as_unused(KEYS[name]) if name == "witness" else KEYS[name]
    return gb.open_peer(GENESIS, key, transport=transport, bootstrap=addresses, **more)


@asynccontextmanager
async def peer_of(bot: Bot, witness: gb.Peer) -> AsyncIterator[gb.Peer]:
    """Open and serve the bot's peer, with the same store and port each time."""
    async with (
        open_member("maker", witness, store=bot.folder.with_name("maker.db")) as peer,
        web.serve(peer, port=bot.port, token="secret") as link,
    ):
        bot.port = urlsplit(link).port or 0
        yield peer


# ---------------------------------------------------------------- other traders and faults


@asynccontextmanager
async def trading(random: Random, *traders: gb.Peer) -> AsyncIterator[None]:
    """Have the traders take the bot's quotes, and trade with each other, until the ``async with``
    block ends.
    """

    async def trade(peer: gb.Peer, random: Random) -> None:
        while True:
            side: gb.Side = random.choice(["buy", "sell"])
            lot = peer.genesis.market("TEA").lot_size
            quantity = random.randint(1, int(3 / lot)) * lot
            order: gb.Command = gb.MarketOrder("TEA", side, quantity=quantity)
            if random.random() < 0.2:
                brief = timedelta(seconds=0.2)
                order = gb.LimitOrder("TEA", side, price=PRICE, quantity=quantity, expires=brief)
            await peer.submit(order)
            await trio.sleep(random.uniform(0.05, 0.2))

    async with trio.open_nursery() as nursery:
        for peer in traders:
            nursery.start_soon(trade, peer, Random(random.getrandbits(64)))
        yield
        nursery.cancel_scope.cancel()


async def trade_with_itself(peer: gb.Peer) -> None:
    """Place a sell order and a market buy, so that the peer has a new final fill. It is a
    self-trade unless the book has a better offer.
    """
    await peer.place([tea("sell", "10", 1), gb.MarketOrder("TEA", "buy", quantity=1)])


async def take_both_quotes(trader: gb.Peer) -> None:
    await trader.place([gb.MarketOrder("TEA", side, quantity=2) for side in ("buy", "sell")])


async def list_market(market: gb.Market, witness: gb.Peer, *others: gb.Peer) -> None:
    await witness.approve(gb.ListMarket(market))
    peers = [witness, *others]
    await until(lambda: all(peer.genesis.market("TEA") == market for peer in peers), "a listing")


async def kill_at_steps(bot: Bot, peer: gb.Peer, steps: list[int]) -> None:
    for step in steps:
        await trade_with_itself(peer)
        async with bot.running(kill_at_step=step) as process:
            assert await process.wait() == -signal.SIGKILL


async def kill_at_random_times(bot: Bot, random: Random, count: int) -> None:
    for _ in range(count):
        async with bot.running() as process:
            await trio.sleep(random.uniform(0.2, 0.7))
        assert process.returncode == -signal.SIGKILL


# ---------------------------------------------------------------- invariants


def expected_quotes(peer: gb.Peer) -> list[tuple[str, Decimal, Decimal]]:
    """Return the quotes of the example's strategy, computed independently with ``Decimal``."""
    market = peer.genesis.market("TEA")
    middle = PRICE - SPREAD * peer.position("TEA").quantity / LIMIT
    size = SIZE // market.lot_size * market.lot_size
    bid = (middle - SPREAD / 2).quantize(market.tick_size, ROUND_FLOOR)
    ask = (middle + SPREAD / 2).quantize(market.tick_size, ROUND_CEILING)
    return [("buy", bid, size), ("sell", ask, size)]


async def until_quoting(peer: gb.Peer, witness: gb.Peer) -> None:
    """Wait until the bot's only orders are the right quotes, and are final."""

    def is_quoting() -> bool:
        orders = [order for order in peer.orders("TEA") if order.final]
        quotes = sorted((order.side, order.price, order.remaining) for order in orders)
        return peer.frontier_root == witness.frontier_root and quotes == expected_quotes(peer)

    await peer.wait_until_caught_up()
    await until(is_quoting, "the bot quotes")


def fills_in(trades: list[gb.Trade]) -> list[tuple[object, ...]]:
    """Return the bot's fills among these trades, in the format of ``Bot.fills``."""
    return [
        (trade.id, str(own.order_id), own.side, other.order_id.author.hex(), *own[2:4])
        for trade in trades
        for own, other in (trade.fills, trade.fills[::-1])
        if own.order_id.author == MEMBERS["maker"]
    ]


def check_client_ids(batches: list[Any]) -> None:
    assert all(batch["sent"] == batch["saved"] for batch in batches), "an id was not saved first"
    calls = [[*attempts] for _, attempts in groupby(batches, lambda batch: batch["sent"])]
    ids = [int(attempts[0]["sent"]) for attempts in calls]
    assert ids == sorted(set(ids)), "the ids do not rise"
    placed = [[batch["ids"] for batch in attempts if "ids" in batch] for attempts in calls]
    assert any(len(responses) > 1 for responses in placed), "no batch was retried"
    assert all(ids == responses[0] for responses in placed for ids in responses)


# ---------------------------------------------------------------- the tests


@pytest.mark.release
@real_time
async def test_bot_saves_each_fill_once_despite_crashes_pruning_and_state_sync(
    tmp_path: Path,
) -> None:
    random, bot = Random(SEED), Bot(tmp_path)
    steps = random.sample(range(1, STEPS + 1), STEPS)
    with trio.fail_after(180):
        async with open_member("witness") as witness, open_member("trader", witness) as trader:
            async with peer_of(bot, witness) as peer:
                async with bot.running():
                    await until_quoting(peer, witness)
                async with trading(random, witness, trader):
                    await kill_at_steps(bot, peer, steps[::2])
                    await kill_at_random_times(bot, random, 3)

                # The bot is offline while its fills are pruned, and the units become finer.
                await trade_with_itself(peer)
                (missed,) = peer.trades("TEA", last=1, own=True)
                await list_market(FINER_TEA, witness, trader, peer)
                await take_both_quotes(trader)
                await pass_live_checkpoints(witness)
                await until(lambda: missed not in peer.trades("TEA"), "the fills are pruned")
                async with trading(random, witness, trader):
                    await kill_at_steps(bot, peer, steps[1::2])
                async with bot.running():
                    await until_quoting(peer, witness)

            # Its peer is offline, too, while its quotes trade, and then needs state sync.
            async with bot.running() as process:
                await take_both_quotes(trader)
                await list_market(FINEST_TEA, witness, trader)
                await pass_live_checkpoints(witness)
                log, held = witness.replica.logs[witness.peer_id], peer.replica.logs
                await until(lambda: log.first > held[witness.peer_id].length, "logs are pruned")
                await until(lambda: "will try again" in bot.output(), "the bot retries")
                async with peer_of(bot, witness) as peer:
                    await until_quoting(peer, witness)
                    async with trading(random, witness, trader):
                        await trio.sleep(1)
                    await trader.place(gb.MarketOrder("TEA", "buy", quantity="1.123456789"))
                    await until_quoting(peer, witness)
                    await bot.stop(process)
                    await gb.wait_until_equal([peer, witness, trader])
                    assert witness.book("TEA") == peer.book("TEA") and not peer.orders("TEA")
                    position = peer.position("TEA", final=True)
            expected = fills_in(await witness.ledger("TEA"))
            assert position == witness.position("TEA", MEMBERS["maker"])

    assert bot.fills() == expected
    assert bot.position() == (position.quantity, position.cash)
    assert {fill[3] for fill in expected} >= {MEMBERS["maker"].hex(), MEMBERS["trader"].hex()}
    check_client_ids(bot.batches())


@real_time
async def test_bot_starts_from_the_peers_position_and_rejects_mismatched_state_files(
    tmp_path: Path,
) -> None:
    bot = Bot(tmp_path)
    with trio.fail_after(60):
        async with open_member("witness") as witness, peer_of(bot, witness) as peer:
            await witness.place(tea("sell", "9.50", 3))
            await peer.place(tea("buy", "9.50", 3), client_id=FUTURE_ID)
            async with bot.running() as process:
                await until_quoting(peer, witness)
                await witness.place(gb.MarketOrder("TEA", "buy", quantity=1))
                await until_quoting(peer, witness)
                await bot.stop(process)
            assert bot.position() == (2, Decimal("-28.50") + Decimal("10.06"))
            assert len(bot.fills()) == 1
            assert int(bot.batches()[0]["sent"]) == FUTURE_ID + 1

            async with bot.running(market="JAM") as process:
                assert await process.wait() == 1
            assert "use another folder for JAM" in bot.output()

            (bot.folder / "state.json").unlink()
            async with bot.running() as process:
                assert await process.wait() == 1
            assert "restore both, or use a new folder" in bot.output()
            assert len(bot.fills()) == 1
            assert int(bot.batches()[0]["sent"]) == FUTURE_ID + 1


@real_time
async def test_bot_stops_buying_at_its_position_limit(tmp_path: Path) -> None:
    bot = Bot(tmp_path)

    def sizes() -> dict[str, Decimal]:
        return {order.side: order.remaining for order in peer.orders("TEA") if order.final}

    with trio.fail_after(60):
        async with open_member("witness") as witness, peer_of(bot, witness) as peer:
            await witness.place(tea("sell", "10", 998))
            await peer.place(tea("buy", "10", 998))
            async with bot.running() as process:
                await until(lambda: sizes() == {"buy": 2, "sell": 5}, "it bids up to the limit")
                await witness.place(gb.MarketOrder("TEA", "sell", quantity=5))
                await until(lambda: "position 1000," in bot.output(), "it has read the fill")
                await until(lambda: sizes() == {"sell": 5}, "it only offers")
                await bot.stop(process)
            assert bot.position()[0] == LIMIT


def test_javascript_decimals_match_python_decimals() -> None:
    numbers = ["0", "7", "-0.5", "-3.000", "0.000000000000000001", "9223372036854775807.25"]
    program = """
        import { format, multiply, parse, roundDown, roundUp } from "./decimal.mjs";
        const numbers = JSON.parse(process.env.NUMBERS).map(parse), step = parse("0.1");
        for (const a of numbers) {
          const products = numbers.map((b) => multiply(a, b));
          console.log([roundDown(a, step), roundUp(a, step), ...products].map(format).join(" "));
        }
    """
    command = ["node", "--input-type=module", "--eval", program]
    environment = os.environ | {"NUMBERS": json.dumps(numbers)}
    printed = subprocess.check_output(command, cwd=EXAMPLE, env=environment, text=True)
    with localcontext(prec=100):
        for number, line in zip(map(Decimal, numbers), printed.splitlines(), strict=True):
            rounded = [number.quantize(Decimal("0.1"), way) for way in (ROUND_FLOOR, ROUND_CEILING)]
            products = [number * Decimal(other) for other in numbers]
            assert [*map(Decimal, line.split())] == rounded + products
