"""`gossipbook genesis`: compiles a TOML description into the network file that all peers share."""

from contextlib import suppress
from pathlib import Path

import click

import gossipbook as gb
from gossipbook.cli.common.alone import ALONE_RULE
from gossipbook.cli.common.genesis_toml import read_toml
from gossipbook.cli.common.output import print_lines, printable, table
from gossipbook.cli.common.terms import describe_markets
from gossipbook.genesis import time_at
from gossipbook.genesis.differences import differences
from gossipbook.genesis.member_names import composed

EXAMPLE = Path(__file__).with_name("example.toml")
NO_WITNESSES = (
    "This network has no witnesses: every trade stays tentative, and members and markets are fixed."
)
NO_NAMES = "Peers will show ids instead of names; a [members] table names them."


@click.command()
@click.argument("markets", required=False, type=click.Path(dir_okay=False), metavar="MARKETS.toml")
@click.option("--output", type=click.Path(dir_okay=False), help="Default: MARKETS.network.")
@click.option("--replace", is_flag=True, help="Overwrite the output file if it exists.")
@click.option("--example", is_flag=True, help="Print an example TOML file and exit.")
@click.option(
    "--show", type=click.Path(dir_okay=False), help="Print the contents of a network file."
)
def genesis(
    markets: str | None, output: str | None, replace: bool, example: bool, show: str | None
) -> None:
    """Create a network file from a TOML file of markets and members.

    All peers of a network use the same file, which contains no secrets. Any change to the TOML,
    except to members' names, creates a different network. Peers of different networks do not
    connect.
    """
    if [markets is not None, example, show is not None].count(True) != 1:
        raise click.UsageError("give one of MARKETS.toml, --example and --show FILE")
    if markets is None and (output is not None or replace):
        raise click.UsageError("--output and --replace require MARKETS.toml")
    if example:
        click.echo(EXAMPLE.read_text("utf-8"), nl=False)
    elif show is not None:
        show_network(gb.Genesis.load(show))
    elif markets is not None:
        network = read_toml(markets)
        path = Path(output) if output is not None else Path(markets).with_suffix(".network")
        network = named_as_in(path, network)
        click.echo(save(network, path, replace=replace), err=True)
        click.echo(network.network_id.hex())
        for line in describe_markets(network):
            click.echo(line.text, err=True)
        for text in describe_finality(network):
            click.echo(text, err=True)
        if not network.names:
            click.echo(NO_NAMES, err=True)
        click.echo(describe_start(network, path), err=True)


def describe_start(network: gb.Genesis, path: Path) -> str:
    """Say how the participants start their peers. A network that lists no key needs no `keygen`."""
    addresses = "--listen 0.0.0.0:7000 --join HOST:7000"
    if network.members is None and not network.witnesses:
        return (
            f"Give {path} to every participant; each of them then runs, with their own name,\n"
            f"  gossipbook peer ann --network {path} {addresses}\n"
            "The first start creates ann.key and ann.db. The first peer omits --join."
        )
    start = (
        f"Give {path} to every participant; each of them then runs\n"
        "  gossipbook keygen me.key          (once, unless there is a key already)\n"
        f"  gossipbook peer --network {path} --key me.key --store me.db {addresses}\n"
        "The first peer omits --join, and can trade once another has linked to it."
    )
    if not network.witnesses:
        return start
    return f"{start}\n{ALONE_RULE}"


def describe_finality(network: gb.Genesis) -> list[str]:
    """Say how many witnesses must be online, with a warning if all must be."""
    count, needed = len(network.witnesses), gb.Membership.of(network).quorum
    if not count:
        remedy = 'write witnesses = ["alice", "bob"] above the first table'
        if network.members is None:
            remedy = (
                "list some ids under `witnesses`, or create the network with `gossipbook start`"
            )
        return [NO_WITNESSES, f"  If trades must become final, {remedy}."]
    if needed < count:
        return [f"{needed} of the {count} witnesses must be online for trades to become final."]
    who = "the sole witness" if count == 1 else f"all {count} witnesses"
    return [
        f"warning: {who} must be online for trades to become final.",
        '  One may be offline if there are 4 witnesses, or 3 with quorum = "majority".',
    ]


def named_as_in(path: Path, network: gb.Genesis) -> gb.Genesis:
    """Return the network with its name in the Unicode form that an existing file has."""
    with suppress(gb.UsageError):  # a new file, or one that `save` refuses
        name = gb.Genesis.load(path).name
        if composed(name) == network.name:
            return network.changed(name=name)
    return network


def save(network: gb.Genesis, path: Path, *, replace: bool) -> str:
    """Write the network file, and return a status message. Overwrites only with ``replace``."""
    if not path.exists():
        network.save(path)
        return f"wrote {path}"
    if path.suffix == ".toml":
        raise gb.UsageError(f"{path} looks like a TOML source file; choose another --output")
    try:
        old = gb.Genesis.load(path).origin  # later listings do not change the network id
    except gb.UsageError as error:
        raise gb.UsageError(f"{path} exists and is not overwritten: {error}") from None
    if old == network and old.names == network.names:
        return f"{path} holds this network already; nothing was changed"
    what = f"which defines a different network, {old.network_id.hex()}"
    if old == network:
        what = "with different member names"
    if not replace:
        how = "" if old == network else f" ({differences(old, network)})"
        raise gb.UsageError(
            f"{path} exists, {what}{how}; choose another --output, or overwrite it with --replace"
        )
    network.save(path, replace=True)
    return f"replaced {path}, {what}"


def show_network(network: gb.Genesis) -> None:
    start = time_at(network.start_ms).isoformat(timespec="milliseconds")
    click.echo(printable(f"network  {network.name}"))
    click.echo(f"id       {network.network_id.hex()}")
    click.echo(f"start    {start if network.start_ms else 'no limit'}")
    click.echo(f"trading  {'open to everyone' if network.members is None else 'members only'}")
    final = "never: there are no witnesses"
    if count := len(network.witnesses):
        needed = gb.Membership.of(network).quorum
        final = f"once {needed} of {count} witnesses agree (quorum: {network.quorum})"
    click.echo(f"final    {final}")
    pruning = f"checkpointed about every {network.checkpoint_every:,} commands, then pruned"
    click.echo(f"history  {pruning if network.witnesses else 'never pruned'}\n")
    rows = [
        (market.symbol, f"{market.tick_size:f}", f"{market.lot_size:f}", market.self_trade)
        for market in network.markets
    ]
    print_lines(table(("market", "tick size", "lot size", "self-trade"), rows))
    if terms := describe_markets(network):
        click.echo()
        print_lines(terms)
    if network.members is not None:
        click.echo()
        members = [(network.names.get(peer_id, ""), peer_id.hex()) for peer_id in network.members]
        print_lines(table(("member", "id"), members))
