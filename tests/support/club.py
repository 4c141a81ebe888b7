"""A market of real peers that all run the autopilot, for tests in virtual time."""

from contextlib import asynccontextmanager

import trio
from support.protocol_driver import key

import gossipbook as gb
from gossipbook import testing
from gossipbook.gossip.overlay.status_flags import StatusFlag

TEA = gb.Market("TEA")
GENESIS = gb.Genesis("club", [TEA], [key(1).peer_id], witnesses=[key(1).peer_id], quorum="majority")
ORDER = gb.LimitOrder("TEA", "buy", price=5, quantity=1)


@asynccontextmanager
async def club(size, *, witnesses=1, autopilot=True, **options):
    opening = testing.open_cluster(
        GENESIS, size, witnesses=witnesses, autopilot=autopilot, **options
    )
    async with opening as cluster:
        await trio.sleep(10)
        yield cluster


def seated(cluster, at=0):
    witnesses = cluster.peers[at].membership.witnesses
    return [index for index, peer in enumerate(cluster.peers) if peer.peer_id in witnesses]


async def place_promptly(peer):
    with trio.fail_after(2):
        await peer.place(ORDER)


def volunteers(cluster, at=0):
    """Return the peers that tell the peer ``at`` that they volunteer."""
    links = cluster.peers[at].running.links
    keys = [link.peer_id for link in links if link.has(StatusFlag.VOLUNTEER)]
    return [index for index, peer in enumerate(cluster.peers) if peer.peer_id in keys]
