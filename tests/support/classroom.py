"""A class with one witness, whose members trade, leave, return and lose their keys."""

from contextlib import asynccontextmanager
from datetime import timedelta

import trio
from support.scenario import limit
from support.trio_peers import PeerTasks, at_address, keypair

import gossipbook as gb

NUMBERS = {"ann": 1, "bob": 2, "cat": 3, "new bob": 4, "newer bob": 5}
IDS = {name: keypair(number).peer_id for name, number in NUMBERS.items()}
FOUNDERS = {name: IDS[name] for name in ("ann", "bob", "cat")}
CLASS = gb.Genesis(
    "class", [gb.Market("ONE"), gb.Market("TWO")], FOUNDERS, witnesses=[IDS["ann"]]
).changed(checkpoint_every=16)


class Classroom(PeerTasks):
    """Peers by name that keep their stores. Ann is the witness."""

    def __init__(self, nursery, genesis):
        super().__init__(nursery)
        self.network, self.genesis = gb.MemoryNetwork(), genesis
        self.stores = {name: gb.MemoryStore() for name in NUMBERS}

    async def start(self, name, *, dials="ann", **options):
        if name == "ann":
            options = {"alone": True} | options
        addresses = [] if name == dials else [dials]
        options |= {"genesis": self.genesis, "store": self.stores[name], "seed": NUMBERS[name]}
        opening = at_address(self.network, NUMBERS[name], name, *addresses, **options)
        return await self.begin(name, opening)

    async def trade(self, buyer, quantity, price, seller="ann"):
        await self.running[seller].place(limit("sell", price, quantity))
        await self.running[buyer].place(limit("buy", price, quantity))

    async def approve(self, change):
        await self.running["ann"].approve(change)
        await trio.sleep(3)

    async def set_close(self, closes=gb.HALTED):
        await self.approve(gb.ListMarket(gb.Market("ONE", closes=closes)))

    async def reopen(self):
        await self.set_close(self.running["ann"].now() + timedelta(days=1))

    async def replace_key(self, old, new):
        await self.close(old)
        await self.approve(gb.Replace(IDS[old], IDS[new]))
        return await self.start(new)

    async def prune(self):
        for _ in range(5):
            await self.running["ann"].place([gb.MarketOrder("TWO", "buy", quantity=1)] * 16)
            await trio.sleep(1)


@asynccontextmanager
async def classroom(*names, genesis=CLASS):
    async with trio.open_nursery() as nursery:
        room = Classroom(nursery, genesis)
        peers = [await room.start(name) for name in names]
        await trio.sleep(2)
        yield room, *peers
        nursery.cancel_scope.cancel()


async def recover(room):
    """Restart the host ann with a lost store, and return her peer, which dials bob. She gives up on
    cat, unless that runs.
    """
    await room.close("ann")
    room.stores["ann"], is_cat_gone = gb.MemoryStore(), "cat" not in room.running
    return await room.start("ann", dials="bob", alone=False, rejoin=True, accept_loss=is_cat_gone)
