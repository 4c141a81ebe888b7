"""`gossipbook simulate` and `gossipbook demo`: one story, in simulated and in real time."""

import json
import signal
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from functools import partial, reduce
from pathlib import Path
from time import monotonic, sleep
from typing import Any, NoReturn

import click

import gossipbook as gb
from gossipbook.cli.common.output import say, table
from gossipbook.cli.common.progress import progress_bar
from gossipbook.cli.common.start_failure import report_start_failure
from gossipbook.cli.demo.live_market import LiveMarket, refuse_options_of_a_story
from gossipbook.cli.demo.page_file import check_page, is_given, refuse_useless_options, save_page
from gossipbook.cli.demo.processes import Processes, ProcessFailed
from gossipbook.cli.demo.recorder import Recorder
from gossipbook.cli.demo.scenario import Story, World
from gossipbook.cli.demo.screen import Screen, print_sentence

SIMULATED_MARKETS = [
    gb.Market(f"{coin}-USD", tick_size="0.01", lot_size="0.001")
    for coin in ("BTC", "ETH", "SOL", "XRP", "ADA", "DOT", "LTC", "UNI")
]
SIMULATED_PAUSE_MS = 10, 90  # between two orders, anywhere in the network
MARKETS = [  # order flow begins at 10,000 ticks: 100,000 for a bitcoin, 2,500 for an ether
    gb.Market("BTC-USD", tick_size="10", lot_size="0.001"),
    gb.Market("ETH-USD", tick_size="0.25", lot_size="0.01"),
    gb.Market("SOL-USD", tick_size="0.02", lot_size="0.1"),
    gb.Market("XRP-USD", tick_size="0.0002", lot_size="10"),
    gb.Market("ADA-USD", tick_size="0.0001", lot_size="10"),
]
PAUSE_MS = 2, 28
DEFAULT_ORDERS, DEFAULT_ORDERS_OF_PROCESSES = 2_000, 1_300
NAMES = (
    "alice", "bob", "carol", "dave", "erin", "frank", "grace", "heidi", "ivan", "judy", "kate",
    "leo", "mona", "nils", "olga", "paul", "quinn", "rosa", "sam", "tina", "uma", "vera", "will",
)  # fmt: skip
LIVE_PEERS = 6
PAGE_ORDERS, PAGE_MARKETS = 400, 1
PAGE_S = 32  # the length of its story, so that each fault has some seconds to show its effect
LEAST_PEERS = 3
MOST_PEERS = len(NAMES) - 1  # one more joins
MOST_PROCESSES = 12  # each takes some 50 MB of memory
ENDING_SIGNALS = {signal.SIGTERM, getattr(signal, "SIGHUP", signal.SIGTERM)}  # Windows: no SIGHUP
WITNESSES = 7  # two may be away; each votes with all others, so many would talk of little else


def story_options(
    *, most_peers: int, most_markets: int, markets: int, seed: str, page: str, opens: str
) -> Callable[[Callable[..., None]], Callable[..., None]]:
    shown: Any = partial(click.option, show_default=True)
    part = click.FloatRange(0, 0.9)
    options = (
        shown("--seed", type=int, default=1, help=seed),
        shown("--reordering", type=part, default=0.05, help="Part that comes late."),
        shown("--duplication", type=part, default=0.02, help="Part that comes twice."),
        shown("--loss", type=part, default=0.1, help="Part of messages lost."),
        shown(
            "--latency",
            nargs=2,
            type=click.FloatRange(0, 10_000),
            default=(5, 50),
            metavar="LOW HIGH",
            help="Least and greatest milliseconds a message takes.",
        ),
        shown("--markets", type=click.IntRange(1, most_markets), default=markets, help="Markets."),
        shown(
            "--peers",
            type=click.IntRange(LEAST_PEERS, most_peers),
            default=8,
            help="Peers at the start; one more joins.",
        ),
        click.option("--json", "as_json", is_flag=True, help="One JSON object, on stdout."),
        click.option("--open", "opens", is_flag=True, help=opens),
        click.option(
            "--page",
            type=click.Path(path_type=Path),
            callback=check_page,
            metavar="FILE",
            help=page,
        ),
    )

    return lambda command: reduce(lambda made, option: option(made), options, command)


def make_cluster(
    genesis: gb.Genesis,
    peers: int,
    seed: int,
    latency: tuple[float, float],
    *,
    track_arrivals: bool = False,
    **link: float,
) -> tuple[gb.sim.Cluster, str]:
    """Simulated peers on links with these options, and a few words about them."""
    low_ms, high_ms = latency
    quality = gb.sim.Link((low_ms / 1000, high_ms / 1000), **link)
    witnesses = min(peers, WITNESSES)
    cluster = gb.sim.Cluster(
        genesis,
        peers=peers,
        seed=seed,
        link=quality,
        watched=True,
        witnesses=witnesses,
        track_arrivals=track_arrivals,
    )
    lost = f"{quality.loss:.0%} of the messages"
    return cluster, f"peers start; links take {low_ms:g} to {high_ms:g} ms and lose {lost}"


@click.command()
@story_options(
    most_peers=1_000,
    most_markets=len(SIMULATED_MARKETS),
    markets=2,
    seed="Decides everything.",
    page="Also write the story as one HTML file, which plays by itself.",
    opens="With --page: show the file in the browser.",
)
@click.option(
    "--orders",
    type=click.IntRange(20),
    default=400,
    show_default=True,
    help="Orders, cancels and replacements in all.",
)
def simulate(
    peers: int,
    orders: int,
    markets: int,
    seed: int,
    as_json: bool,
    page: Path | None,
    opens: bool,
    **link: Any,
) -> None:
    """Let peers trade through a partition, a late join, a crash and a cheat.

    Exits with 0 only if afterwards all correct peers hold the same books, trades and roots, and if
    these are what the merged log gives when it is replayed naively. The same arguments give the
    same output.
    """
    refuse_useless_options(page, opens, peers)
    genesis = gb.Genesis("gossipbook simulate", markets=SIMULATED_MARKETS[:markets])
    cluster, introduction = make_cluster(
        genesis, peers, seed, track_arrivals=page is not None, **link
    )
    recorder = None if page is None else Recorder(cluster, orders, SIMULATED_PAUSE_MS)
    story, ending = play_at_once(
        cluster,
        introduction,
        orders=orders,
        seed=seed,
        pause_ms=SIMULATED_PAUSE_MS,
        as_json=as_json,
    )
    ending |= {"simulated_s": ending.pop("elapsed_s"), "trace_hash": cluster.trace_hash.hex()}
    status = conclude("simulate", ending, as_json)
    if page is not None and recorder is not None:
        save_page(page, story, recorder, ending, opens=opens, to_stderr=as_json)
    raise SystemExit(status)


@click.command()
@story_options(
    most_peers=MOST_PEERS,
    most_markets=len(MARKETS),
    markets=3,
    seed="Decides orders and chances, not timing.",
    page="Instead of playing at the terminal: write the story as one HTML file, which plays by "
    f"itself. It has {PAGE_MARKETS} market if --markets is left out.",
    opens="With --page: show the file in the browser. With --web, a terminal does so anyway.",
)
@click.option(
    "--web",
    is_flag=True,
    help="Instead of the story: a live market, with a page at two of its peers, until Ctrl-C. It "
    f"has {LIVE_PEERS} peers if --peers is left out.",
)
@click.option(
    "--web-port",
    type=click.IntRange(0, 65_534),
    metavar="PORT",
    help="With --web: serve the two pages at PORT and PORT + 1, instead of at free ports.",
)
@click.option(
    "--processes",
    type=click.IntRange(LEAST_PEERS, MOST_PROCESSES),
    help="Instead of --peers: so many processes, with TLS between them and stores on disk.",
)
@click.option(
    "--orders",
    type=click.IntRange(20),
    help="Orders, cancels and replacements in all; about 65 a second.  "
    f"[default: {DEFAULT_ORDERS}; with --processes {DEFAULT_ORDERS_OF_PROCESSES}; with --page "
    f"{PAGE_ORDERS}, over half a minute]",
)
@click.option(
    "--keep",
    type=click.Path(file_okay=False, path_type=Path),
    metavar="FOLDER",
    help="With --processes: leave their stores and logs there.",
)
def demo(
    peers: int,
    processes: int | None,
    orders: int | None,
    markets: int,
    seed: int,
    keep: Path | None,
    as_json: bool,
    page: Path | None,
    opens: bool,
    web: bool,
    web_port: int | None,
    **link: Any,
) -> None:
    """Watch peers trade in real time: some cut off, a late joiner, a crash, a key used twice.

    They run in this process, on a network that loses messages, or with --processes in one each,
    over TLS on this machine. On a terminal the screen is live. Exits with 0 only if afterwards all
    correct peers hold the same books, trades and roots, and if these are what the merged log gives
    when it is replayed naively; with 130 after Ctrl-C.

    With --page, the story becomes an HTML file to keep or to send, and nothing plays here. With
    --web, you trade with the peers yourself.
    """
    if web:
        trade_live(peers, markets, seed, opens=opens, port=web_port or 0, **link)
    if web_port is not None:
        raise click.UsageError("--web-port is for the pages of a live market; add --web")
    refuse_useless_options(page, opens, peers)
    if processes is not None:
        refuse_options_of_one_process()
    elif keep is not None:
        raise click.UsageError("--keep is for stores on disk; add --processes 5")
    end_signals_in_good_order()
    try:
        if page is not None:
            markets = markets if is_given("markets") else PAGE_MARKETS
            status = play_for_page(
                page, peers, markets, orders or PAGE_ORDERS, seed, opens, as_json, **link
            )
        else:
            genesis = gb.Genesis("gossipbook demo", markets=MARKETS[:markets])
            screen = Screen(to_stderr=as_json)
            running: AbstractContextManager[World]
            if processes is None:
                cluster, introduction = make_cluster(genesis, peers, seed, **link)
                keep_pace(cluster, screen.watch)
                running = nullcontext(cluster)
            else:
                orders, names = orders or DEFAULT_ORDERS_OF_PROCESSES, NAMES[: processes + 1]
                running = Processes(genesis, names, keep=keep, watch=screen.watch)
                introduction = (
                    "processes run, each with a store on disk and TLS links to the others"
                )
            ending = play_live(running, screen, introduction, orders or DEFAULT_ORDERS, seed, keep)
            status = conclude_demo(ending, as_json)
    except KeyboardInterrupt as interrupt:
        end_as_told(*interrupt.args)
    except ProcessFailed as error:  # before the story began
        raise click.ClickException(str(error)) from None
    raise SystemExit(status)


def trade_live(
    peers: int,
    markets: int,
    seed: int,
    *,
    opens: bool,
    port: int,
    latency: tuple[float, float],
    **link: float,
) -> NoReturn:
    """Run a live market until a signal ends it."""
    peers = peers if is_given("peers") else LIVE_PEERS
    refuse_options_of_a_story(peers)
    low_ms, high_ms = latency
    market = LiveMarket(
        markets=MARKETS[:markets],
        names=NAMES[:peers],
        link=gb.Link((low_ms / 1000, high_ms / 1000), **link),
        seed=seed,
        tell=partial(print_sentence, to_stderr=False),
        opens=opens or sys.stdout.isatty(),
        port=port,
    )
    with report_start_failure():
        number = market.run()
    end_as_told(*[number] * (number != signal.SIGINT))


def play_for_page(
    page: Path,
    peers: int,
    markets: int,
    orders: int,
    seed: int,
    opens: bool,
    as_json: bool,
    **link: Any,
) -> int:
    """Play a story as fast as it can be simulated, and write its page. Returns the exit status."""
    genesis = gb.Genesis("gossipbook demo", markets=MARKETS[:markets])
    cluster, introduction = make_cluster(genesis, peers, seed, track_arrivals=True, **link)
    pause_ms = page_pause_ms(orders)
    recorder = Recorder(cluster, orders, pause_ms)
    story, ending = play_at_once(
        cluster,
        introduction,
        orders=orders,
        seed=seed,
        pause_ms=pause_ms,
        as_json=as_json,
        name=NAMES.__getitem__,
    )
    status = conclude_demo(ending, as_json)
    save_page(page, story, recorder, ending, opens=opens, to_stderr=as_json)
    return status


def end_as_told(*signals: int) -> NoReturn:
    """End after Ctrl-C, or by another signal, as if it had not been handled."""
    for number in signals:
        signal.signal(number, signal.SIG_DFL)
        signal.raise_signal(number)
    click.echo("gossipbook demo: interrupted", err=True)
    raise SystemExit(130) from None


def play_live(
    running: AbstractContextManager[World],
    screen: Screen,
    introduction: str,
    orders: int,
    seed: int,
    keep: Path | None,
) -> dict[str, Any]:
    """Play a story at the pace of the clock, and return how it ended."""
    with running as world, screen:
        screen.story = story = Story(
            world,
            orders=orders,
            seed=seed,
            pause_ms=PAUSE_MS,
            name=NAMES.__getitem__,
            show=screen.show,
        )
        ending = story.play(introduction)
        screen.linger()
        if isinstance(world, Processes) and (ending["failure"] or keep):
            world.stays = True
            story.tell(f"the stores and logs of the processes are in {world.folder}")
    return ending


def play_at_once(
    cluster: gb.sim.Cluster,
    introduction: str,
    *,
    orders: int,
    seed: int,
    pause_ms: tuple[int, int],
    as_json: bool,
    name: Callable[[int], str] = "peer {}".format,
) -> tuple[Story, dict[str, Any]]:
    """Play a story as fast as it can be simulated, and return it and how it ended."""
    with progress_bar() as bar:
        task = bar.add_task("simulate", total=orders)
        story = Story(
            cluster,
            orders=orders,
            seed=seed,
            pause_ms=pause_ms,
            name=name,
            show=partial(print_sentence, to_stderr=as_json),
            show_placed=lambda placed: bar.update(task, completed=placed),
        )
        return story, story.play(introduction)


def page_pause_ms(orders: int) -> tuple[int, int]:
    """The least and the greatest pause between two orders, so that the story takes ``PAGE_S``; many
    orders take longer, as at the terminal."""
    mean_ms = 1_000 * PAGE_S / orders
    return max(PAUSE_MS[0], round(mean_ms / 4)), max(PAUSE_MS[1], round(mean_ms * 7 / 4))


def refuse_options_of_one_process() -> None:
    """Raises click's UsageError for an option that means nothing for processes."""
    for option in ("peers", "latency", "loss", "duplication", "reordering", "page"):
        if is_given(option):
            why = f"--{option} is for the network inside one process; processes talk over TLS"
            if option == "peers":
                why = "give --peers or --processes, not both: each is a number of peers"
            if option == "page":
                why = "--page records simulated peers, not processes; give --peers instead"
            raise click.UsageError(why)


def keep_pace(cluster: gb.sim.Cluster, watch: Callable[[], None]) -> None:
    """Let simulated time pass no faster than real time, and call ``watch`` at every step."""
    started_s = monotonic() - cluster.now

    def wait(cluster: gb.sim.Cluster) -> None:
        ahead_s = cluster.now - (monotonic() - started_s)
        if ahead_s > 0:
            sleep(ahead_s)
        watch()

    cluster.on_step(wait)


def end_signals_in_good_order() -> None:
    for number in ENDING_SIGNALS:
        if signal.getsignal(number) == signal.SIG_DFL:  # nohup, for one, shuts SIGHUP off
            signal.signal(number, leave_in_good_order)


def leave_in_good_order(number: int, _: object) -> None:
    """Handle a signal that ends the program: clean up first, as after Ctrl-C."""
    for ending in ENDING_SIGNALS:  # a repeat must not cut the cleanup short
        signal.signal(ending, signal.SIG_IGN)
    raise KeyboardInterrupt(number)


def _summed_up(value: Any) -> str:
    """A number; of a list with one for each peer, the least and the greatest."""
    if not isinstance(value, list):
        return str(value)
    least, most = min(value), max(value)
    return f"{least} at every peer" if least == most else f"{least} to {most} at a peer"


def conclude_demo(ending: dict[str, Any], as_json: bool) -> int:
    for peer in ending["peers"]:
        peer["peer"] = NAMES[peer["peer"]]
    return conclude("demo", ending, as_json)


def conclude(command: str, ending: dict[str, Any], as_json: bool) -> int:
    """Print the result, as tables or as one line of JSON. Returns the exit status."""
    if as_json:
        click.echo(json.dumps(ending))
    else:
        heads = ("peer", "correct", "entries", "trades", "final", "busted", "root")
        rows = [[peer[head] for head in heads] for peer in ending["peers"]]
        measured = [
            (what.replace("_", " "), _summed_up(value))
            for what, value in ending.items()
            if what not in ("ok", "failure", "peers") and value is not None
        ]
        click.echo()
        say(table(heads, rows))
        click.echo()
        say(table(("measured", "value"), measured))
        click.echo()
    if ending["failure"]:
        click.echo(f"gossipbook {command}: FAILED: {ending['failure']}", err=True)
    elif not as_json:
        click.echo(
            f"All {len(ending['proofs'])} correct peers hold the same books, trades and roots, and "
            "a naive replay\nof the merged log gives the same."
        )
    return 1 if ending["failure"] else 0
