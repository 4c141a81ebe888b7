"""A member's address, which its folder remembers so that the others find it after a restart.

The file ``address`` has a listening address that was chosen, followed by the advertised one if
there is one. Without that file, ``guest-address`` has the one that a ``RouteTransport`` has found.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from enum import Enum, auto
from math import inf
from pathlib import Path
from typing import Literal

import trio

from gossipbook.errors import UsageError
from gossipbook.peer.folder.fallback_transport import FallbackTransport
from gossipbook.peer.folder.member_folder import MemberFolder
from gossipbook.peer.folder.route_transport import RouteTransport
from gossipbook.peer.peer import Peer
from gossipbook.transport.address import HostPort, parse
from gossipbook.transport.moving import on_move
from gossipbook.transport.tls import TlsTransport
from gossipbook.util.contexts import background_tasks
from gossipbook.util.disk import write_file
from gossipbook.util.text import decode_text
from gossipbook.util.threads import in_thread

DEFAULTS = [HostPort("0.0.0.0", port) for port in range(7000, 7020)]  # macOS itself uses the first


class Default(Enum):
    """Where a peer listens if neither its caller nor its folder has an address."""

    ALL_ADDRESSES = auto()
    ROUTE = auto()
    """At the address that leads to the inviter. It even overrides the folder of a member that was
    never the sole witness, whom nobody depends on.
    """
    NOWHERE = auto()


def choose_transport(
    folder: MemberFolder,
    *,
    listen: str | Literal[False] | None,
    advertise: str | None,
    default: Default,
    towards: HostPort | None = None,
    has_hosted: bool = True,
) -> TlsTransport:
    """Return a member's transport. Without ``listen``, its addresses are those of the last start.
    Port 0 becomes the last start's port if that is free. Raises UsageError.

    ``towards`` is the address of another peer. ``has_hosted`` means that the member is or was the
    sole witness.
    """
    if listen is False:
        return TlsTransport()
    if listen is not None:
        preferred = _with_last_port(folder, listen)
        return FallbackTransport(listen, advertise=advertise, preferred=preferred)
    found = _load_found(folder)
    if default is Default.ROUTE and not has_hosted:
        return RouteTransport(towards=towards, last=found)
    chosen, advertised = _load_chosen(folder)
    if chosen is not None:
        return TlsTransport(str(chosen), advertise=advertise or advertised)
    if advertise is None and (found or default is Default.ROUTE):
        return RouteTransport(towards=towards, last=found, prefers_last=True)
    if default is Default.NOWHERE:
        return TlsTransport()
    if found is not None:
        return TlsTransport(str(found), advertise=advertise)
    return FallbackTransport(str(DEFAULTS[0]), advertise=advertise, preferred=DEFAULTS)


@asynccontextmanager
async def keep_address(
    folder: MemberFolder, transport: TlsTransport, peer: Peer
) -> AsyncIterator[None]:
    """Record the peer's address now, and again once a link has opened after a move. The next start
    prefers the recorded address, so that must not be a dead end, such as a container bridge's.
    """
    driver, has_moved, moved_us = peer._driver, trio.Event(), 0

    def note_move(_: str) -> None:
        nonlocal moved_us
        moved_us = driver.now().monotonic_us
        has_moved.set()

    def has_linked_since() -> bool:
        return any(link.opened_us >= moved_us for link in driver.protocol.links)

    @trio.lowlevel.enable_ki_protection
    async def keep_saving() -> None:
        nonlocal has_moved
        while True:
            await has_moved.wait()
            has_moved = trio.Event()
            if await driver.waits.at_most(inf, has_linked_since):
                await in_thread(save_address, folder, transport, peer.address)

    on_move(driver.endpoint, note_move)
    await in_thread(save_address, folder, transport, peer.address)
    async with background_tasks() as nursery:
        nursery.start_soon(keep_saving)
        yield


def save_address(folder: MemberFolder, transport: TlsTransport, peer_address: str | None) -> None:
    """Record the addresses of a peer that listens, with the port that the system has chosen."""
    if peer_address is None:
        return
    with suppress(OSError):  # a full disk must not stop the peer
        if isinstance(transport, RouteTransport):
            _write_if_changed(folder.guest_address, peer_address)
            folder.address.unlink(missing_ok=True)
        elif transport.advertise:
            _write_if_changed(folder.address, f"{transport.listen} {transport.advertise}")
        else:
            _write_if_changed(folder.address, peer_address)


def _write_if_changed(file: Path, line: str) -> None:
    with suppress(FileNotFoundError, ValueError):
        if decode_text(file.read_bytes()).strip() == line:
            return
    write_file(file, f"{line}\n", replace=True)


def _with_last_port(folder: MemberFolder, listen: str) -> list[HostPort]:
    """Return ``listen`` with the last start's port in place of port 0, if both exist."""
    address = parse(listen, port_zero=True)
    with suppress(UsageError):
        last = _load_chosen(folder)[0] or _load_found(folder)
        if last and not address.port:
            return [HostPort(address.host, last.port)]
    return []


def _load_chosen(folder: MemberFolder) -> tuple[HostPort | None, str | None]:
    try:
        listen, _, advertise = decode_text(folder.address.read_bytes()).strip().partition(" ")
        return parse(listen, port_zero=True), str(parse(advertise)) if advertise else None
    except FileNotFoundError:
        with suppress(FileNotFoundError, ValueError):
            return parse(f"0.0.0.0:{int(decode_text(folder.port.read_bytes()))}"), None
        return None, None
    except (OSError, ValueError) as error:
        raise UsageError(
            f"{folder.address} cannot be read ({error}); give --listen (listen=)"
        ) from None


def _load_found(folder: MemberFolder) -> HostPort | None:
    with suppress(OSError, ValueError):
        return parse(decode_text(folder.guest_address.read_bytes()).strip())
    return None
