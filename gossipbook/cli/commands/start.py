"""`gossipbook start`: founds a market, or resumes it, and prints the command to join it."""

import os
import socket
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import click
import trio

import gossipbook as gb
from gossipbook.cli.commands.peer import run_with_options
from gossipbook.cli.commands.peer_options import PeerOptions, name_option, peer_options
from gossipbook.cli.common.output import Answer, Line
from gossipbook.cli.common.start_failure import report_start_failure
from gossipbook.cli.prompt.commands.invitations import describe_invitation
from gossipbook.folder.member_folder import MemberFolder, write_atomically
from gossipbook.folder.watermark import Watermark, keep_watermark, mark_new, mark_stopped
from gossipbook.replica.stored import NEVER
from gossipbook.storage.environment import condition_of
from gossipbook.storage.offline_peer import open_ledger
from gossipbook.util.disk import sync_folder

DEFAULT_MARKET = "DEMO"
TICK_SIZE, LOT_SIZE = "0.01", "1"
PORTS = range(7000, 7020)  # macOS itself listens at the first
GUESTS = 30
LIFETIME = timedelta(hours=1)

SOLE_WITNESS = (
    "witness  you alone: everybody trusts you, and trades become final only while this peer runs",
    "         `admit NAME witness` adds a member as a witness; of four, one may be offline",
)
ALL_MEMBERS = (
    "         have ALL members repeat their `join` command first: 20 s after the first has linked,",
    "         trades that only absent ones hold are contradicted",
)
LOST = (
    "recover  {store} is lost or incomplete, so this peer signs once members have restored its log",
    *ALL_MEMBERS,
    "         if it still waits, its last entries reached nobody: stop it, and delete {watermark}",
    "         if nobody ever joined, move {folder} away, and start again",
)
COPIED = (
    "recover  {folder} was copied or changed, so this peer signs once a member confirms its log",
    *ALL_MEMBERS,
    "         if no member can run, and this is surely the latest copy, start once with --alone",
    "         never start another copy of {folder} again: that would fork your log",
)


@click.command()
@name_option
@click.option("--market", metavar="SYMBOL", help=f"What is traded. Default: {DEFAULT_MARKET}.")
@click.option(
    "--funds",
    nargs=2,
    metavar="QUANTITY CASH",
    help="What each member may sell and spend. Default: no limit.",
)
@peer_options
def start(name: str, market: str | None, funds: tuple[str, str] | None, **others: Any) -> None:
    """Start a market, and print the command with which others join it.

    Creates your key, the network file and the store in the folder NAME, and opens the prompt. You
    are the only witness. Repeat the command to resume. Without --listen, the peer listens at all
    IPv4 addresses, on port 7000 or the next free one.
    """
    options, folder = PeerOptions(**others), MemberFolder(Path(name))
    with report_start_failure():
        replace(options, listen=options.listen or ":0").check_addresses()
        if not folder.key.exists():
            folder.require_unused("the members can go on with `gossipbook continue`")
            found(folder, name, make_market(market or DEFAULT_MARKET, funds))
        require_same_market(folder, market, funds)
        watermark = Watermark.read(folder)
        doubt = doubt_about(folder, watermark)
        if doubt is LOST and options.alone:
            raise gb.UsageError(
                f"{folder.store} is lost or incomplete, so --alone could fork your log; omit it"
            )
    doubt = () if options.alone else doubt
    rejoin = options.rejoin or bool(doubt)
    if doubt:
        replace(watermark, key_times=None).write(folder)
    listen = options.listen or f"0.0.0.0:{default_port(folder)}"
    try:
        run_with_options(
            replace(options, listen=listen, rejoin=rejoin, alone=options.alone or not rejoin),
            network_file=str(folder.network),
            key=str(folder.key),
            store=str(folder.store),
            greet=partial(greet, folder=folder, doubt=doubt, is_service=options.serve),
            more_services=[partial(keep_watermark, folder=folder)],
            recover_to=watermark.log_length if doubt else None,
        )
    finally:
        mark_stopped(folder)


def make_market(symbol: str, funds: tuple[str, str] | None) -> gb.Market:
    default_funds = None if funds is None else gb.Funds(quantity=funds[0], cash=funds[1])
    return gb.Market(symbol, tick_size=TICK_SIZE, lot_size=LOT_SIZE, funds=default_funds)


def found(folder: MemberFolder, name: str, market: gb.Market) -> None:
    """Create a founder's folder, all at once.

    The store is initialized here, the only place that knows the key to be new. From then on, a
    missing or empty store is a lost one.
    """
    keypair = gb.Keypair.generate()
    genesis = gb.Genesis(market.symbol, [market], {name: keypair.peer_id})

    async def initialize(store: Path) -> None:
        async with gb.open_peer(genesis, keypair, store=store, alone=True):
            pass

    with TemporaryDirectory(prefix=f".{name}-", dir=folder.path.parent) as temporary:
        new = MemberFolder(Path(temporary, name))
        new.create()
        write_atomically(new.network, genesis._file_text())
        keypair.save(new.key)
        trio.run(initialize, new.store)
        mark_new(new)
        folder.discard()
        new.path.rename(folder.path)
    sync_folder(folder.path.parent)


def require_same_market(
    folder: MemberFolder, symbol: str | None, funds: tuple[str, str] | None
) -> None:
    """Raise UsageError unless the folder is a founder's, and began with the given terms."""
    peer_id = gb.Keypair.load(folder.key).peer_id
    genesis = gb.Genesis.load(folder.network).origin if folder.network.exists() else None
    if genesis is None:
        raise gb.UsageError(
            f"the network file {folder.network} is missing; copy it from any member's folder. If "
            f"{folder.path} is left from an attempt to join, choose another name with --as"
        )
    if not genesis.is_member(peer_id):
        raise gb.UsageError(
            f"{folder.path} is the folder of a guest of {genesis.name}; repeat `gossipbook join` "
            "to return there, or start a market in another directory"
        )
    first = genesis.markets[0]
    is_same = symbol in (None, first.symbol)
    if not is_same or (funds is not None and make_market(first.symbol, funds) != first):
        raise gb.UsageError(
            f"{folder.path} holds the market {first.symbol}, which began with other terms. Omit "
            "--market and --funds to resume it, and use `list` at its prompt to change it; or "
            "start a new market in another directory"
        )


def doubt_about(folder: MemberFolder, watermark: Watermark) -> Sequence[str]:
    """Return why the store may lack what the key has signed: ``LOST``, ``COPIED``, or nothing."""
    try:
        with open_ledger(folder.store) as opened:  # unlike `read_store`, it skips the archive
            stored = opened.peer.loaded
    except gb.StoreError as error:
        if condition_of(error) is not None:  # such as a full disk, which says nothing of the store
            raise
        return LOST
    if stored.votes_from == NEVER or stored.own_suspect or stored.own_length < watermark.log_length:
        return LOST
    return () if watermark.matches(folder, stored) else COPIED


def default_port(folder: MemberFolder) -> int:
    """Return the port of the earlier starts, or else choose and record a free one."""
    with suppress(FileNotFoundError, ValueError):
        return int(folder.port.read_text())
    port = next(filter(is_free, PORTS), PORTS[0])
    write_atomically(folder.port, f"{port}\n")
    return port


def is_free(port: int) -> bool:
    with suppress(OSError), socket.create_server(("0.0.0.0", port)):
        return True
    return False


async def greet(
    peer: gb.Peer, *, folder: MemberFolder, doubt: Sequence[str], is_service: bool
) -> Answer:
    """Explain why the peer cannot sign yet; or else the founder's role, with an invitation."""
    if doubt:
        paths = {"folder": folder.path, "store": folder.store, "watermark": folder.watermark}
        return Answer([Line(text.format(**paths)) for text in doubt], {})
    witnesses = peer.membership.witnesses
    lines = [Line(text) for text in SOLE_WITNESS if witnesses == (peer.peer_id,)]
    if peer.peer_id not in witnesses:
        return Answer(lines, {})
    has_guests = peer.membership.members != (peer.peer_id,)
    if is_stdout_journal() or (is_service and has_guests):  # nobody awaits it, and stdout is kept
        return Answer([*lines, Line(f"invite   gossipbook ask {folder.store} invite")], {})
    invited = describe_invitation(*peer._inviter.invite(LIFETIME, uses=GUESTS))
    return Answer([*lines, *invited.lines], {"command": "invite", **invited.fields})


def is_stdout_journal() -> bool:
    """Return whether systemd has connected stdout to its log."""
    with suppress(OSError, AttributeError):
        status = os.fstat(sys.stdout.fileno())
        return os.environ.get("JOURNAL_STREAM") == f"{status.st_dev}:{status.st_ino}"
    return False
