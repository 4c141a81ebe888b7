"""Real peers on a simulated network, and what one of them prints without configured logging."""

import io
from contextlib import AsyncExitStack, asynccontextmanager, redirect_stderr

import trio
from support.protocol_driver import key
from support.shop import ANN, BOB, ORDER
from support.unconfigured import use_log_handlers

import gossipbook as gb

EPOCH_S = 1_800_000_000


class Town(AsyncExitStack):
    """Bob runs. Only the peer that ``start_ann`` opens gives notices."""

    def __init__(self, witnesses, link=None, **terms):
        super().__init__()
        keys = [key(number).peer_id for number in witnesses]
        self.genesis = gb.Genesis("town", [gb.Market("TEA", **terms)], witnesses=keys)
        self.network = gb.MemoryNetwork(seed=1, link=link or gb.Link(latency=0.01))
        self.stderr = io.StringIO()

    async def start(self, number, address, *contacts, skew_s=0, **options):
        transport = self.network.transport(address)
        transport._is_simulated = address != "ann"
        options |= {"transport": transport, "bootstrap": contacts, "seed": 1}
        options["clock"] = lambda: EPOCH_S + skew_s + trio.current_time()
        return await self.enter_async_context(gb.open_peer(self.genesis, key(number), **options))

    async def start_ann(self, contact="bob", **options):
        return await self.start(ANN, "ann", contact, **options)

    @property
    def lines(self):
        return self.stderr.getvalue().splitlines()


@asynccontextmanager
async def open_town(witnesses=(), *, handlers=(), link=None, **terms):
    async with Town(witnesses, link, **terms) as town:
        use_log_handlers(*handlers)
        town.enter_context(redirect_stderr(town.stderr))
        town.bob = await town.start(BOB, "bob", alone=True)
        await town.bob.submit(ORDER)
        yield town
