"""A restored store makes a call again. It is a repeat only if it was given the same expiry."""

from datetime import UTC, datetime, timedelta

import pytest
import trio
from support.laptops import GENESIS, bid, open_laptops
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = [pytest.mark.long, virtual_time]

HOUR, DAY = timedelta(hours=1), timedelta(days=1)
NOON = datetime(2100, 1, 1, 12, tzinfo=UTC)
CLOSING = GENESIS.changed(markets=[gb.Market("TEA", closes=NOON)])


def order(_, expires):
    return gb.LimitOrder("TEA", "buy", price=5, quantity=2, expires=expires)


def amendment(target, expires):
    return gb.ReplaceOrder(target, reduce_by=1, expires=expires)


@pytest.mark.parametrize(
    ("genesis", "command", "expiries", "lots"),
    [
        (GENESIS, order, (HOUR, HOUR), 11),
        (GENESIS, order, (NOON, NOON), 11),
        (GENESIS, order, (HOUR, None), 13),
        (GENESIS, order, (HOUR, DAY), 13),
        (GENESIS, amendment, (HOUR, HOUR), 8),
        (GENESIS, amendment, (None, HOUR), 7),
        (CLOSING, order, (None, None), 11),  # the close gives each order an expiry
        (CLOSING, order, (HOUR, None), 13),
    ],
)
async def test_second_call_counts_if_its_expiry_differs(tmp_path, genesis, command, expiries, lots):
    async with open_laptops(tmp_path, genesis) as laptops:
        ann = await laptops.start("ann", alone=True)
        bob = await laptops.start("bob", "ann")
        target = (await bob.submit(bid(1, 9), client_id=1)).order_id
        await laptops.stop("bob")
        laptops.copy("bob", "backup")
        receipts = []
        for expires in expiries:
            laptops.copy("backup", "bob")
            laptops.network.partition([ann])
            bob = await laptops.start("bob", "ann", alone=True)
            receipts.append(await bob.submit(command(target, expires), client_id=2))
            laptops.network.heal()
            await trio.sleep(10)
            await gb.wait_until_equal([ann, bob])
            retried = await bob.submit(command(target, expires), client_id=2)
            await laptops.stop("bob")
        assert sum(order.quantity for order in ann.book("TEA").orders) == lots
        counted = receipts[0] if expiries[0] == expiries[1] else receipts[1]
        assert retried.command_id == counted.command_id
