"""Real peers with default options, whose machines are stopped, copied, restored and rebooted."""

import shutil
from contextlib import asynccontextmanager

import trio

import gossipbook as gb
from gossipbook.gossip.signing.pens import SimulatedPens

GENESIS = gb.Genesis("laptops", [gb.Market("TEA")])


def bid(price, quantity=1):
    return gb.LimitOrder("TEA", "buy", price=price, quantity=quantity)


def ask(price, quantity=1):
    return gb.LimitOrder("TEA", "sell", price=price, quantity=quantity)


def bids_at(peer):
    """Return the prices of the resting bids, ascending."""
    return sorted(int(order.price) for order in peer.book("TEA").orders if order.side == "buy")


def log_count(peer, key):
    return len([*peer.replica.key_logs.of(key)])


class Laptops:
    """Each name has a folder with a key file and a store, and an address."""

    def __init__(self, root, nursery, genesis):
        self.root, self.genesis = root, genesis
        self.network = gb.MemoryNetwork(seed=1, link=gb.Link(latency=0.02))
        self.events = {}
        """The events of each name's peers."""
        self._nursery = nursery
        self._stops = {}

    async def start(self, name, *contacts, key=None, dialable=True, **options):
        folder = self.root / name
        folder.mkdir(exist_ok=True)
        transport = self.network.transport(name, dialable=dialable)
        options = {"store": folder / "db", "transport": transport, "bootstrap": contacts} | options
        stop, stopped = self._stops[name] = trio.Event(), trio.Event()

        async def record(events):
            async for event in events:
                self.events.setdefault(name, []).append(event)

        async def run(task_status):
            opening = gb.open_peer(self.genesis, key or folder / "key", **options)
            async with opening as peer, peer.events() as events, trio.open_nursery() as nursery:
                nursery.start_soon(record, events)
                task_status.started(peer)
                await stop.wait()
                nursery.cancel_scope.cancel()
            stopped.set()

        return await self._nursery.start(run)

    async def stop(self, *names):
        for name in names:
            stop, stopped = self._stops.pop(name)
            stop.set()
            await stopped.wait()

    def copy(self, name, to):
        """Give the stopped machine ``to`` the files of another, and no others."""
        shutil.rmtree(self.root / to, ignore_errors=True)
        shutil.copytree(self.root / name, self.root / to)

    def lose_store(self, name):
        for path in (self.root / name).glob("db*"):
            path.unlink()

    def reboot(self):
        """Empty the memory of all stopped machines."""
        self.network._pens = SimulatedPens()

    def seen(self, name, kind):
        return [event for event in self.events.get(name, ()) if isinstance(event, kind)]


@asynccontextmanager
async def open_laptops(root, genesis=GENESIS):
    async with trio.open_nursery() as nursery:
        laptops = Laptops(root, nursery, genesis)
        yield laptops
        await laptops.stop(*laptops._stops)
