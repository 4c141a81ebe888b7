"""Prompt commands for the membership, the listed markets and the upgrade of a network."""

from typing import Any

import click

import gossipbook as gb
from gossipbook.cli.common.output import Answer, Line
from gossipbook.cli.common.terms import (
    state_of,
)
from gossipbook.cli.prompt.arguments import (
    Command,
    a_key,
    a_market,
    by,
    by_key,
    by_zoned_time,
    offer_keys,
    read_number,
)
from gossipbook.cli.prompt.listings import ListOptions, approve_listing, read_listing
from gossipbook.cli.prompt.members import (
    approve,
    tell_members,
)
from gossipbook.cli.prompt.names import give_name
from gossipbook.cli.prompt.state import SessionState
from gossipbook.cli.prompt.upgrading import approve_upgrade
from gossipbook.replica.checkpoint import Vouched

force = click.option("--force", is_flag=True, help="Even if too few witnesses would be linked.")


@click.command(cls=Command)
async def members(session: SessionState) -> Answer:
    """Members, witnesses, and changes that wait for approvals."""
    return tell_members(session.peer)


@click.command(cls=Command)
@a_key
@click.option(
    "--witness", "witness", flag_value=True, default=None, help="It decides what is final, too."
)
@click.option(
    "--no-witness",
    "witness",
    flag_value=False,
    default=None,
    help="It writes, and decides nothing.",
)
@force
async def admit(session: SessionState, key: gb.PeerId, witness: bool | None, force: bool) -> Answer:
    """Approve that a key becomes a member.

    KEY is a name, or the 64 digits that `gossipbook keygen` printed. It may write once enough
    witnesses have typed the same. Unless you say, it becomes a witness if all members are.
    """
    return await approve(session.peer, gb.Admit(key, witness), force=force)


@click.command(cls=Command)
@a_key
@force
async def remove(session: SessionState, key: gb.PeerId, force: bool) -> Answer:
    """Approve that a key is ended for good.

    Once enough witnesses have typed the same, its open orders are cancelled, and it never writes
    again.
    """
    return await approve(session.peer, gb.Remove(key), force=force)


@click.command("replace-key", cls=Command)
@click.argument("old", callback=by_key, shell_complete=offer_keys)
@click.argument("new", callback=by_key, shell_complete=offer_keys)
@force
async def replace_key(session: SessionState, old: gb.PeerId, new: gb.PeerId, force: bool) -> Answer:
    """Approve that a member goes on with a new key.

    For a key whose store was lost, or whose log has forked. The old one is ended as by `remove`,
    and the new one inherits its funds. `name NEW carol` then passes the name on.
    """
    return await approve(session.peer, gb.Replace(old, new), force=force)


@click.command("list", cls=Command)
@click.argument("symbol")
@click.option("--tick", metavar="SIZE", help="All prices are multiples of it.")
@click.option("--lot", metavar="SIZE", help="All amounts are multiples of it.")
@click.option("--self-trade", "policy", metavar="POLICY", help="allow, or cancel-...")
@click.option("--quantity", metavar="AMOUNT", callback=by(read_number), help="Funds to sell.")
@click.option("--cash", metavar="AMOUNT", callback=by(read_number), help="Funds to spend.")
@click.option(
    "--member", metavar="KEY", callback=by_key, shell_complete=offer_keys, help="Whose funds."
)
@click.option("--opens", metavar="TIME", callback=by_zoned_time, help="2030-01-31T09:00+01:00")
@click.option(
    "--closes", metavar="TIME", callback=by_zoned_time, help="Resting orders expire then."
)
@click.option("--clear", metavar="TERMS", help="Drop any of funds,opens,closes.")
@click.option("--pending", metavar="ID", help="A listing that `members` shows.")
async def list_a_market(session: SessionState, symbol: str, **options: Any) -> Answer:
    """Approve that a market is traded, or has other terms.

    Once enough witnesses have typed the same, it takes effect, and no peer has to stop. An existing
    market keeps whatever you leave out. Funds are totals, not additions.

    \b
    list BTC-USD tick 0.01          finer units
    list R1 quantity 5 cash 500     funds of each member that has none by name
    list R1 member bob cash 800     bob's funds; his quantity stays
    list R1 closes 2030-01-31T09:45Z
    list R1 clear funds             no limit any more
    """
    listing = read_listing(session.peer, symbol, ListOptions(**options))
    return await approve_listing(session.peer, listing)


@click.command(cls=Command)
@a_market
async def halt(session: SessionState, market: str) -> Answer:
    """Approve that a market is halted.

    Once enough witnesses have typed the same, its resting orders expire and new ones are rejected.
    The halt replaces its hours.
    """
    return await approve_listing(session.peer, gb.ListMarket(gb.Market(market, closes=gb.HALTED)))


@click.command(cls=Command)
@a_market
async def reopen(session: SessionState, market: str) -> Answer:
    """Approve that a halted or closed market opens, without hours.

    `list SYMBOL closes TIME` reopens it until that time instead.
    """
    if state_of(session.peer, session.peer.genesis.market(market)) == "open":
        raise gb.UsageError(f"{market} is open; `list {market} closes TIME` changes its hours")
    listing = gb.ListMarket(gb.Market(market), clear=("opens", "closes"))
    return await approve_listing(session.peer, listing)


@click.command(cls=Command)
async def upgrade(session: SessionState) -> Answer:
    """Approve that the upgrade from 0.3 is activated now.

    It starts the ledger, and lets `list` take effect. Peers that still run 0.3 then receive no more
    seals until they are upgraded. `status` shows who they are, without approving anything.
    """
    return await approve_upgrade(session.peer)


@click.command(cls=Command)
@click.argument("file")
async def network(session: SessionState, file: str) -> Answer:
    """Write a network file for a newcomer.

    It also names the markets that were listed since the original file, which works just as well.
    """
    genesis = session.peer.genesis
    genesis.save(file)
    lines, fields = [Line(f"wrote {file}")], {"file": file, "network_id": genesis.network_id.hex()}
    if genesis.continues is not None:
        fields["checkpoint"] = first = Vouched.first(genesis).name(genesis.network_id)
        lines.append(Line(f"its first checkpoint is {first}"))
    return Answer(lines, fields)


@click.command(cls=Command)
@a_key
@click.argument("name", metavar="NAME")
async def name(session: SessionState, key: gb.PeerId, name: str) -> Answer:
    """Call a member by a name, at this peer only.

    For members who were admitted later: the network file names only the first ones. The names are
    kept beside the store.
    """
    give_name(session.peer, session.store, key, name)
    return Answer([Line(f"{key.hex()} is {name}")], {"peer_id": key.hex(), "name": name})
