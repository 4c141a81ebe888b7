"""``start_market`` and ``join_market``: prepare a member's folder, and run its peer."""

import logging
import os
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from inspect import signature
from pathlib import Path
from typing import Any, Literal

import trio

from gossipbook.errors import IdentityForked, Unreachable, UsageError
from gossipbook.folder.founding import DEFAULT_MARKET, Founder, found
from gossipbook.folder.held_store import HeldStore
from gossipbook.folder.joining import IF_MOVED, RETURN_S, catch_up, present_invitation
from gossipbook.folder.member_folder import MemberFolder
from gossipbook.folder.route_transport import RouteTransport
from gossipbook.folder.saved_address import choose_address
from gossipbook.genesis import Genesis, Market
from gossipbook.genesis.member_names import name_key, normalized_name
from gossipbook.identity import Keypair
from gossipbook.peer.invitation import Invitation
from gossipbook.peer.opening import open_peer
from gossipbook.peer.peer import Peer, parse_addresses
from gossipbook.transport.address import parse
from gossipbook.transport.tls import TlsTransport
from gossipbook.util.contexts import single_use_context
from gossipbook.util.plain import plain_arguments
from gossipbook.util.trio_only import require_trio

UNLINKED_S = 20.0
"""How long a member waits for a link, which lets it outlast a restart of the host."""

log = logging.getLogger("gossipbook.peer")


@plain_arguments
@single_use_context
async def start_market(
    folder: str | os.PathLike[str],
    market: Market | None = None,
    *,
    listen: str,
    advertise: str | None = None,
    name: str | None = None,
    **peer_options: Any,
) -> AsyncIterator[Peer]:
    """Start a market or resume it, and run its founder's peer, as `gossipbook start` does::

        async with gb.start_market("ann", gb.Market("KWH"), listen="0.0.0.0:7000") as peer:
            print(peer.invite(uses=10))
            await trio.sleep_forever()

    The founder is the only witness, so trades become final only while this peer runs.

    - ``folder`` holds the key, the network file and the store. The first call creates it, and later
      calls resume it, also after a cancellation or a crash at any point.
    - ``market`` is what is traded; by default DEMO, with a tick size of 0.01 and up to 10,000 open
      orders. To resume, omit it or pass that of the first call. ``ListMarket`` changes a market.
    - ``listen`` and ``advertise`` are those of ``TlsTransport``. Port 0 means the folder's last
      port if that is free, and otherwise any.
    - ``name`` is the founder's name in a new market; by default the folder's name.
    - ``peer_options`` are those of ``open_peer``, except ``store`` and ``transport``.

    If the folder was copied or its store is lost, a warning is logged, and the peer signs only once
    a member has confirmed its log (docs/operations/recovery.md). Errors and closing are as for
    ``open_peer``.
    """
    _check_call("start_market", peer_options, fixed={"store", "transport"})
    if not isinstance(market, Market | None):
        raise UsageError(f'invalid market {market!r:.80}; pass one Market, as in gb.Market("KWH")')
    files = _member_folder(folder, name)
    parse(listen, port_zero=True)  # None would mean all addresses
    listen, advertise = choose_address(files, listen=listen, advertise=advertise)
    transport = TlsTransport(listen, advertise=advertise)
    genesis = await found(files, market or DEFAULT_MARKET, name)
    if market is not None:
        _require_same_market(files, genesis, market)
    alone = peer_options.get("alone")
    rejoin = peer_options.get("rejoin", False) or alone is False
    examine = partial(Founder.examine, files, alone=bool(alone), rejoin=rejoin)
    founder = await trio.to_thread.run_sync(examine)
    if founder.advice:
        log.warning("%s", "\n".join(founder.advice).replace("--alone", "alone=True"))
    async with _open(founder.open_peer, files, transport=transport, **peer_options) as peer:
        _warn_of_other_name(peer, name)
        yield peer


@plain_arguments
@single_use_context
async def join_market(
    invitation: str,
    folder: str | os.PathLike[str],
    *,
    listen: str | Literal[False] | None = None,
    name: str | None = None,
    **peer_options: Any,
) -> AsyncIterator[Peer]:
    """Join a market or return to it, and run the member's peer, as `gossipbook join` does::

        async with gb.join_market(invitation, "bob") as peer:
            await peer.place(gb.LimitOrder("KWH", "buy", price=50, quantity=3))

    - ``invitation`` comes from ``Peer.invite`` or the command line. A member can return with one
      that has ended, and needs a new one only if the inviter's address has changed.
    - ``folder`` holds the key, the network file and the store. The first call creates it, and later
      calls resume it, also after a cancellation or a crash at any point.
    - ``listen`` is that of ``TlsTransport``, or False to only dial. By default the peer listens at
      the local address that leads to the inviter, on the folder's last port if that is free.
    - ``name`` is a new member's name; by default the folder's name.
    - ``peer_options`` are those of ``open_peer``, except ``store``, ``transport``, ``alone`` and
      ``rejoin``.

    The block begins once the peer is admitted, has caught up and can submit. Admission may need
    other witnesses, so use a timeout; the reason for a wait is logged as a warning.

    Raises UsageError if the inviter refuses, and NotAMember if the folder's key is retired. Raises
    Unreachable if the inviter does not answer a new guest, or if no peer answers a member for 20 s;
    the call can then be repeated. Other errors and closing are as for ``open_peer``.
    """
    _check_call("join_market", peer_options, fixed={"store", "transport", "alone", "rejoin"})
    parsed, files = Invitation.parse(invitation), _member_folder(folder, name)
    transport: TlsTransport = RouteTransport(files, parsed.address)
    if listen is not None:
        transport = TlsTransport(None if listen is False else listen)
    others = parse_addresses(transport, peer_options.get("bootstrap", ()))
    checkpoint = await present_invitation(parsed, files, name, log.warning)
    peer_options.update(
        bootstrap=[str(parsed.address), *map(bytes.decode, others)],
        rejoin=True,  # the network has run before, so an empty store is never a first start
        checkpoint=peer_options.get("checkpoint") or checkpoint,
    )
    async with _open(open_peer, files, transport=transport, **peer_options) as peer:
        await _wait_until_ready(peer, files, parsed)
        _warn_of_other_name(peer, name)
        yield peer


def _check_call(function: str, options: dict[str, Any], *, fixed: set[str]) -> None:
    """Raise UsageError outside trio or for an unknown option, before anything is created."""
    require_trio(
        f"gossipbook.{function}", f"use gossipbook.aio.{function}, with the same arguments"
    )
    allowed = signature(open_peer).parameters.keys() - {"genesis", "keypair", *fixed}
    if unknown := options.keys() - allowed:
        raise UsageError(
            f"{function} takes no {min(unknown)}=; peer options are {', '.join(sorted(allowed))}"
        )


def _member_folder(folder: str | os.PathLike[str], name: str | None) -> MemberFolder:
    if not isinstance(folder, str | os.PathLike) or not folder:
        raise UsageError(f'invalid folder {folder!r:.80}; pass a path, such as "ann"')
    path = Path(folder).absolute()  # the program may change its working directory
    return MemberFolder.find(path) if name is None else MemberFolder(path)


def _require_same_market(folder: MemberFolder, genesis: Genesis, market: Market) -> None:
    members = {name: key for key, name in genesis.names.items()}  # funds may be given by name
    if Genesis(genesis.name, [market], members).markets[0] != genesis.markets[0]:
        raise UsageError(
            f"{folder.path} holds a market that began with other terms: {genesis.markets[0]!r}. "
            "Omit the market to resume it, and approve a ListMarket to change it; or use another "
            "folder"
        )


def _open(
    opener: Callable[..., AbstractAsyncContextManager[Peer]], folder: MemberFolder, **options: Any
) -> AbstractAsyncContextManager[Peer]:
    """Call ``open_peer``, or a function like it, with the folder's files."""
    keep, checkpoint = options.pop("keep", "recent"), options.get("checkpoint")
    store = HeldStore(str(folder.store), keep=keep, checkpoint=checkpoint)
    store.on_start(True)  # there are no services to wait for
    return opener(Genesis.load(folder.network), Keypair.load(folder.key), store=store, **options)


async def _wait_until_ready(peer: Peer, folder: MemberFolder, invitation: Invitation) -> None:
    """Wait until a member can trade. Raises NotAMember, IdentityForked and Unreachable."""
    linked_s, logged = trio.current_time(), ""
    while not await catch_up(peer, folder, limit_s=RETURN_S):
        obstacle = peer.running.submit_obstacle()
        if excluded := peer.running.own.guard.exclusion_error():
            raise excluded
        if isinstance(obstacle, IdentityForked):
            raise obstacle
        reason = f"no peer of the market answers at {invitation.address}"
        if peer.peers():
            linked_s = trio.current_time()
            reason = str(obstacle) if peer.caught_up else "this peer is still catching up"
        elif trio.current_time() - linked_s >= UNLINKED_S:
            raise Unreachable(f"{reason}; try again once one runs. {IF_MOVED}")
        if reason != logged:
            log.warning("waiting: %s", reason)
            logged = reason


def _warn_of_other_name(peer: Peer, name: str | None) -> None:
    held = peer.all_names.get(peer.peer_id)
    if name is not None and held is not None and name_key(normalized_name(name)) != name_key(held):
        log.warning(
            "this folder's member is %s, not %s; give each member its own folder", held, name
        )
