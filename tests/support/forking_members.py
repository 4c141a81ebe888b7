"""A market with witnesses on laptops, in which copies of Bob's files sign against each other."""

from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta

import trio
from support.laptops import Laptops, bid
from support.trio_peers import as_unused
from support.users_store import PickledStore

import gossipbook as gb

CLOSES = datetime(2026, 1, 1, tzinfo=UTC) + timedelta(days=3_650)


def final_bids(peer):
    """Return the prices of the final resting bids, ascending."""
    orders = peer.book("TEA", final=True).orders
    return sorted(int(order.price) for order in orders if order.side == "buy")


async def fill_history(peer):
    """Order until all earlier history is pruned."""
    latest_seal = peer.replica.sealed.number
    while peer.replica.checkpoints[0].number <= latest_seal:
        await peer.place(gb.LimitOrder("TEA", "sell", price=99, quantity=1, time_in_force="ioc"))
    await trio.sleep(1)


class Members(Laptops):
    """Ann is a witness, and Bob a plain member. ``peers`` has the running ones."""

    def __init__(self, root, nursery, names, witnesses, patient, users_stores):
        self.keys = {name: gb.Keypair.from_seed(name.encode().ljust(32)) for name in names}
        market = gb.Market("TEA", patient=True, closes=CLOSES) if patient else gb.Market("TEA")
        genesis = gb.Genesis(
            "members",
            [market],
            members=[key.peer_id for key in self.keys.values()],
            witnesses=[self.keys[name].peer_id for name in witnesses],
            checkpoint_every=10,
        )
        super().__init__(root, nursery, genesis)
        self.peers = {}
        self._users_stores = users_stores

    async def start(self, name, *contacts, **options):
        if self._users_stores and name != "ann":
            options["store"] = PickledStore(self.root / name / "db")
        self.peers[name] = await super().start(name, *contacts, **options)
        return self.peers[name]

    async def stop(self, *names):
        await super().stop(*names)
        for name in names:
            del self.peers[name]

    async def restart(self, name, *contacts, **options):
        await self.stop(name)
        return await self.start(name, *contacts, **options)

    async def settle(self, *names):
        """Wait until these peers, or all, agree."""
        await trio.sleep(8)
        with trio.fail_after(120):
            await gb.wait_until_equal([self.peers[name] for name in names or self.peers])

    async def order_from_copy(self, price):
        """Stop Bob, and let a copy of his files place a final bid. Return its receipt."""
        await self.stop("bob")
        self.copy("bob", "spare")
        result = await (await self.start("spare", "ann", alone=True)).place(bid(price))
        await self.stop("spare")
        return result.receipt

    async def start_cut_off(self, name="bob", contact="ann"):
        """Start a peer that signs without any link, until ``network.heal``."""
        self.network.partition([name])
        return await self.start(name, contact, alone=True)

    async def fork(self, sealed_price, void_price, **call):
        """Let Bob's copy and then Bob bid in one place, and wait until Bob has his next log. Return
        the receipts of the final and the void bid.
        """
        sealed = await self.order_from_copy(sealed_price)
        void = await (await self.start_cut_off()).submit(bid(void_price), **call)
        self.network.heal()
        await self.settle()
        return sealed, void

    def reported(self, name="bob", *, is_certain=True):
        """Return the commands that a machine's peers have reported as void, in order."""
        events = self.seen(name, gb.CommandsVoided)
        return [
            command_id
            for event in events
            if event.is_certain == is_certain
            for command_id in event.command_ids
        ]


@asynccontextmanager
async def open_members(root, *others, witnesses=("ann",), patient=False, users_stores=False):
    """Start Ann, Bob and the others, and yield once Bob has a final bid at 1, with client id 1."""
    names = ["ann", "bob", *others]
    async with trio.open_nursery() as nursery:
        members = Members(root, nursery, names, witnesses, patient, users_stores)
        for place, name in enumerate(names):
            (root / name).mkdir()
            members.keys[name].save(root / name / "key")
            await members.start(name, *names[:place], key=as_unused(members.keys[name]))
        await trio.sleep(5)
        members.first = (await members.peers["bob"].place(bid(1), client_id=1)).receipt
        await members.settle()
        yield members
        await members.stop(*members.peers)
