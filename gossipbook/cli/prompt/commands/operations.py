"""Prompt commands that report on this peer and manage its links."""

import click

import gossipbook as gb
from gossipbook.cli.common.output import Answer, Line, table
from gossipbook.cli.prompt.arguments import Command
from gossipbook.cli.prompt.state import SessionState
from gossipbook.cli.prompt.status import answer_status
from gossipbook.peer import inspection
from gossipbook.peer.final.invitation import Invitation
from gossipbook.services.health import problems, warnings
from gossipbook.services.json_fields import link_fields, peer_fields


@click.command(cls=Command)
async def news(session: SessionState) -> Answer:
    """Show the notifications since the last `news`; useful in scripts.

    At a terminal they are printed as they occur.
    """
    return session.news.take()


@click.command(cls=Command)
async def peers(session: SessionState) -> Answer:
    """List the links of this peer.

    phi is the failure detector's suspicion level: at 3 the link is closed. `ahead` counts the
    entries that only the other peer has. `behind` counts the entries that the other peer may lack.
    "via ann" means that ann relays a tunnel to a witness.
    """
    rows, fields = [], []
    heads = "peer", "address", "link", ">for", ">phi", ">round trip", ">clock", ">ahead", ">behind"
    for link in session.peer.links():
        round_trip_s, offset = link.round_trip_s, link.clock_offset_s
        trip = None if round_trip_s is None else f"{round_trip_s * 1000:.1f} ms"
        clock = None if offset is None else f"{offset * 1000:+.0f} ms"
        origin, age = "dialled" if link.dialled else "accepted", duration(link.since_s)
        if link.via is not None:
            origin = f"via {session.names.peer(link.via)}"
        cells = (session.names.peer(link.peer_id), link.address, origin, age, f"{link.phi:.1f}")
        rows.append((*cells, trip, clock, link.entries_ahead, link.entries_behind))
        fields.append(link_fields(session.peer, link))
    none = [Line("no links; `join HOST:PORT` dials a peer")]
    if advice := inspection.lan_advice(session.peer):
        none.append(Line(advice, "dim"))
    return Answer(table(heads, rows) if rows else none, {"peers": fields})


def duration(seconds: float) -> str:
    """Format a duration in the largest unit that gives a value of at least 2: 90 s, 3 min, 5 h."""
    for unit, size_s in (("d", 86_400), ("h", 3_600), ("min", 60)):
        if seconds >= 2 * size_s:
            return f"{seconds // size_s:.0f} {unit}"
    return f"{seconds:.0f} s"


@click.command(cls=Command)
@click.argument("addresses", metavar="HOST:PORT...", nargs=-1, required=True)
async def join(session: SessionState, addresses: tuple[str, ...]) -> Answer:
    """Dial these peers, now and whenever the link is lost.

    The join option of `gossipbook peer` does the same at startup. `peers` shows whether they are
    linked. An invitation stands for its address: paste a new one if the inviter has moved.
    """
    addresses = tuple(
        str(Invitation.parse(text).address) if "/" in text else text for text in addresses
    )
    for address in addresses:
        session.peer.join(address)
    text = f"dialling {', '.join(addresses)}; `peers` shows who is linked"
    return Answer([Line(text)], {"addresses": addresses})


@click.command(cls=Command)
@click.option("--accept-loss", is_flag=True, help="Give up on members that are gone for good.")
async def rejoin(session: SessionState, accept_loss: bool) -> Answer:
    """Let this peer recover a lost, restored or copied store.

    A sole witness signs nothing until then. First have the members that were last online run their
    peers. `wait caught-up` waits for the recovery, and `health` shows whom it still awaits.
    """
    risk = session.peer.rejoin(accept_loss=accept_loss)
    text = risk or "this peer's store is not in doubt, so it has nothing to recover"
    return Answer([Line(text)], {"recovering": risk is not None, "risk": risk})


@click.command(cls=Command)
async def status(session: SessionState) -> Answer:
    """Show this peer's state and counters."""
    return answer_status(session.peer, session.store)


@click.command(cls=Command)
async def health(session: SessionState) -> Answer:
    """Fail, with the reason, if this peer is unhealthy.

    A peer is healthy if it can sign, has caught up, and trades become final. An unhealthy peer is
    usually waiting for other peers, so a restart does not help. Problems of the ledger, and a
    dependence on one peer's links, are printed as warnings.
    """
    warned = warnings(session.peer)
    if found := problems(session.peer):
        raise gb.UsageError("; ".join([*found.values(), *warned.values()]))
    lines = [Line("well", "good"), *[Line(f"warning: {text}") for text in warned.values()]]
    return Answer(lines, {"healthy": True, **({"warnings": warned} if warned else {})})


@click.command(cls=Command)
async def whoami(session: SessionState) -> Answer:
    """Show this peer's id, address and network."""
    peer = session.peer
    fields = peer_fields(peer)
    heads = ("peer", "", "address", "network", "")
    shown = fields | {"address": peer.address or "none: this peer only dials others"}
    pairs = zip(heads, shown.values(), strict=True)
    return Answer([Line(f"{head:<7}  {value}") for head, value in pairs if value], fields)
