"""Several live peers on a network in memory, opened in one line: for tests and experiments."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

import trio

from gossipbook.errors import NotConverged, UsageError
from gossipbook.genesis import Genesis
from gossipbook.gossip.config import GossipConfig
from gossipbook.identity import Keypair
from gossipbook.log.verification import Verifier
from gossipbook.merkle import hash_bytes
from gossipbook.peer.peer import POLL_S, Peer, open_peer
from gossipbook.replica.stand_ins import joined_by
from gossipbook.transport.link_model import Links
from gossipbook.transport.memory import MemoryNetwork

PATIENCE_S = 60
"""The time in which the peers have to find each other."""


@asynccontextmanager
async def open_peers(
    genesis: Genesis,
    count: int,
    *,
    network: MemoryNetwork | None = None,
    link: Links | None = None,
    seed: int = 0,
    keypairs: Sequence[Keypair] = (),
    witnesses: int = 0,
    **options: Any,
) -> AsyncIterator[list[Peer]]:
    """``count`` running peers, linked and caught up, for the length of the ``async with`` block::

        async with gb.open_peers(genesis, 3, witnesses=3) as peers:
            await peers[0].place(gb.LimitOrder("TEA", "sell", price=5, quantity=1))

    - ``network``: the ``MemoryNetwork`` that they share. By default a new one, with this ``link``
      and ``seed``.
    - ``witnesses``: so many peers, from the first, are witnesses and agree on what is final.
    - ``keypairs``: the keys of the first peers. All other keys come from the seed.
    - ``options``: those of ``open_peer``, for every peer.

    Tests do not have the secret keys of a real network's members, so the peers stand in for them:
    they become the members, and the first of them the witnesses, as many as there were.
    ``peers[0].genesis`` is the network that results. With ``keypairs`` the members stay as they
    are. Funds by key pass to the peers, too; ``gossipbook.sim.peer_key`` names a peer's key.

    Under trio's MockClock no real time passes. Raises UsageError, NotConverged if the peers do not
    find each other within a minute, and what ``open_peer`` raises.
    """
    check_peer_counts(genesis, count, witnesses, function="open_peers")
    if network is not None and link is not None:
        raise UsageError("link=... is for a new network; call network.set_link(link) for this one")
    if options.get("store") is not None and count > 1:
        raise UsageError("store=... is for one peer; open each with open_peer and its own store")
    network = network or MemoryNetwork(seed=seed, link=link)
    transports = [network.transport() for _ in range(count)]
    keys = [
        keypairs[index] if index < len(keypairs) else _keypair(seed, transport.address)
        for index, transport in enumerate(transports)
    ]
    genesis = joined_by(genesis, keys, witnesses, stand_in=not keypairs)
    options = {"verifier": Verifier(), **options}
    async with AsyncExitStack() as stack:
        peers = [
            await stack.enter_async_context(
                open_peer(
                    genesis,
                    keypair,
                    transport=transport,
                    bootstrap=[other.address for other in transports[:index]],
                    alone=True,
                    seed=1_000 * seed + index,
                    **options,
                )
            )
            for index, (keypair, transport) in enumerate(zip(keys, transports, strict=True))
        ]
        await find_each_other(peers, options.get("config") or GossipConfig())
        yield peers


def check_peer_counts(genesis: Genesis, count: int, witnesses: int, *, function: str) -> None:
    """Raise UsageError unless these arguments of ``function`` describe a network."""
    if type(count) is not int or count < 1:
        raise UsageError(f"{function}(genesis, {count!r}): give a number of peers, 1 or more")
    if not isinstance(genesis, Genesis):
        raise UsageError(f"{function}({genesis!r}, ...): the first argument is a Genesis")
    if type(witnesses) is not int or not 0 <= witnesses <= count:
        raise UsageError(f"witnesses={witnesses!r} of {count} peers; give 0 to {count}")


async def find_each_other(
    peers: Sequence[Peer], config: GossipConfig, *, behind_nat: bool = False
) -> None:
    """Wait until each has its links, and nothing that another holds is missing. ``behind_nat``:
    some cannot be dialled, so one link is enough."""
    links = min(1, len(peers) - 1) if behind_nat else len(peers) - 1
    if links > config.link_target:  # then each dials half of its links, and waits for the others
        links = max(1, config.link_target // 2)
    with trio.move_on_after(PATIENCE_S):
        while not all(len(peer.peers()) >= links and peer.caught_up for peer in peers):
            await trio.sleep(POLL_S)
        return
    linked, behind = [len(peer.peers()) for peer in peers], sum(not one.caught_up for one in peers)
    raise NotConverged(
        f"after {PATIENCE_S} s the peers have {linked} links, {links} are wanted; {behind} have "
        "not caught up; look for a partition, or a link that loses too much"
    )


def _keypair(seed: int, address: str) -> Keypair:
    """A key for an address. More peers on the same network have other addresses, and so other
    keys."""
    return Keypair.from_seed(
        hash_bytes(b"gossipbook test key", repr(seed).encode(), address.encode())
    )
