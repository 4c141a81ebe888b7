"""The prompt's approvals that concern the roster: shared names, and successions of keys."""

import gossipbook as gb
from gossipbook.cli.common.output import Answer, Line, Names
from gossipbook.cli.prompt.members import approve, approve_briefly, as_command
from gossipbook.cli.prompt.names import assign_name
from gossipbook.genesis.member_names import normalized_name
from gossipbook.peer.core.member_lookup import common_names
from gossipbook.peer.final import inspection as final_inspection

NO_FUNDS_PASS = (
    "the old key was retired already, so no funds pass: the keys are joined only for names and "
    "settlement"
)


async def admit_as(peer: gb.Peer, change: gb.Admit, name: str, *, force: bool) -> Answer:
    """Approve an admission together with a name. If either is refused, neither is signed."""
    naming = gb.Name(change.key, name)
    final_inspection.require_can_approve(peer, change, force=force)
    await approve_briefly(peer, naming)
    lines, fields = await approve(peer, change, force=force)
    if fields["done"] and common_names(peer).get(change.key) != naming.name:
        text = f"the name needs more witnesses, who type `{as_command(naming, peer)}`"
        lines = [*lines, Line(text, "bad")]
    return Answer(lines, fields)


async def name_member(peer: gb.Peer, store: str, key: gb.PeerId, name: str) -> Answer:
    """Name a member at this peer. A witness or a volunteer also approves the name for everybody."""
    name = normalized_name(name)
    assign_name(peer, store, key, name)
    named, fields = f"{key.hex()} is {name}", {"peer_id": key.hex(), "name": name, "done": False}
    obstacle = peer.submit_obstacle
    if not peer.genesis.witnesses:
        obstacle = "each peer keeps its own names"
    elif not (peer.peer_id in peer.membership.witnesses or final_inspection.runs_autopilot(peer)):
        obstacle = "only witnesses name a member for everybody"
    if obstacle is None:
        try:
            lines, shared = await approve(peer, gb.Name(key, name))
            return Answer([Line(named), *lines], fields | shared)
        except gb.UsageError as error:
            obstacle = str(error)
    return Answer([Line(named), Line(f"at this peer only: {obstacle}", "dim")], fields)


async def approve_replacement(peer: gb.Peer, change: gb.Replace, *, force: bool) -> Answer:
    """Approve the replacement of a key, or state the successor of one that is already retired."""
    old, new = change.old, change.new
    if old == new and (earlier := peer.keys_of(new)[1:]):
        raise gb.UsageError(
            f"{Names(peer).peer(new)} has this key already: it has replaced {earlier[0].hex()}"
        )
    is_statement = final_inspection.is_made(peer, change)
    lines, fields = await approve(peer, change, force=force)
    if is_statement:
        return Answer([*lines, Line(NO_FUNDS_PASS, "loud")], {**fields, "passes_funds": False})
    return Answer(lines, fields)
