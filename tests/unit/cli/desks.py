"""Test fixtures for the prompt: a peer, its session, and the notices that it has published."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from datetime import timedelta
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
GENESIS = gb.Genesis("prompt", MARKETS, members=MEMBERS, witnesses=MEMBERS.values())
ITEMS = gb.Market("ITEM/*", family=True)
SLOTS = gb.Market("CPU/*", every=timedelta(minutes=15), ahead=4, funds=gb.Funds(8, 500))
FAMILIES = gb.Genesis("families", [ITEMS, SLOTS], members=MEMBERS, witnesses=[ALICE.peer_id])
FAST_LINK = gb.Link(latency=(0.001, 0.001))


@dataclass
class Desk:
    """One user's peer and prompt session."""

    peer: gb.Peer
    session: Session
    notices: list[Notice] = field(default_factory=list)

    async def do(self, line: str) -> Answer:
        return await self.session.answer(line)

    async def output(self, line: str) -> list[str]:
        return [shown.text for shown in (await self.do(line)).lines]

    def notice_texts(self, *kinds: str) -> list[str]:
        return [notice.line.text for notice in self.notices if not kinds or notice.kind in kinds]


@asynccontextmanager
async def desk(
    key: gb.Keypair, genesis: gb.Genesis = GENESIS, **options: Any
) -> AsyncIterator[Desk]:
    notices: list[Notice] = []
    async with (
        gb.open_peer(genesis, key, **options) as peer,
        trio.open_nursery() as nursery,
    ):
        session = Session(peer, notify=notices.append)
        nursery.start_soon(session.news.watch)
        yield Desk(peer, session, notices)
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def linked(
    *keys: gb.Keypair, genesis: gb.Genesis = GENESIS, network: gb.MemoryNetwork | None = None
) -> AsyncIterator[Any]:
    """Open a peer and a prompt session for each member, and link the peers to each other."""
    network = network or gb.MemoryNetwork(link=FAST_LINK)
    async with AsyncExitStack() as stack:
        desks: list[Desk] = []
        for key in keys:
            name = _address_of(key.peer_id)
            opened = desk(
                key,
                genesis,
                transport=network.transport(name),
                bootstrap=[_address_of(other.peer.peer_id) for other in desks],
                alone=True,
                seed=len(desks),
            )
            desks.append(await stack.enter_async_context(opened))
        await until(lambda: all_linked([other.peer for other in desks]), "all linked")
        yield desks


def _address_of(key: gb.PeerId) -> str:
    return GENESIS.names.get(key, f"peer-{key.hex()[:8]}")
