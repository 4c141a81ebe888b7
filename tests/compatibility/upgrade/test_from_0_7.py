"""Release 0.7 links to this version, but passes on no witness's time, and stores no expiries."""

from datetime import timedelta
from pathlib import Path
from types import ModuleType

import pytest
import trio
from compatibility.upgrade.mixed_network import NAMES, RELEASE_0_7, mixed_network
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.util.clocks import default_clock

pytestmark = [pytest.mark.long, virtual_time]

RELEASE = RELEASE_0_7


@pytest.mark.parametrize("offset_s", [-20, 20])
async def test_old_guests_keep_the_time_of_a_witness_with_one_link(old, offset_s, tmp_path):
    clock = default_clock()
    async with mixed_network(old, tmp_path, witnesses=1, latency_s=(0.01, 0.01)) as network:
        for name in ("alice", "carol", "dave"):
            network.transport.set_dialable(name, False)
        await network.start(gb, "alice", clock=lambda: clock() + offset_s)
        await network.start(gb, "bob")
        await network.start(old, "carol", "dave")
        await trio.sleep(30)
        times = [network[name].now().timestamp() - clock() for name in NAMES[:4]]
        assert times == pytest.approx([offset_s] * 4, abs=0.505)
        await network.trade("carol", "dave")


async def test_old_release_reads_closed_orders_that_are_stored_with_their_expiries(
    old: ModuleType, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path, members=["alice"], witnesses=1) as network:
        await network.start(gb, "alice")
        order = gb.LimitOrder("TEA", "buy", price=1, quantity=1, expires=timedelta(hours=1))
        order_id = (await network["alice"].submit(order)).order_id
        await network["alice"].cancel_orders()
        await network.pass_checkpoints("alice", 3)
        await network.start(old, "alice")
        status = network["alice"].order(old.OrderId.parse(str(order_id)))
        assert (status.reason, status.expires) == ("requested", None)
        assert not network["alice"].commands("TEA"), "nothing was pruned"
