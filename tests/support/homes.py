"""Members on a memory network, by name. Those whose name begins with "home" are behind NAT."""

from contextlib import asynccontextmanager

import trio
from support.scenario import limit
from support.trio_peers import PeerTasks, until

import gossipbook as gb
from gossipbook.util.merkle import hash_bytes

HOMES = ("home1", "home2", "home3", "home4")


def key_of(name):
    return gb.Keypair.from_seed(hash_bytes(name.encode()))


class Group:
    """A network's members. ``group[name]`` returns a running peer."""

    def __init__(self, nursery, members, witnesses, link, seed):
        self.network = gb.MemoryNetwork(seed=seed, link=link)
        self.genesis = gb.Genesis(
            "group",
            [gb.Market("ONE")],
            members=[key_of(name).peer_id for name in members],
            witnesses=[key_of(name).peer_id for name in witnesses],
        )
        self.tasks = PeerTasks(nursery)
        self._names = {key_of(name).peer_id: name for name in members}
        self._seed = seed

    def __getitem__(self, name):
        return self.tasks.running[name]

    async def start(self, name, *bootstrap, **options):
        transport = self.network.transport(name, dialable=not name.startswith("home"))
        opening = gb.open_peer(
            self.genesis,
            key_of(name),
            transport=transport,
            bootstrap=bootstrap,
            seed=self._seed + len(self.tasks.running),
            **options,
        )
        return await self.tasks.begin(name, opening)

    def links(self, name):
        """Return the relay of each link of this peer, by name; None for a direct link."""
        links = self[name].links()
        return {self._names[link.peer_id]: self._names.get(link.via) for link in links}

    async def until_meshed(self, names, within_s=15):
        def is_meshed():
            return all({*names} - {name} <= self.links(name).keys() for name in names)

        await until(is_meshed, f"{names} are linked to each other", within_s=within_s)

    async def final_after(self, name, within_s=60):
        """Place an order, and return the seconds until it is final."""
        began_s = trio.current_time()
        with trio.fail_after(within_s):
            await self[name].place(limit("buy", 1))
        return trio.current_time() - began_s


@asynccontextmanager
async def group_of(members, witnesses=None, *, latency_s=0.025, seed=0):
    """Yield a group with no peer started yet. By default, all members are witnesses."""
    async with trio.open_nursery() as nursery:
        link = gb.Link(latency=(latency_s, latency_s))
        yield Group(nursery, members, witnesses or members, link, seed)
        nursery.cancel_scope.cancel()
