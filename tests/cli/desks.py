"""Users at their prompts, for tests: each has a peer, and hears its news."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

import trio
from support.trio_peers import all_linked, keypair, until

import gossipbook as gb
from gossipbook.cli.common.output import Answer
from gossipbook.cli.prompt.notifications import Notice
from gossipbook.cli.prompt.session import Session

ALICE, BOB, CAROL = keypair(1), keypair(2), keypair(3)
MARKETS = [
    gb.Market("BTC-USD", tick_size="0.5", lot_size="0.1"),
    gb.Market("eth-usd", self_trade="cancel-resting"),
]
MEMBERS = {"alice": ALICE.peer_id, "bob": BOB.peer_id, "carol": CAROL.peer_id}
GENESIS = gb.Genesis("prompt", MARKETS, members=MEMBERS)
SHORT_WAY = gb.Link(latency=(0.001, 0.001))


@dataclass
class Desk:
    """One user at one peer."""

    peer: gb.Peer
    session: Session
    told: list[Notice] = field(default_factory=list)

    async def do(self, line: str) -> Answer:
        return await self.session.answer(line)

    async def says(self, line: str) -> list[str]:
        return [one.text for one in (await self.do(line)).lines]

    def heard(self, *kinds: str) -> list[str]:
        return [one.line.text for one in self.told if not kinds or one.kind in kinds]


@asynccontextmanager
async def desk(
    key: gb.Keypair, genesis: gb.Genesis = GENESIS, **options: Any
) -> AsyncIterator[Desk]:
    told: list[Notice] = []
    async with (
        gb.open_peer(genesis, key, **options) as peer,
        trio.open_nursery() as nursery,
    ):
        session = Session(peer, tell=told.append)
        nursery.start_soon(session.news.watch)
        yield Desk(peer, session, told)
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def linked(
    *keys: gb.Keypair, genesis: gb.Genesis = GENESIS, network: gb.MemoryNetwork | None = None
) -> AsyncIterator[Any]:
    """Members of the genesis, at the addresses that are their names."""
    network = network or gb.MemoryNetwork(link=SHORT_WAY)
    async with AsyncExitStack() as stack:
        desks: list[Desk] = []
        for key in keys:
            name = GENESIS.names[key.peer_id]
            opened = desk(
                key,
                genesis,
                transport=network.transport(name),
                bootstrap=[GENESIS.names[one.peer.peer_id] for one in desks],
                alone=True,
                seed=len(desks),
            )
            desks.append(await stack.enter_async_context(opened))
        await until(lambda: all_linked([one.peer for one in desks]), "all linked")
        yield desks
