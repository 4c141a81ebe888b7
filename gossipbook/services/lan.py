"""LAN discovery: peers find each other by multicast DNS, without a bootstrap address.

``announce_and_find`` announces the peer's id and address, browses for other peers of the same
network, and passes their addresses to the peer. Any machine on the LAN can send an announcement, so
an address is only a hint; the handshake authenticates the peer that answers. Announcements that are
malformed, belong to another network or come from this peer are ignored. Only addresses at which the
peer listens are announced. Loopback addresses are neither announced nor dialled, unless the
loopback interface was selected.

zeroconf runs its own threads, which pass each address to trio's thread::

    multicast --> zeroconf's thread: decode, check --run_sync_soon--> trio: peer.join(address)

A peer that vanishes withdraws nothing. zeroconf then keeps its name for 75 minutes, but its address
for only two. So names are resolved concurrently, and neither a search nor a stop waits for them.

zeroconf's sockets and records belong to the addresses of its start. So discovery starts anew
whenever the machine's addresses or the peer's change.

An announcement has the type ``_gossipbook._tcp.local.``, the peer's port and listening addresses,
and a TXT record with ``network`` (the first 16 bytes of the network id, in hex), ``peer`` (the peer
id, in hex), and ``address`` if the peer advertises a specific address. An IPv6 link-local
address is dialled in the zone of the interface at which its announcement arrived.

Needs the extra ``lan`` (zeroconf).
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from contextvars import copy_context
from ipaddress import IPv4Interface, IPv6Interface, ip_address, ip_interface
from typing import NamedTuple

import trio

from gossipbook.errors import UsageError
from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId, short
from gossipbook.peer import inspection
from gossipbook.peer.final import inspection as final_inspection
from gossipbook.peer.peer import Peer
from gossipbook.transport.address import (
    HostPort,
    host_of,
    in_zone,
    is_loopback,
    needs_zone,
    parse,
    parse_ip,
    zone_of,
)
from gossipbook.util.limits import drop_oldest
from gossipbook.util.plain import plain_arguments
from gossipbook.util.threads import in_thread
from gossipbook.util.trio_only import THROUGH_CALL, require_trio

try:
    import ifaddr
    from zeroconf import Error as ZeroconfError
    from zeroconf import InterfaceChoice, ServiceBrowser, ServiceInfo, ServiceListener, Zeroconf
except ImportError:
    raise ImportError(
        "gossipbook.services.lan needs zeroconf; in a checkout of gossipbook, run: "
        "pip install '.[lan]'"
    ) from None

__all__ = ["announce_and_find"]

Interface = IPv4Interface | IPv6Interface

SERVICE_TYPE = "_gossipbook._tcp.local."
ANSWER_MS = 3_000

CHECK_S = 2.0
"""The interval between checks of the interfaces, and between offers of a discovered address."""

OFFER_S = 60.0
"""How long a discovered address is offered to the peer. The peer takes it only once the link and
the address that it replaces have failed, and a silent link takes a while to fail.
"""

SEARCH_S = 20.0
"""How often a peer that is cut off or stalled searches anew. zeroconf queries only for its first
seconds, in which a Wi-Fi behind a login page carries nothing.
"""

MAX_OFFERS = 256
"""Beyond this, the oldest address is not offered again. Anybody can send announcements."""

MAX_REQUESTS = 128
"""The most names that await an answer at once. A complete announcement needs no request."""

_NO_MULTICAST = OSError, RuntimeError, ZeroconfError  # RuntimeError: no IPv4 interface

log = logging.getLogger("gossipbook.lan")


class Found(NamedTuple):
    """A discovered peer of this network, and its announced address."""

    peer_id: PeerId
    address: str


@plain_arguments
@asynccontextmanager
async def announce_and_find(
    peer: Peer, genesis: Genesis, *, interfaces: Sequence[str] | None = None
) -> AsyncIterator[None]:
    """Announce the peer on the LAN and dial discovered peers, during an ``async with`` block.

    ``interfaces`` are the addresses of the network interfaces to use; by default, all. A peer that
    cannot be dialled is not announced, but still discovers others. Discovery follows the interfaces
    to their new addresses, so peers find each other again after a change of networks.

    Raises UsageError if the peer has no transport, if this machine lacks one of the interfaces, or
    if multicast is not available.
    """
    require_trio("announce_and_find", THROUGH_CALL)
    _check_interfaces(interfaces)
    if not peer.can_dial:
        raise UsageError("this peer has no transport to dial others with; pass transport=")
    follower = _Follower(peer, genesis, interfaces)
    try:
        await follower.refresh()
    except _NO_MULTICAST as error:
        raise UsageError(
            f"multicast is not available on this machine ({error or type(error).__name__}); give "
            "the other peers' addresses instead"
        ) from None
    # Unlike a nursery, this lets a program enter the block in one task and leave it in another.
    trio.lowlevel.spawn_system_task(follower.run, context=copy_context())
    try:
        with inspection.discovering(peer):
            yield
    finally:
        await follower.aclose()


class _Follower:
    """Keeps a ``_Discovery`` running at the present addresses, and gives its finds to the peer."""

    def __init__(self, peer: Peer, genesis: Genesis, interfaces: Sequence[str] | None) -> None:
        self._peer = peer
        self._genesis = genesis
        self._token = trio.lowlevel.current_trio_token()
        self._adapters = None if interfaces is None else adapters_of(interfaces)
        self._discovery: _Discovery | None = None
        self._addresses: object = None  # for which discovery was started
        self._offers: dict[PeerId, tuple[Found, float]] = {}  # each with its end
        self._searched_s = trio.current_time()
        self._scope = trio.CancelScope()
        self._has_stopped = trio.Event()

    async def run(self) -> None:
        """Follow the addresses until ``aclose``."""
        try:
            with self._scope:
                await self._keep_following()
        finally:
            self._has_stopped.set()

    async def aclose(self) -> None:
        self._scope.cancel()
        with trio.CancelScope(shield=True):
            await self._has_stopped.wait()
        await self._stop_discovery()

    async def _keep_following(self) -> None:
        has_warned = False
        while True:
            await trio.sleep(CHECK_S)
            try:
                await self.refresh()
                await self._search_if_due()
                has_warned = False
            except _NO_MULTICAST as error:
                if not has_warned:
                    log.warning("discovery on the local network has failed (%r); retrying", error)
                has_warned = True
            self._repeat_offers()

    async def refresh(self) -> None:
        """Start discovery, unless it runs at the present addresses."""
        selected = None if self._adapters is None else present_addresses(self._adapters)
        addresses = self._peer.address, set(own_interfaces()), selected
        if addresses == self._addresses:
            return
        await self._stop_discovery()
        if selected or not self._adapters:  # otherwise no selected interface has an address
            self._discovery = await in_thread(
                _Discovery, self._peer, self._genesis, self._report, selected
            )
        self._addresses = addresses

    async def _search_if_due(self) -> None:
        if self._discovery is None or trio.current_time() < self._searched_s + SEARCH_S:
            return
        self._searched_s = trio.current_time()
        is_waiting = self._peer.stall or final_inspection.is_wait_excused(self._peer)
        if not self._peer.peers() or is_waiting:
            await in_thread(self._discovery.search_again)

    async def _stop_discovery(self) -> None:
        discovery, self._discovery, self._addresses = self._discovery, None, None
        if discovery is not None:
            with trio.CancelScope(shield=True):
                await in_thread(discovery.close)

    def _report(self, found: Found) -> None:
        """Pass a discovered peer from zeroconf's thread to trio's."""
        with suppress(trio.RunFinishedError):  # trio has just exited
            self._token.run_sync_soon(self._on_found, found)

    def _on_found(self, found: Found) -> None:
        """Dial a discovered peer. An exception that escapes here would crash the trio run."""
        self._offers[found.peer_id] = found, trio.current_time() + OFFER_S
        drop_oldest(self._offers, MAX_OFFERS)
        if found.peer_id not in self._peer.peers():
            log.info(
                "found %s on the local network (%s)",
                *(short(found.peer_id), found.address),
                extra={"peer": short(found.peer_id), "address": found.address},
            )
            self._offer(found)

    def _repeat_offers(self) -> None:
        linked = set(self._peer.peers())
        for found, end_s in list(self._offers.values()):
            if trio.current_time() >= end_s:
                del self._offers[found.peer_id]
            elif found.peer_id not in linked:
                self._offer(found)

    def _offer(self, found: Found) -> None:
        with suppress(UsageError):  # closed meanwhile
            self._peer.join(found.address, peer_id=found.peer_id)


def adapters_of(interfaces: Sequence[str]) -> dict[str, str]:
    """Return the name of the adapter that has each of these local addresses."""
    return {
        address: adapter.name
        for address in interfaces
        for adapter in ifaddr.get_adapters()
        if any(_selects([address], _host_of(ip)) for ip in adapter.ips)
    }


def present_addresses(adapters: dict[str, str]) -> list[str]:
    """Return the addresses that were given to ``adapters_of``. One that is lost gives way to
    another of its adapter and its kind, if there is one.
    """

    def kind(host: str) -> tuple[bool, bool]:
        return ":" in host, needs_zone(host)

    hosts = {adapter.name: [*map(_host_of, adapter.ips)] for adapter in ifaddr.get_adapters()}
    present = []
    for address, name in adapters.items():
        alike = [host for host in hosts.get(name, ()) if kind(host) == kind(address)]
        present += [address] if any(_selects([address], host) for host in alike) else alike[:1]
    return list(dict.fromkeys(present))


def _check_interfaces(interfaces: Sequence[str] | None) -> None:
    own = [str(interface).partition("/")[0] for interface in own_interfaces()]
    for address in interfaces or ():
        if not any(_selects([address], host) for host in own):
            raise UsageError(
                f"this machine has no interface with the address {address!r}; it has "
                f"{', '.join(own)}"
            )


def _selects(interfaces: Sequence[str], host: str) -> bool:
    """Return whether ``interfaces`` has this local address, with its zone or without."""
    return host in interfaces or host.partition("%")[0] in interfaces


class _Discovery(ServiceListener):
    """The mDNS announcer and browser, which use zeroconf's threads. The constructor and ``close``
    are blocking calls.
    """

    def __init__(
        self,
        peer: Peer,
        genesis: Genesis,
        report: Callable[[Found], None],
        interfaces: Sequence[str] | None,
    ) -> None:
        self._peer = peer
        self._network = network_label(genesis)
        self._report = report
        self._interfaces = interfaces
        self._allows_loopback = any(is_loopback(address) for address in interfaces or ())
        self._zeroconf = Zeroconf(InterfaceChoice.All if interfaces is None else list(interfaces))
        assert self._zeroconf.loop is not None
        self._loop = self._zeroconf.loop
        self._requests: dict[str, asyncio.Task[None]] = {}  # by name; only that loop uses them
        try:
            self._announce(interfaces)
            self._browser = ServiceBrowser(self._zeroconf, SERVICE_TYPE, listener=self)
        except BaseException:
            self._zeroconf.close()
            raise

    def _announce(self, interfaces: Sequence[str] | None) -> None:
        """Announce the peer's address, if others can dial it."""
        address = self._peer.address
        if address is None:
            return
        info = announcement(self._peer.peer_id, self._network, address, interfaces)
        if not self._is_usable(address) or not info.parsed_addresses():
            log.warning(
                "this peer is not announced on the local network: others cannot dial %s; listen at "
                "[::]:%d, which covers all addresses of this machine",
                *(address, parse(address).port),
            )
            return
        self._zeroconf.register_service(info, allow_name_change=True)
        log.info("announced on the local network as %s", info.name, extra={"address": address})

    def search_again(self) -> None:
        """Repeat the queries of a start, and report the cached peers again. This call blocks."""
        earlier = self._browser
        self._browser = ServiceBrowser(self._zeroconf, SERVICE_TYPE, listener=self)
        earlier.cancel()

    def close(self) -> None:
        """Withdraw the announcement, and stop listening."""
        self._browser.cancel()
        self._loop.call_soon_threadsafe(self._cancel_requests)
        self._zeroconf.close()

    def _is_usable(self, address: str) -> bool:
        """Return whether an address can be announced or dialled. A loopback address is usable only
        if the loopback interface was selected.
        """
        return self._allows_loopback or not is_loopback(parse(address).host)

    # ---------------------------------------------------------------- on the browser's thread

    def add_service(self, zc: Zeroconf, type_: str, name: str) -> None:
        """Have a name resolved. A wait here would delay all other names, and ``close``."""
        with suppress(ZeroconfError):  # a malformed name
            self._loop.call_soon_threadsafe(self._resolve, ServiceInfo(type_, name))

    def update_service(self, zc: Zeroconf, type_: str, name: str) -> None:
        """Handle a changed announcement like a new one."""
        self.add_service(zc, type_, name)

    def remove_service(self, zc: Zeroconf, type_: str, name: str) -> None:
        """Ignore a withdrawn announcement: the link's failure detector notices a missing peer."""

    # ---------------------------------------------------------------- in zeroconf's event loop

    def _resolve(self, info: ServiceInfo) -> None:
        name = info.name
        if info.load_from_cache(self._zeroconf):
            self._on_resolved(info)
        elif name not in self._requests and len(self._requests) < MAX_REQUESTS:
            self._requests[name] = self._loop.create_task(self._request(info))
            self._requests[name].add_done_callback(lambda _: self._requests.pop(name))

    async def _request(self, info: ServiceInfo) -> None:
        with suppress(ZeroconfError):  # a name that cannot be sent
            if await info.async_request(self._zeroconf, ANSWER_MS):
                self._on_resolved(info)

    def _cancel_requests(self) -> None:
        for request in self._requests.values():
            request.cancel()

    def _on_resolved(self, info: ServiceInfo) -> None:
        """Decode an announcement, and report its peer."""
        found = decode(info, self._network, own_interfaces())
        if found is None or found.peer_id == self._peer.peer_id:
            return
        address = in_own_zone(found.address, info, own_zones(self._interfaces))
        if address is None:
            log.warning(
                "cannot tell at which interface %s announced the link-local address %s; join it "
                "with the zone, as in [fe80::1%%eth0]:7000, or select one interface",
                *(short(found.peer_id), found.address),
            )
        elif self._is_usable(address):
            self._report(Found(found.peer_id, address))


# ---------------------------------------------------------------- announcement format


def network_label(genesis: Genesis) -> str:
    """Return the prefix of the network id that announcements carry. The handshake compares the
    whole id. A network that continues an earlier one keeps the prefix of the original.
    """
    first = genesis.network_id if genesis.continues is None else genesis.continues.networks[-1]
    return first[:16].hex()


def announcement(
    peer_id: PeerId, network: str, address: str, interfaces: Sequence[str] | None = None
) -> ServiceInfo:
    """Return the announcement of a peer that can be dialled at ``address``.

    A wildcard ``address`` is replaced by a list of this machine's addresses, restricted to
    ``interfaces`` if given. The list may be empty.
    """
    where = parse(address)
    properties = {"network": network, "peer": peer_id.hex()}
    if not where.is_wildcard:
        properties["address"] = address
    label = f"gossipbook-{peer_id.hex()[:16]}"
    return ServiceInfo(
        SERVICE_TYPE,
        f"{label}.{SERVICE_TYPE}",
        port=where.port,
        properties=properties,
        server=f"{label}.local.",
        parsed_addresses=_addresses_of(where, interfaces),
    )


def _addresses_of(where: HostPort, interfaces: Sequence[str] | None) -> list[str]:
    if parse_ip(where.host) is not None and not where.is_wildcard:
        return [where.host.partition("%")[0]]
    if interfaces is not None:
        own = [ip_address(address.partition("%")[0]) for address in interfaces]
    else:  # multicast is then over IPv4, which does not tell the receiver a zone
        own = [interface.ip for interface in own_interfaces()]
        own = [ip for ip in own if not (ip.is_loopback or needs_zone(str(ip)))]
    over_4 = [str(ip) for ip in own if ip.version == 4]
    over_6 = [str(ip) for ip in own if ip.version == 6]
    return over_4 if where.host == "0.0.0.0" else over_4 + over_6


def own_interfaces() -> list[Interface]:
    """Return this machine's IP addresses, each with its zone and its subnet."""
    return [
        ip_interface(f"{_host_of(ip)}/{ip.network_prefix}")
        for adapter in ifaddr.get_adapters()
        for ip in adapter.ips
    ]


def own_zones(interfaces: Sequence[str] | None) -> set[str]:
    """Return the zones of the selected interfaces that have an IPv6 link-local address."""
    zones: set[str] = set()
    for adapter in ifaddr.get_adapters():
        hosts = [_host_of(ip) for ip in adapter.ips]
        if interfaces is None or any(_selects(interfaces, host) for host in hosts):
            zones.update(filter(None, map(zone_of, hosts)))
    return zones


def _host_of(ip: ifaddr.IP) -> str:
    return ip.ip if isinstance(ip.ip, str) else host_of((ip.ip[0], 0, *ip.ip[1:]))


def decode(info: ServiceInfo, network: str, own: Sequence[Interface]) -> Found | None:
    """Return the announced peer, or None if the announcement is malformed or from another network.

    Announcements are untrusted, so each field is validated. Of several addresses, the one nearest
    to the local interfaces ``own`` is chosen.
    """
    properties = info.decoded_properties
    if properties.get("network") != network:
        return None
    try:
        peer_id = PeerId(bytes.fromhex(properties.get("peer") or ""))
    except ValueError:
        return None
    address = properties.get("address") or _nearest(info.parsed_addresses(), info.port or 0, own)
    return Found(peer_id, address) if len(peer_id) == 32 and _is_address(address) else None


def in_own_zone(address: str, info: ServiceInfo, zones: set[str]) -> str | None:
    """Return an announced address with our zone in place of the sender's, or None if it needs a
    zone that cannot be determined.

    Only multicast over IPv6 tells at which interface an announcement arrived. Otherwise the zone is
    the only one of ``zones``, or the one that has the same name as the sender's.
    """
    where = parse(address)
    scoped = [host.partition("%") for host in info.parsed_scoped_addresses()]
    arrivals = {zone_of(host_of((ip, 0, 0, int(at)))) for ip, _, at in scoped if at.isdecimal()}
    candidates = arrivals or zones
    if len(candidates) > 1:
        candidates = candidates & {zone_of(where.host)}
    host = in_zone(where.host, min(candidates, default=""))
    return None if host is None else str(HostPort(host, where.port))


def _nearest(ips: Sequence[str], port: int, own: Sequence[Interface]) -> str:
    """Return the best of the announced addresses to dial. Addresses in a local subnet are
    preferred. This machine's own addresses are avoided, because a container bridge has the same
    address on every machine.
    """

    def distance(text: str) -> tuple[bool, bool, bool]:
        ip = ip_address(text.partition("%")[0])
        ours = any(ip == interface.ip for interface in own)
        return ip.is_link_local, ours, not any(ip in interface.network for interface in own)

    return str(HostPort(min(ips, key=distance), port)) if ips else ""


def _is_address(text: str) -> bool:
    try:
        return not parse(text).is_wildcard
    except UsageError:
        return False
