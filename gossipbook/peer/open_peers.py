"""``open_peers``: several running peers on an in-memory network, for tests and experiments."""

import logging
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack
from typing import Any

import trio

from gossipbook.errors import NotConverged, UsageError
from gossipbook.genesis import Genesis
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.identity import Keypair
from gossipbook.log.verification import Verifier
from gossipbook.peer.core.stand_ins import dependence_on_keys, joined_by
from gossipbook.peer.opening import open_peer
from gossipbook.peer.peer import POLL_S, Peer
from gossipbook.transport.link_model import Links
from gossipbook.transport.memory import MemoryNetwork
from gossipbook.util.contexts import single_use_context
from gossipbook.util.merkle import hash_bytes
from gossipbook.util.plain import plain_arguments
from gossipbook.util.trio_only import require_trio

LINK_TIMEOUT_S = 60
"""The time limit for the peers to link and catch up."""

log = logging.getLogger("gossipbook.peer")


@plain_arguments
@single_use_context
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
    """Run ``count`` peers, linked and caught up, for the duration of an ``async with`` block::

        async with gb.open_peers(genesis, 3, witnesses=3) as peers:
            await peers[0].place(gb.LimitOrder("TEA", "sell", price=5, quantity=1))

    - ``network``: the ``MemoryNetwork`` that they share. By default a new one, with this ``link``
      and ``seed``.
    - ``witnesses``: how many of the peers, counted from the first, are witnesses.
    - ``keypairs``: the keys of the first peers. All other keys are derived from the seed.
    - ``options``: passed to ``open_peer`` for every peer.

    A test does not have the secret keys of a real network's members, so the new peers replace those
    members. The first peers replace the witnesses of the genesis. ``peers[0].genesis`` is the
    resulting network. With ``keypairs``, the members are unchanged. Funds that the genesis assigns
    to keys also pass to the peers; ``gossipbook.sim.peer_key`` refers to a peer's key.

    Under trio's MockClock, no real time passes. Raises NotConverged if the peers are not linked
    within a minute. Also raises UsageError and everything that ``open_peer`` raises.
    """
    require_trio("gossipbook.open_peers", "use gossipbook.aio.open_peers, with the same arguments")
    check_peer_counts(genesis, count, witnesses, function="open_peers")
    if network is not None and link is not None:
        raise UsageError(
            "link= cannot be combined with network=; call network.set_link(link) instead"
        )
    if options.get("store") is not None and count > 1:
        raise UsageError(
            "several peers cannot share one store=; open each peer with open_peer and its own store"
        )
    network = network or MemoryNetwork(seed=seed, link=link)
    transports = [network.transport() for _ in range(count)]
    keys = [
        keypairs[index] if index < len(keypairs) else _keypair(seed, transport.address)
        for index, transport in enumerate(transports)
    ]
    for key in keys[len(keypairs) :]:
        network._pens.put(key.peer_id)  # the key is new in this network, so it writes its first log
    if not keypairs and (warning := dependence_on_keys(genesis, keys)):
        log.warning("%s", warning)
    genesis = joined_by(genesis, keys, witnesses, stand_in=not keypairs)
    options = {"verifier": Verifier(), **options}
    async with AsyncExitStack() as stack:
        peers = list[Peer]()
        for index, (keypair, transport) in enumerate(zip(keys, transports, strict=True)):
            opening = open_peer(
                genesis,
                keypair,
                transport=transport,
                bootstrap=[other.address for other in transports[:index]],
                alone=True,
                seed=1_000 * seed + index,
                **options,
            )
            peer = await stack.enter_async_context(opening)
            if peer._runtime is not None:
                peer._runtime.stop.hands_over = False
            peers.append(peer)
        await wait_until_linked(peers, options.get("config") or GossipConfig())
        yield peers


def check_peer_counts(genesis: Genesis, count: int, witnesses: int, *, function: str) -> None:
    """Raise UsageError unless the genesis and the numbers of peers and witnesses are valid.
    ``function`` is the caller's name, for the error message.
    """
    if type(count) is not int or count < 1:
        raise UsageError(f"{function}(genesis, {count!r}): give a number of peers, 1 or more")
    if not isinstance(genesis, Genesis):
        raise UsageError(f"{function}({genesis!r}, ...): the first argument must be a Genesis")
    if type(witnesses) is not int or not 0 <= witnesses <= count:
        raise UsageError(
            f"witnesses={witnesses!r} of {count} peers; give a number from 0 to {count}"
        )


async def wait_until_linked(
    peers: Sequence[Peer], config: GossipConfig, *, behind_nat: bool = False
) -> None:
    """Wait until every peer has enough links and has caught up. With ``behind_nat``, some peers
    cannot be dialled, so one link each is enough.
    """
    links = min(1, len(peers) - 1) if behind_nat else len(peers) - 1
    if links > config.link_target:  # each peer dials only half of its links itself
        links = max(1, config.link_target // 2)
    with trio.move_on_after(LINK_TIMEOUT_S):
        while not all(len(peer.peers()) >= links and peer.caught_up for peer in peers):
            await trio.sleep(POLL_S)
        return
    linked = [len(peer.peers()) for peer in peers]
    behind = sum(not peer.caught_up for peer in peers)
    raise NotConverged(
        f"the peers are not ready after {LINK_TIMEOUT_S} s: their link counts are {linked} (each "
        f"needs {links}), and {behind} of the peers have not caught up; check for a partition or a "
        "lossy link"
    )


def _keypair(seed: int, address: str) -> Keypair:
    """Derive a key from the seed and the address. The address gives different keys to peers that
    join the same network later.
    """
    return Keypair.from_seed(
        hash_bytes(b"gossipbook test key", repr(seed).encode(), address.encode())
    )
