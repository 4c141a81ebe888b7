"""Advice about private addresses, which change without notice and work only on their network."""

from gossipbook.framework.interface import LOOPBACK, PUBLIC
from gossipbook.peer.driver import Driver
from gossipbook.transport.address import scope_of

TRY_LAN = (
    "if the members share a local network and their addresses have changed, restart each with "
    "--lan (open_folder and announce_and_find), so that they find each other"
)


def lan_advice(driver: Driver) -> str | None:
    """Return the advice for a peer that knows private addresses, and has no link or discovery."""
    if driver.protocol.is_linked or driver.discovery_count:
        return None
    book = driver.protocol.address_book
    addresses = {*book.bootstrap, *book.addresses_by_peer.values()}
    return TRY_LAN if any(is_private(scope_of(address)) for address in addresses) else None


def is_private(scope: str) -> bool:
    return scope not in (PUBLIC, LOOPBACK)
