"""The `status` lines that report whether other peers can dial this one, with remedies."""

import gossipbook as gb
from gossipbook.transport.address import HostPort, is_loopback, parse


def describe_address(reachability: gb.Reachability) -> str:
    """Describe the address that this peer advertises."""
    where = _host_and_port(reachability)
    if where is not None and where.is_wildcard:
        return f"port {where.port}, at the address from which this peer connects"
    return reachability.address or "no address"


def describe_reached(reachability: gb.Reachability) -> str:
    """Describe where inbound connections came from. Adds advice if none came from the Internet."""
    if reachability.address is None:
        return "no: this peer only dials others; to be dialled, start it with --listen HOST:PORT"
    if reachability.reached_at is None:
        return f"not yet: no peer has dialled this one{_remedy(reachability)}"
    when = f"last at {reachability.reached_at:%Y-%m-%d %H:%M:%S} UTC"
    if reachability.reached_from == "internet":
        return f"yes, {when}"
    origin = "this machine" if reachability.reached_from == "this machine" else "a private network"
    return f"only from {origin}, {when}{_remedy(reachability)}"


def _remedy(reachability: gb.Reachability) -> str:
    if (where := _host_and_port(reachability)) is None:
        return ""
    if not where.is_wildcard and is_loopback(where.host):
        return f"; for other machines, use --listen 0.0.0.0:{where.port}"
    return (
        f"; for peers elsewhere, open TCP port {where.port} in the firewall and the router, and "
        "use --advertise HOST:PORT if the public address differs"
    )


def _host_and_port(reachability: gb.Reachability) -> HostPort | None:
    """Return the advertised address, or None if it is missing or not of the form HOST:PORT."""
    try:
        return parse(reachability.address)
    except gb.UsageError:
        return None
