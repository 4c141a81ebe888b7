"""`gossipbook peer`: runs a peer for its user, who talks to it at a terminal or through a pipe.

Exit status: 0 as demanded, also when a signal ends a peer that was to serve; 1 if a command from
a pipe failed; 2 for wrong options, addresses and files; 75 if the store cannot be opened at
present; 129, 130 and 143 if SIGHUP, SIGINT or SIGTERM came before the user had left or the pipe was
read. To a peer that is to serve, SIGHUP only says that the log file was moved away.
"""

import gc
import logging
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    asynccontextmanager,
)
from datetime import timedelta
from functools import partial
from typing import Literal, TypeAlias

import click
import trio

import gossipbook as gb
from gossipbook.cli.common import logs
from gossipbook.cli.common.bot import trade_randomly
from gossipbook.cli.common.capacity import config_for, reserve_descriptors
from gossipbook.cli.common.signals import receive_signals, wait_for_end
from gossipbook.cli.common.start_failure import report_start_failure
from gossipbook.cli.prompt.arguments import read_duration
from gossipbook.cli.prompt.control_socket import answer_clients
from gossipbook.cli.prompt.names import load_names
from gossipbook.cli.prompt.pipe import Pipe
from gossipbook.services import systemd
from gossipbook.transport.address import parse

NOT_ADMITTED = (
    "this peer is not a member yet, as far as it knows; witnesses have to type `admit {0}`, or "
    "`replace-key OLD {0}` if its key takes the place of a lost one"
)
UNCONFIRMED = "orders wait until another peer has confirmed how long this key's log is"
LOOK_S = 0.25
LEVEL = click.Choice(["debug", "info", "warning", "error"], case_sensitive=False)

log = logging.getLogger("gossipbook.peer")


@click.command()
@click.option("--network", "network_file", required=True, metavar="FILE", help="The network file.")
@click.option("--key", required=True, metavar="FILE", help="This peer's key (gossipbook keygen).")
@click.option("--store", required=True, metavar="FILE", help="Its logs; made if there are none.")
@click.option("--listen", metavar="HOST:PORT", help="Where others can dial it; else it only dials.")
@click.option("--advertise", metavar="HOST:PORT", help="The address to tell others, if it differs.")
@click.option("--join", multiple=True, metavar="HOST:PORT...", help="Peers to dial at first.")
@click.argument("more_to_join", nargs=-1, metavar="")
@click.option("--lan", is_flag=True, help="Find peers on the local network, and be found.")
@click.option(
    "--max-links",
    type=click.IntRange(1, 1_000_000),
    default=gb.GossipConfig().crowd_limit,
    show_default=True,
    metavar="N",
    help="With this many links, refuse all but witnesses.",
)
@click.option("--no-relay", is_flag=True, help="Relay no tunnels between other witnesses.")
@click.option("--alone", is_flag=True, help="For the very first start of a network: sign unasked.")
@click.option(
    "--keep",
    type=click.Choice(["recent", "all"]),
    default="recent",
    show_default=True,
    help="How much history stays in the store.",
)
@click.option(
    "--keep-trades",
    metavar="DURATION",
    callback=lambda context, param, text: None if text is None else read_duration(None, text),
    help="How long final trades stay in its ledger, such as 90d; by default for ever.",
)
@click.option(
    "--checkpoint", metavar="NUMBER:ROOT", help="Believe only history with this; see `status`."
)
@click.option("--serve", is_flag=True, help="No prompt: stay until SIGTERM or Ctrl-C.")
@click.option("--json", "as_json", is_flag=True, help="Answer each command with one JSON object.")
@click.option("--bot", type=click.Choice(["random"]), help="Trade by itself: random orders.")
@click.option("--rate", type=click.FloatRange(0.01, 10_000), help="Its orders a second: 5.")
@click.option("--bot-seed", type=int, help="Makes the orders of --bot the same in every run.")
@click.option("--metrics", metavar="HOST:PORT", help="Serve Prometheus metrics there.")
@click.option("--web", metavar="HOST:PORT", help="Serve a page of the market there, and its API.")
@click.option(
    "--web-host",
    "web_hosts",
    multiple=True,
    metavar="NAME",
    help="Also accept requests for this public or container name. Repeatable.",
)
@click.option(
    "--web-origin",
    "web_origins",
    multiple=True,
    metavar="URL",
    help="Let a front end at this origin use the API. Repeatable.",
)
@click.option("--web-private", is_flag=True, help="Reads need the token, too.")
@click.option("--log-level", type=LEVEL, help="info; at a terminal's prompt: warning.")
@click.option(
    "--log-format", type=click.Choice(["text", "json"]), default="text", show_default=True
)
@click.option("--log-file", metavar="FILE", help="Append the log there instead of stderr.")
def peer(
    network_file: str,
    key: str,
    store: str,
    listen: str | None,
    advertise: str | None,
    join: tuple[str, ...],
    more_to_join: tuple[str, ...],
    lan: bool,
    max_links: int,
    no_relay: bool,
    alone: bool,
    keep: Literal["recent", "all"],
    keep_trades: timedelta | None,
    checkpoint: str | None,
    serve: bool,
    as_json: bool,
    bot: str | None,
    rate: float | None,
    bot_seed: int | None,
    metrics: str | None,
    web: str | None,
    web_hosts: tuple[str, ...],
    web_origins: tuple[str, ...],
    web_private: bool,
    log_level: str | None,
    log_format: str,
    log_file: str | None,
) -> None:
    """Run a peer, and trade at its prompt.

    At a terminal, type `help`. If stdin is a pipe, every line is a command and gets one answer;
    the peer leaves at the end of the pipe, unless it has --serve or --bot.
    """
    if bot is None and (rate is not None or bot_seed is not None):
        raise click.UsageError("--rate and --bot-seed are for --bot random")
    if web is None and (web_hosts or web_origins or web_private):
        raise click.UsageError("--web-host, --web-origin and --web-private need --web HOST:PORT")
    if more_to_join and not join:
        raise click.UsageError(f"{more_to_join[0]!r} is no option; are these peers to --join?")
    stays = serve or bot is not None
    sits_there = sys.stdin is not None and sys.stdin.isatty()  # a service may have no stdin at all
    at_terminal = sits_there and sys.stdout.isatty() and not (serve or as_json)
    level = log_level or ("warning" if at_terminal else "info")
    logs.configure(level, as_json=log_format == "json", file=log_file)
    genesis, keypair = gb.Genesis.load(network_file), gb.Keypair.load(key)
    if not (genesis.is_member(keypair.peer_id) or genesis.witnesses):
        who = f"{keypair.peer_id.hex()} is no member of {genesis.name!r}"
        raise gb.NotAMember(f"{who}; use a member's key, or a network file that lists this id")
    config = config_for(max_links, relays=not no_relay)
    if listen is not None:
        reserve_descriptors(config)
    opening = gb.open_peer(
        genesis,
        keypair,
        store=store,
        transport=gb.TlsTransport(listen, advertise=advertise),
        bootstrap=[*join, *more_to_join],
        alone=True if alone else False if lan else None,
        keep=keep,
        keep_trades=keep_trades,
        checkpoint=checkpoint,
        config=config,
    )
    services: list[Service] = [
        partial(know_names, store=store),
        partial(answer_clients, store=store),
    ]
    pipe = Pipe(None if serve and sits_there else sys.stdin, store, as_json=as_json, stays=stays)
    talk: Talk = pipe.talk
    try:
        if metrics is not None:
            services.append(metrics_at(metrics))
        if web is not None:
            page = page_at(
                web,
                store,
                with_token=at_terminal,
                allowed_hosts=web_hosts,
                allowed_origins=web_origins,
                private=web_private,
            )
            services.append(page)
        if lan:
            from gossipbook.services.lan import announce_and_find

            services.append(partial(announce_and_find, genesis=genesis))
        if at_terminal:
            from gossipbook.cli.prompt.line_editor import talk_at_terminal

            talk = partial(talk_at_terminal, store=store)
    except ImportError as error:
        raise gb.UsageError(str(error)) from None
    services.append(systemd.notify)  # last: READY means that all the others listen
    trade = partial(trade_randomly, rate_per_s=rate or 5, seed=bot_seed, alone=alone)
    on_hangup = logs.reopen if stays and not at_terminal else None
    run = partial(run_peer, on_hangup=on_hangup, ignore_repeats=True)
    with report_start_failure():
        ended_by = trio.run(run, opening, talk, services, trade if bot else None)
    raise SystemExit(128 + ended_by if ended_by and not stays else int(pipe.failures > 0))


Talk: TypeAlias = Callable[[gb.Peer, Sequence[str]], Awaitable[None]]
"""Shows the user some remarks, and carries out commands until the peer is to close."""

Service: TypeAlias = Callable[[gb.Peer], AbstractAsyncContextManager[str | None]]
"""Runs beside the peer during a block, and may give a line for its user."""


async def run_peer(
    opening: AbstractAsyncContextManager[gb.Peer],
    talk: Talk,
    services: Sequence[Service] = (),
    bot: Callable[[gb.Peer], Awaitable[None]] | None = None,
    *,
    on_hangup: Callable[[], None] | None = None,
    ignore_repeats: bool = False,
) -> int:
    """Run a peer until ``talk`` returns or a signal comes. Returns the signal, or 0.

    SIGHUP ends the peer, too, unless it is handled by ``on_hangup``. ``ignore_repeats`` is for a
    process that exits next: after one signal, further ones stay ignored.

    Python's garbage collector is off while the store is read. Later it runs seldom, and only on
    newer objects. Otherwise starts and pauses are longer (python -m bench.storage --only restart,
    collector).
    """
    ended_by = 0
    sys.setswitchinterval(0.0005)  # a submit waits less for the threads that check and write
    with receive_signals(ignore_repeats=ignore_repeats) as signals:
        async with AsyncExitStack() as stack:
            gc.disable()
            try:
                peer = await stack.enter_async_context(opening)
            finally:
                gc.enable()
            gc.collect()
            gc.freeze()
            try:
                served = [await stack.enter_async_context(service(peer)) for service in services]
            except gb.UsageError:
                await stack.aclose()  # or the nurseries of earlier services would wrap the error
                raise
            remarks = [line for line in served if line]
            if obstacle := why_not_yet(peer):
                remarks.append(obstacle)
            async with trio.open_nursery() as nursery:

                async def talk_and_leave() -> None:
                    await talk(peer, remarks)
                    nursery.cancel_scope.cancel()

                nursery.start_soon(talk_and_leave)
                nursery.start_soon(log_admission, peer)
                if bot is not None:
                    nursery.start_soon(bot, peer)
                ended_by = await wait_for_end(signals, on_hangup)
                nursery.cancel_scope.cancel()
    return ended_by


@asynccontextmanager
async def know_names(peer: gb.Peer, store: str) -> AsyncIterator[None]:
    """Use the names beside the store at the prompt, in news and in the log."""
    load_names(peer, store)
    logs.name_peers(peer.names)
    yield


def why_not_yet(peer: gb.Peer) -> str | None:
    """The reason why this peer cannot sign yet; None if it can."""
    if peer.can_submit or peer.replica.is_closed(peer.peer_id):
        return peer.submit_obstacle
    is_member = peer.replica.may_write(peer.peer_id)
    return UNCONFIRMED if is_member else NOT_ADMITTED.format(peer.peer_id.hex())


async def log_admission(peer: gb.Peer) -> None:
    """Log when the peer becomes a member; at a prompt it is news."""
    if not peer.replica.may_write(peer.peer_id):
        while not peer.replica.may_write(peer.peer_id):
            await trio.sleep(LOOK_S)
        log.info("this peer was admitted: it may write now")


# The services below import their extras when called, so a missing one fails before the peer opens.


def metrics_at(address: str) -> Service:
    """The peer's metrics, at HOST:PORT."""
    from gossipbook.services.metrics import serve

    where = parse(address, port_zero=True)

    @asynccontextmanager
    async def serve_metrics(peer: gb.Peer) -> AsyncIterator[str]:
        async with serve(peer, where.host, where.port) as real:
            yield f"metrics  http://{real}/metrics"

    return serve_metrics


def page_at(
    address: str,
    store: str,
    *,
    with_token: bool,
    allowed_hosts: Sequence[str] = (),
    allowed_origins: Sequence[str] = (),
    private: bool = False,
) -> Service:
    """The peer's page, at HOST:PORT. Its token is kept beside the store, so that links survive a
    restart. Without ``with_token``, the line for the user is safe to log. The other options are
    those of ``web.serve``."""
    from gossipbook.services.web import load_token, serve

    where, kept = parse(address, port_zero=True), f"{store}.token"

    @asynccontextmanager
    async def serve_page(peer: gb.Peer) -> AsyncIterator[str]:
        async with serve(
            peer,
            where.host,
            where.port,
            token=load_token(kept),
            allowed_hosts=allowed_hosts,
            allowed_origins=allowed_origins,
            private=private,
        ) as link:
            page = link.partition("#")[0]
            yield f"page     {link if with_token else f'{page} (its token is in {kept})'}"

    return serve_page
