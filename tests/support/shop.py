"""Numbered peers of one market on a memory network, for stories about lost stores."""

import trio
from support.protocol_driver import key

import gossipbook as gb

ANN, BOB, VISITOR = 1, 2, 3
ORDER = gb.LimitOrder("TEA", "buy", price=1, quantity=1)


class Shop:
    def __init__(self, **terms):
        self.genesis = gb.Genesis("shop", [gb.Market("TEA")], **terms)
        self.network = gb.MemoryNetwork(seed=1, link=gb.Link(latency=(0.01, 0.03)))

    def open(self, number, *contacts, key_path=None, **options):
        transport = self.network.transport(f"at-{number}")
        bootstrap = [f"at-{contact}" for contact in contacts]
        options |= {"transport": transport, "bootstrap": bootstrap, "seed": number}
        return gb.open_peer(self.genesis, key_path or key(number), **options)

    async def trade_and_leave(self, bob):
        """Ann gives Bob one entry. After her goodbye, he redials her in 30 s."""
        async with self.open(ANN, alone=True) as ann:
            await ann.submit(ORDER)
            await gb.wait_until_equal([ann, bob])


async def seconds_to_submit(peer):
    began = trio.current_time()
    await peer.submit(ORDER)
    return trio.current_time() - began
