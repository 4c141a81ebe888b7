"""A custom store that was written for the first release works with a peer of this version."""

from __future__ import annotations

from datetime import timedelta
from pathlib import Path

import trio
from compatibility.released.contents import contents
from compatibility.released.users_store import PickledStore
from compatibility.released.write import CLUB, IDS, KEYS, limit
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = virtual_time


async def test_custom_store_persists_orders_checkpoints_and_members_across_restarts(
    tmp_path: Path,
) -> None:
    store, order_ids, checkpoints = PickledStore(tmp_path / "store"), list[str](), set[str | None]()
    held = None
    for run in range(4):
        async with gb.open_peer(CLUB, KEYS["alice"], store=store, alone=True) as alice:
            assert held in (None, contents(alice, order_ids)), "the restart preserves the state"
            for client_id in range(10 * run + 1, 10 * run + 8):
                orders = limit("sell", "60", "1"), limit("buy", "60", "1")
                receipts = await alice.submit(orders, client_id=client_id)
                await alice.wait_until_final(receipts[-1])
            assert await alice.submit(orders, client_id=client_id) == receipts, "placed once"
            resting = limit("buy", str(run + 1), "1", expires=timedelta(days=9))
            order_ids.append(str((await alice.submit(resting)).order_id))
            if run == 1:
                await alice.approve(gb.Remove(IDS["carol"]))
            await trio.sleep(2)
            checkpoints.add(alice.checkpoint)
        async with gb.open_peer(CLUB, KEYS["alice"], store=store, alone=True) as alice:
            held = contents(alice, order_ids)
            assert [order.remaining for order in alice.orders()] == [1] * (run + 1)
            assert (IDS["carol"] in alice.membership.members) == (run < 1)
    assert len(checkpoints) == 4 and None not in checkpoints
