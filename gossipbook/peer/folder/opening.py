"""``start_market``, ``join_market`` and ``open_folder``: run the peer of a member's folder. The
first two create the folder if it is missing.
"""

import logging
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from inspect import signature
from pathlib import Path
from typing import Any, Literal

from gossipbook.errors import UsageError
from gossipbook.genesis import Genesis, Market
from gossipbook.genesis.member_names import name_key, normalized_name
from gossipbook.peer.core.member_lookup import given_names
from gossipbook.peer.final.invitation import Invitation
from gossipbook.peer.folder.founding import DEFAULT_MARKET, found
from gossipbook.peer.folder.joining import join
from gossipbook.peer.folder.member_folder import MemberFolder
from gossipbook.peer.folder.readiness import wait_until_ready
from gossipbook.peer.folder.recovery_advice import recovery_advice
from gossipbook.peer.folder.resuming import Member
from gossipbook.peer.folder.saved_address import Default
from gossipbook.peer.opening import open_peer, wants_autopilot
from gossipbook.peer.peer import Peer, parse_addresses
from gossipbook.transport.address import parse
from gossipbook.transport.tls import TlsTransport
from gossipbook.util.contexts import single_use_context
from gossipbook.util.plain import plain_arguments
from gossipbook.util.trio_only import require_trio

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
    """Start a market or resume it, and run the member's peer, as `gossipbook start` does::

        kwh = gb.Market("KWH", max_open_orders=10_000)
        async with gb.start_market("ann", kwh, listen="0.0.0.0:7000") as peer:
            print(peer.invite(uses=10))
            await trio.sleep_forever()

    This peer is the sole witness, so trades become final only while it runs. A final trade is on
    its disk alone until another member has received that trade. With ``autopilot=True``, a new
    market gets a majority quorum, and the members that also pass it take turns as witnesses.
    Each of them can invite and approve, whether it is a witness or not. A folder remembers the
    option until a call passes ``autopilot=False``.

    - ``folder`` holds the key, the network file and the store. The first call creates it, and later
      calls resume it as ``open_folder`` does, also after a cancellation or a crash at any point.
    - ``market`` is what is traded; by default DEMO, with a tick size of 0.01 and up to 10,000 open
      orders. To resume, omit it or pass that of the first call. ``ListMarket`` changes a market.
    - ``listen`` and ``advertise`` are those of ``TlsTransport``. Port 0 means the folder's last
      port if that is free, and otherwise any.
    - ``name`` is this member's name in a new market; by default the folder's name.
    - ``peer_options`` are those of ``open_peer``, except ``store``, ``transport`` and ``name``.

    Recovery, errors and closing are as for ``open_folder``.
    """
    if not isinstance(market, Market | None):
        raise UsageError(f'invalid market {market!r:.80}; pass one Market, as in gb.Market("KWH")')
    parse(listen, port_zero=True)  # None would mean all addresses
    _check_call("start_market", peer_options, TlsTransport(listen, advertise=advertise))
    files = _member_folder(folder, name)
    autopilot = bool(peer_options.get("autopilot"))
    genesis = await found(files, market or DEFAULT_MARKET, name, autopilot=autopilot)
    if market is not None:
        _require_same_market(files, genesis, market)
    member = await Member.load(files)
    transport = member.transport(listen, advertise, default=Default.ALL_ADDRESSES)
    async with _resume(member, transport, **peer_options) as peer:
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
      the local address that leads to the inviter, on the folder's last port if that is free. A
      member that is or was the sole witness listens where it last did. If the machine loses an
      address that nobody chose, the peer moves to the new one, and ``Peer.address`` follows.
    - ``name`` is a new member's name; by default the folder's name.
    - ``peer_options`` are those of ``open_peer``, except ``store``, ``transport`` and ``name``.
      If you omit ``autopilot``, the folder's last choice holds.

    The block begins once the peer is admitted, has caught up and can submit. Admission may need
    other witnesses, so use a timeout; the reason for a wait is logged as a warning. A member that
    has become the sole witness needs no other peer. Where a market is patient, nor does any member
    whose folder is unchanged: if nobody answers, the block begins after a few seconds. A sole
    witness that must recover cannot submit before ``Peer.rejoin``, so pass ``rejoin=True`` once, or
    use ``open_folder``.

    Raises UsageError if the inviter refuses or only a peer of another market answers, and
    NotAMember if the folder's key is retired. Raises Unreachable if the inviter does not answer a
    new guest, or if no peer answers a member for 20 s; the call can then be repeated. Recovery,
    other errors and closing are as for ``open_folder``.
    """
    _check_call("join_market", peer_options, TlsTransport(None if listen is False else listen))
    parsed, files = Invitation.parse(invitation), _member_folder(folder, name)
    member = await join(parsed, files, name, alone=peer_options.get("alone"), report=log.warning)
    transport = member.transport(listen, default=Default.ROUTE)
    async with _resume(member, transport, **peer_options) as peer:
        await wait_until_ready(peer, member)
        _warn_of_other_name(peer, name)
        yield peer


@plain_arguments
@single_use_context
async def open_folder(
    folder: str | os.PathLike[str],
    *,
    listen: str | Literal[False] | None = None,
    **peer_options: Any,
) -> AsyncIterator[Peer]:
    """Resume any member's folder at once, without an invitation or another peer::

        async with gb.open_folder("bob") as peer:
            print(await peer.bill("KWH"))

    - ``folder`` comes from ``start_market``, ``join_market`` or the command line.
    - ``listen`` is that of ``TlsTransport``, or False to only dial. By default the peer listens
      where it last did, if it ever has.
    - ``peer_options`` are those of ``open_peer``, except ``store``, ``transport`` and ``name``.
      If you omit ``autopilot``, the folder's last choice holds.

    The peer dials the members that it knows. The sole witness can submit at once. Any other member
    can once a peer has confirmed its log; see ``Peer.wait_until_caught_up``. If nobody answers
    within 3 s, an unchanged folder can submit all the same where a market is patient. So can that
    of a former sole witness, with a warning.

    If the folder was copied or its store is lost, a member signs nothing until the sole witness
    has linked. The sole witness itself logs a warning, and signs nothing until ``Peer.rejoin`` has
    begun its recovery. Once a copy has run, do not open the original (docs/operations/recovery.md).

    Raises UsageError if the folder is missing or incomplete, and StoreError if another peer has it
    open. Other errors and closing are as for ``open_peer``.
    """
    _check_call("open_folder", peer_options, TlsTransport(None if listen is False else listen))
    member = await Member.load(_member_folder(folder, None))
    transport = member.transport(listen, default=Default.NOWHERE)
    async with _resume(member, transport, **peer_options) as peer:
        yield peer


@asynccontextmanager
async def _resume(member: Member, transport: TlsTransport, **options: Any) -> AsyncIterator[Peer]:
    async with member.open_peer(transport=transport, **options) as peer:
        if advice := recovery_advice(peer, member):
            log.warning("%s", "\n".join(advice))
        yield peer


def _check_call(function: str, options: dict[str, Any], transport: TlsTransport) -> None:
    """Raise UsageError outside trio or for an invalid option, before anything is created. The
    bootstrap addresses in ``options`` become a list.
    """
    require_trio(
        f"gossipbook.{function}", f"use gossipbook.aio.{function}, with the same arguments"
    )
    fixed = {"genesis", "keypair", "store", "transport", "name"}  # a member has its name already
    allowed = signature(open_peer).parameters.keys() - fixed
    if unknown := options.keys() - allowed:
        raise UsageError(
            f"{function} takes no {min(unknown)}=; peer options are {', '.join(sorted(allowed))}"
        )
    if options.get("autopilot") is not None:
        wants_autopilot(options["autopilot"])
    addresses = parse_addresses(transport, options.get("bootstrap", ()))
    options["bootstrap"] = [address.decode() for address in addresses]


def _member_folder(folder: str | os.PathLike[str], name: str | None) -> MemberFolder:
    if not isinstance(folder, str | os.PathLike) or not folder:
        raise UsageError(f'invalid folder {folder!r:.80}; pass a path, such as "ann"')
    path = Path(folder).absolute()  # the program may change its working directory
    return MemberFolder.find(path) if name is None else MemberFolder(path)


def _require_same_market(folder: MemberFolder, genesis: Genesis, market: Market) -> None:
    members = {name: key for key, name in genesis.names.items()}  # funds may be given by name
    given = Genesis(genesis.name, [market], members, witnesses=genesis.witnesses)
    if given.markets[0] != genesis.markets[0]:
        raise UsageError(
            f"{folder.path} holds a market that began with other terms: {genesis.markets[0]!r}. "
            "Omit the market to resume it, and approve a ListMarket to change it; or use another "
            "folder"
        )


def _warn_of_other_name(peer: Peer, name: str | None) -> None:
    held = given_names(peer).get(peer.peer_id)
    if name is not None and held is not None and name_key(normalized_name(name)) != name_key(held):
        log.warning(
            "this folder's member is %s, not %s; give each member its own folder", held, name
        )
