"""Without witnesses, each call that needs them names the one to use instead."""

from collections.abc import Awaitable, Callable
from operator import methodcaller
from typing import Any

import pytest
from support.scenario import limit
from support.trio_peers import keypair
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = virtual_time

KEY = keypair(1)
OPEN = gb.Genesis("plain", [gb.Market("ONE")])
CLOSED = gb.Genesis("plain", OPEN.markets, members=[KEY.peer_id], witnesses=[])


async def wait_until_final(peer: gb.Peer) -> None:
    await peer.wait_until_final(await peer.submit(limit()))


async def subscribe(peer: gb.Peer, **options: Any) -> None:
    async with peer.subscribe("ONE", **options):
        pass


@pytest.mark.parametrize("genesis", [OPEN, CLOSED], ids=["open", "closed"])
@pytest.mark.parametrize(
    ("call", "remedy"),
    [
        (lambda peer: peer.place(limit()), "use submit"),
        (wait_until_final, "peer.order(receipt.order_id)"),
        (lambda peer: peer.wait_until_closed("ONE"), "peer.now()"),
        (lambda peer: subscribe(peer, final=True), "update.undone"),
        (lambda peer: subscribe(peer, since=0), "update.undone"),
        *[
            (methodcaller(read, "ONE", final=True), "leave out final")
            for read in ("book", "trades", "fills", "commands", "position", "available")
        ],
        (lambda peer: peer.fills("ONE", since=0), "without since="),
        (lambda peer: peer.ledger("ONE"), "use trades(market), with own=True"),
        (lambda peer: peer.bill("ONE"), "use position"),
        (lambda peer: peer.exposure("ONE"), "use orders and position"),
        (lambda peer: peer.approve(gb.ListMarket(gb.Market("TWO"))), "continue_network"),
        (lambda peer: peer.withdraw_approvals("ONE"), "continue_network"),
        (lambda peer: peer.wait_until_listed("TWO"), "continue_network"),
    ],
)
async def test_refusal_names_the_call_to_use_instead(
    genesis: gb.Genesis, call: Callable[[gb.Peer], Awaitable[object]], remedy: str
) -> None:
    async with gb.open_peer(genesis, KEY) as peer:
        with pytest.raises(gb.NoFinality, match="'plain' has no witnesses") as raised:
            await call(peer)
        assert remedy in str(raised.value)


async def test_invitation_to_a_closed_network_names_the_continuation() -> None:
    async with gb.open_peer(CLOSED, KEY) as peer:
        with pytest.raises(gb.NoFinality, match="continue_network"):
            peer.invite()
