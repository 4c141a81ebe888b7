"""A club trades for twelve weeks, on laptops that are mostly closed.

    python examples/club_season.py
    python examples/club_season.py --attendance 0.8

Each week has a patient market, in which an order counts however late it reaches the host, until she
halts it. Members order at home, with nobody else online. On Friday evening they meet, and Ann, the
host, halts the week's market and announces its result. During the season two members join, one gets
more funds, and one is removed. docs/guides/hosting.md explains the rules.

Each laptop is a member's folder with default settings, and links over TLS on loopback. Only the
time is virtual. Its 300 starts of a peer take a minute or two.
"""

import argparse
import logging
import random
import tempfile
from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack, asynccontextmanager, chdir
from datetime import UTC, datetime, timedelta

import trio
from trio.testing import MockClock

import gossipbook as gb
from gossipbook.market_data import Position

GUESTS = ["bob", "cat", "dan", "eve", "fay", "gus", "hal", "ida", "jon", "kim", "leo"]
NEWCOMERS = {3: "mia", 7: "ned"}  # by week
GRANT_WEEK, REMOVAL_WEEK, WEEKS = 5, 9, 12
LISTED_AHEAD = 3  # weeks, since a member can order only in the markets that it has heard of
START = datetime(2026, 1, 1, tzinfo=UTC)  # a Thursday, at which virtual time begins


def symbol(week: int) -> str:
    return f"W{week:02}"


def friday(week: int) -> datetime:
    """Return the time at which a week's market closes. The club meets an hour later."""
    return START + timedelta(weeks=week, days=1, hours=18)


def market(week: int) -> gb.Market:
    funds = gb.Funds(quantity=10, cash=1_000)
    return gb.Market(symbol(week), funds=funds, closes=friday(week), patient=True)


async def main(attendance: float) -> None:
    chance = random.Random(1)
    members = ["ann", *GUESTS]
    announced: dict[int, dict[str, Position]] = {}
    wanted = counted = 0

    async with gb.start_market("ann", market(1), listen="127.0.0.1:0") as ann:
        for week in range(2, LISTED_AHEAD + 1):
            await ann.approve(gb.ListMarket(market(week)), wait=True)
        for name in GUESTS:
            await welcome(ann, name)

    for week in range(1, WEEKS + 1):
        orders = []
        for hours, name in enumerate(chance.sample(members, len(members))):
            await sleep_until(friday(week) - timedelta(days=5) + timedelta(hours=8 * hours))
            orders.append(await order_at_home(name, week, chance))

        await sleep_until(friday(week) + timedelta(hours=1))
        present = [name for name in members[1:] if chance.random() < attendance]
        async with meeting(present) as (ann, *_):
            # Without force, the halt is refused while an absent member may still hold orders.
            halt = gb.ListMarket(gb.Market(symbol(week), closes=gb.HALTED))
            await ann.approve(halt, wait=True, force=len(present) < len(members) - 1)
            announced[week] = {name: await ann.bill(symbol(week), member=name) for name in members}

            in_time = sum(1 for order_id in orders if has_counted(ann, order_id))
            traded = sum(bill.bought for bill in announced[week].values())
            print(f"{symbol(week)}: {in_time} of {len(orders)} orders count, {traded} lots traded")
            wanted, counted = wanted + len(orders), counted + in_time
            await administer(ann, week, members)

    print(f"{counted} of {wanted} orders have counted ({counted / wanted:.0%})")
    await sleep_until(friday(WEEKS + 1))
    async with meeting(members[1:]) as peers:  # this brings in the last of the late orders
        for peer in peers:
            for week, bills in announced.items():
                assert bills == {name: await peer.bill(symbol(week), member=name) for name in bills}
    print(f"all {len(members)} members hold the {len(announced)} results as they were announced")


async def order_at_home(name: str, week: int, chance: random.Random) -> gb.OrderId | None:
    """Open one laptop, order, and close it. Return None if it has not heard of the market."""
    side: gb.Side = chance.choice(["buy", "sell"])
    price = chance.randint(45, 60) if side == "buy" else chance.randint(40, 55)
    order = gb.LimitOrder(symbol(week), side, price=price, quantity=chance.randint(1, 10))
    async with gb.open_folder(name) as peer:
        if not peer.genesis.lists(order.market):
            return None
        receipt = await peer.submit(order)  # `place` would wait for the meeting
        return receipt.order_id


@asynccontextmanager
async def meeting(guests: Iterable[str]) -> AsyncIterator[list[gb.Peer]]:
    """Open the laptops of Ann and her guests, which exchange all that they hold."""
    async with AsyncExitStack() as laptops:
        ann = await laptops.enter_async_context(gb.open_folder("ann"))
        peers = [ann]
        for name in guests:
            laptop = gb.open_folder(name, bootstrap=[str(ann.address)])
            peers.append(await laptops.enter_async_context(laptop))
        await gb.wait_until_equal(peers)
        yield peers
        await gb.wait_until_equal(peers)  # everybody takes the news home


async def administer(ann: gb.Peer, week: int, members: list[str]) -> None:
    """List a further market, and make this week's changes of members and funds."""
    keys = {name: key for key, name in ann.all_names.items()}
    if week + LISTED_AHEAD <= WEEKS:
        await ann.approve(gb.ListMarket(market(week + LISTED_AHEAD)), wait=True)
    if week in NEWCOMERS:
        await welcome(ann, NEWCOMERS[week])
        members.append(NEWCOMERS[week])
        print(f"  {NEWCOMERS[week]} joins")
    if week == GRANT_WEEK:
        grant = gb.Market(symbol(week + 1), funds={keys["bob"]: gb.Funds(quantity=10, cash=1_500)})
        await ann.approve(gb.ListMarket(grant), wait=True)
        print(f"  bob has {ann.available(grant.symbol, 'bob')} for {grant.symbol}")
    if week == REMOVAL_WEEK:
        await ann.approve(gb.Remove(keys["kim"]), wait=True)
        members.remove("kim")
        print("  kim is removed")


async def welcome(ann: gb.Peer, name: str) -> None:
    """Create a new member's folder, which then holds the markets that are listed so far."""
    async with gb.join_market(ann.invite(), name) as guest:
        await gb.wait_until_equal([ann, guest])


def has_counted(ann: gb.Peer, order_id: gb.OrderId | None) -> bool:
    order = ann.order(order_id) if order_id else None
    return order is not None and order.state != "rejected"


async def sleep_until(time: datetime) -> None:
    await trio.sleep_until((time - START).total_seconds())


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="A club trades for twelve weeks.")
    parser.add_argument("--attendance", type=float, default=1, help="a guest's chance, 0 to 1")
    attendance = parser.parse_args().attendance
    if not 0 <= attendance <= 1:
        parser.error(f"--attendance {attendance} is not a chance; give 0 to 1, such as 0.8")
    # Each laptop would warn that its order has not reached anybody yet.
    logging.getLogger("gossipbook").setLevel(logging.ERROR)
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        # The clock skips ahead whenever all peers and their sockets have been idle for 2 ms.
        trio.run(main, attendance, clock=MockClock(autojump_threshold=0.002))
