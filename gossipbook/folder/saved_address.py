"""A founder's address, which her folder remembers so that members find her after a restart.

The file has the listening address, followed by the advertised one if there is one.
"""

import socket
from contextlib import suppress

from gossipbook.errors import UsageError
from gossipbook.folder.member_folder import MemberFolder, write_atomically
from gossipbook.transport.address import HostPort, parse
from gossipbook.transport.tls import TlsTransport

DEFAULTS = [HostPort("0.0.0.0", port) for port in range(7000, 7020)]  # macOS itself uses the first


def choose_address(
    folder: MemberFolder, *, listen: str | None, advertise: str | None
) -> tuple[str, str | None]:
    """Return the addresses to listen at and to advertise. Without ``listen``, they default to those
    of the last start. Port 0 becomes the last start's port if that is free. Raises UsageError.
    """
    if listen is None:
        saved, advertised = _load(folder)
        return str(saved or next(filter(_is_free, DEFAULTS), DEFAULTS[0])), advertise or advertised
    host, port = parse(listen, port_zero=True)
    with suppress(UsageError):
        saved, _ = _load(folder)
        if saved and not port and _is_free(HostPort(host, saved.port)):
            port = saved.port
    return str(HostPort(host, port)), advertise


def save_address(folder: MemberFolder, transport: TlsTransport, peer_address: str | None) -> None:
    """Record the addresses of a peer that listens, with the port that the system has chosen."""
    text = f"{transport.listen} {transport.advertise}" if transport.advertise else peer_address
    with suppress(OSError):  # a full disk must not stop the peer
        write_atomically(folder.address, f"{text}\n")


def _load(folder: MemberFolder) -> tuple[HostPort | None, str | None]:
    try:
        listen, _, advertise = folder.address.read_text("utf-8").strip().partition(" ")
        return parse(listen, port_zero=True), str(parse(advertise)) if advertise else None
    except FileNotFoundError:
        with suppress(FileNotFoundError, ValueError):
            return parse(f"0.0.0.0:{int(folder.port.read_text())}"), None
        return None, None
    except (OSError, ValueError) as error:
        raise UsageError(f"{folder.address} cannot be read ({error}); give --listen") from None


def _is_free(address: HostPort) -> bool:
    family = socket.AF_INET6 if ":" in address.host else socket.AF_INET
    with suppress(OSError, TypeError), socket.create_server(address, family=family):
        return True
    return False
