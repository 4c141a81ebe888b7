"""The prompt commands that show books and trades."""

import trio
from support.virtual_time import virtual_time
from unit.cli.desks import ALICE, BOB, desk, linked

import gossipbook as gb

pytestmark = virtual_time


async def test_book_shows_price_ladder_with_own_orders() -> None:
    async with linked(ALICE, BOB) as (alice, bob):
        for line in ("buy 2 49", "buy 3 49", "buy 15 48", "sell 1 101"):
            await alice.do(line)
        await bob.do("sell 7 51")
        await alice.do("wait entries 5")
        answer = await alice.do("book")
        assert [line.text for line in answer.lines] == [
            "BTC-USD",
            " bid  price  ask  orders  yours",
            "      101.0  1.0       1  #4",
            "       51.0  7.0       1",
            " 5.0   49.0            2  #1 #2",
            "15.0   48.0            1  #3",
        ]
        assert [line.tone for line in answer.lines[2:]] == ["bad", "bad", "good", "good"]
        assert answer.fields["asks"][0] == {"price": "51.0", "quantity": "7.0", "orders": 1}
        assert answer.fields["root"] == alice.peer.book("BTC-USD").root.hex()
        assert (await alice.output("book 1"))[1:3] == [
            "bid  price  ask  orders  yours",
            "      51.0  7.0       1",
        ]
        assert await alice.output("book in eth-usd") == ["eth-usd: the book is empty"]


async def test_trades_command_shows_times_and_order_names() -> None:
    async with desk(ALICE, clock=lambda: 3_661.5 + trio.current_time() * 0) as alice:
        await alice.do("sell 4 49.5")
        await alice.do("buy 1 50")
        await alice.do("buy 2 50")
        answer = await alice.do("trades 1")
        assert [line.text for line in answer.lines] == [
            "BTC-USD: 1 of 2 trades",
            "time (UTC)           price  quantity  taker             maker",
            "1970-01-01 01:01:01   49.5       2.0  #3     buys from  #1",
        ]
        (fields,) = answer.fields["trades"]
        assert fields["time"] == "1970-01-01T01:01:01.500+00:00"
        assert (fields["own_side"], fields["price"]) == ("buy", "49.5")


async def test_own_key_is_you_in_an_open_network() -> None:
    async with desk(ALICE, gb.Genesis("open", [gb.Market("TEA")]), name="alice") as alice:
        await alice.do("sell 4 50")
        await alice.do("buy 1 50")
        assert (await alice.output("trades"))[-1].endswith("#2 (you)  buys from  #1 (you)")
        assert (await alice.output("fills"))[-1].endswith("  you")
