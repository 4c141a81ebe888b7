"""A host and its members on laptops that open and close: real folders, in virtual time."""

import random
import shutil
import time
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock

import trio
from campaigns.folders.machines import Machine, Process, without_sockets
from support.permissions import FILE_TICK_S
from support.trio_peers import rejoin_when_asked

import gossipbook as gb
from gossipbook.peer.folder import joining

ORDER = gb.LimitOrder("DEMO", "buy", price=1, quantity=1)


def crossing(price):
    return [gb.LimitOrder("DEMO", side, price=price, quantity=1) for side in ("sell", "buy")]


async def final_prices(peer):
    return [trade.price for trade in await peer.ledger("DEMO")]


class Laptops:
    """Ann founds the market. A witness that asks for the command `rejoin` gets it at once."""

    def __init__(self, folder, nursery):
        self.machines = [
            Machine(name, folder / name, f"127.0.0.1:{port}")
            for port, name in enumerate(["ann", "bob", "cat", "dan"], 7001)
        ]
        self.ann, self.bob, self.cat, self.dan = self.machines
        self.volunteers = ()
        self._network, self._nursery = gb.MemoryNetwork(seed=1), nursery

    async def run(self, machine, opening):
        await self._nursery.start(Process(machine, self._network).run, opening)
        machine.process.start_soon(rejoin_when_asked, machine.process.peer)
        return machine.process.peer

    async def found(self, *guests, market=None):
        """Leave Ann and these guests running."""
        ann, is_volunteer = self.ann, self.ann in self.volunteers
        opening = gb.start_market(ann.folder, market, listen=ann.address, autopilot=is_volunteer)
        self.invitation = (await self.run(ann, opening)).invite(uses=3)
        for guest in guests:
            await self.join(guest)

    async def join(self, machine, **options):
        options.setdefault("autopilot", machine in self.volunteers)
        return await self.run(machine, gb.join_market(self.invitation, machine.folder, **options))

    async def join_without_inviter(self, machine, **options):
        joining.ask_inviter = AsyncMock(side_effect=gb.Unreachable("away"))  # until the club closes
        return await self.join(machine, **options)

    async def start(self, machine, **options):
        options.setdefault("autopilot", machine in self.volunteers)
        others = [other.address for other in self.machines if other.is_running]
        return await self.run(machine, gb.open_folder(machine.folder, bootstrap=others, **options))

    async def stop(self, *machines):
        for machine in machines:
            if machine.is_running:
                await machine.process.stop()

    def copy(self, machine, name):
        """Return a plain copy of a folder."""
        time.sleep(FILE_TICK_S)
        return shutil.copytree(machine.folder, machine.folder.with_name(name))


@asynccontextmanager
async def open_laptops(folder, kind=Laptops):
    with without_sockets(random.Random(1)), trio.fail_after(900):
        async with trio.open_nursery() as nursery:
            club = kind(folder, nursery)
            yield club
            await club.stop(*club.machines)
