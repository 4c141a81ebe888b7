"""Shows a story while it runs: a live screen on a terminal, plain lines everywhere else.

Equal books have equal colours: a colour says no more than the digits beside it, but at a glance.
"""

import sys
from functools import partial
from time import sleep

from rich.bar import Bar
from rich.console import Console, RenderableType
from rich.layout import Layout
from rich.live import Live
from rich.panel import Panel
from rich.progress_bar import ProgressBar
from rich.table import Table
from rich.text import Text

import gossipbook as gb
from gossipbook.cli.demo.scenario import Story, trades_taken_back
from gossipbook.market_data.exact import subtract

LEAST_WIDTH, LEAST_HEIGHT = 80, 24
TWO_LADDERS_WIDTH = 104
LADDER_WIDTH, BAR_WIDTH = 33, 11
HEADER_HEIGHT, HEADS_HEIGHT, STORY_HEIGHT = 1, 1, 9
REDRAW_S, STATUS_S, LINGER_S = 0.125, 2.0, 3.0
MARKET_EVERY_S = 4.0

COLOURS = (
    "spring_green3", "orange1", "deep_sky_blue1", "orchid1", "gold1",
    "light_coral", "turquoise2", "medium_purple1", "chartreuse2", "hot_pink",
)  # fmt: skip
STATES = {"up": "green", "down": "red", "forked": "bold red"}
QUIET = "grey58"


class Screen:
    """Shows a story as it happens. With ``to_stderr`` there are plain lines, away from stdout."""

    def __init__(self, *, to_stderr: bool) -> None:
        self.story: Story | None = None
        self._print = partial(print_sentence, to_stderr=to_stderr)
        self._due_s = 0.0
        self._live: Live | None = None
        if not to_stderr and has_room(console := Console()):
            self._live = Live(console=console, screen=True, auto_refresh=False)

    def __enter__(self) -> None:
        if self._live is not None:
            self._live.start()

    def __exit__(self, *_: object) -> None:
        if self._live is not None:
            self._live.stop()
            for at_s, sentence in self.story.said if self.story else ():  # where it stays
                self._print(at_s, sentence)

    def show(self, at_s: float, sentence: str) -> None:
        if self._live is None:
            self._print(at_s, sentence)

    def watch(self) -> None:
        """Show the present state, if it is due. To be called often."""
        story = self.story
        if story is None or story.world.now < self._due_s:
            return
        self._due_s = story.world.now + (STATUS_S if self._live is None else REDRAW_S)
        if self._live is None:
            self._print(story.world.now, summary(story))
        else:
            size = self._live.console.size
            self._live.update(draw(story, size.width, size.height), refresh=True)

    def linger(self) -> None:
        """Leave the last picture on a terminal for a while: it shows that all books are equal."""
        if self._live is not None:
            self._due_s = 0.0
            self.watch()
            sleep(LINGER_S)


def print_sentence(at_s: float, sentence: str, *, to_stderr: bool) -> None:
    # Not click.echo, which would write into a progress bar.
    print(f"{at_s:8.3f} s  {sentence}", file=sys.stderr if to_stderr else sys.stdout, flush=True)


def has_room(console: Console) -> bool:
    """Whether this is a terminal on which the live screen can be drawn."""
    has_size = console.width >= LEAST_WIDTH and console.height >= LEAST_HEIGHT
    can_draw = console.encoding.startswith("utf") and not console.is_dumb_terminal
    return sys.stdout.isatty() and has_size and can_draw


def summary(story: Story) -> str:
    """The present state in one line."""
    books = story.world.settled_roots()
    different = len(set(books.values()))
    taken_back, _ = trades_taken_back(story.world)
    return (
        f"{story.placed:,} of {story.orders:,} orders; {len(books)} peers held "
        f"{'one book' if different == 1 else f'{different} different books'} a moment ago; "
        f"{taken_back:,} trades taken back so far"
    )


def draw(story: Story, width: int, height: int) -> Layout:
    """The whole screen. It fits, from 80 columns and 24 lines up."""
    room = height - HEADER_HEIGHT - HEADS_HEIGHT - STORY_HEIGHT
    rows = min(len(story.world.peers), room)
    below = height - HEADER_HEIGHT - HEADS_HEIGHT - rows
    shown = (0, story.struck) if width >= TWO_LADDERS_WIDTH else (0,)
    layout = Layout()
    layout.split_column(
        Layout(progress(story), size=HEADER_HEIGHT),
        Layout(table(story, room), size=HEADS_HEIGHT + rows),
        Layout(name="below"),
    )
    layout["below"].split_row(
        *[Layout(ladder(story, index, below), size=LADDER_WIDTH) for index in shown],
        Layout(news(story)),
    )
    return layout


def progress(story: Story) -> Table:
    line = Table.grid(padding=(0, 1), expand=True)
    line.add_row(
        Text(" gossipbook demo", style="bold"),
        ProgressBar(story.orders, story.placed, width=16),
        Text(f"{story.placed:,} of {story.orders:,} orders", style="bold"),
        Text(f"{story.world.counters.messages:,} messages", style=QUIET),
    )
    return line


def table(story: Story, room: int) -> Table:
    """All peers, or as many as there is room for."""
    grid = Table(box=None, width=LEAST_WIDTH, padding=(0, 1), header_style="bold underline")
    for head in ("peer", "entries", "trades", "busted", "forks proven", "books", "state"):
        grid.add_column(head, justify="left" if head == "peer" else "right", no_wrap=True)
    books, peers = story.world.settled_roots(), story.world.peers
    different = list(dict.fromkeys(books.values()))
    shown = peers if len(peers) <= room else peers[: room - 1]
    for peer in shown:
        if not peer.alive:
            grid.add_row(story.name(peer.index), *"-----", "down", style=STATES["down"])
            continue
        root, has = books[peer.index], peer.statistics()
        counts = has.entries, has.trades, has.busted_trades, has.fork_proofs
        colour = COLOURS[min(different.index(root), len(COLOURS) - 1)]
        state = "up" if peer.caught_up else "catching up"
        if peer.index in story.world.partitioned:
            state = "cut off"
        if not peer.correct:
            state = "forked"
        grid.add_row(
            Text(story.name(peer.index), style="bold"),
            *[f"{count:,}" for count in counts],
            Text(f"● {root.hex()[:8]}", style=colour),
            Text(state, style=STATES.get(state, "orange1")),
        )
    if len(shown) < len(peers):
        grid.add_row(Text(f"and {len(peers) - len(shown)} more", style=QUIET))
    return grid


def ladder(story: Story, index: int, height: int) -> Panel:
    """The best prices of a market at one peer; each market in turn."""
    world, levels = story.world, max(1, (height - 3) // 2)
    markets = world.genesis.markets
    market = markets[int(world.now / MARKET_EVERY_S) % len(markets)].symbol
    peer = world.peers[index]
    bids, asks = peer.depth(market, levels) if peer.alive else ([], [])
    most = float(max([level.quantity for level in (*bids, *asks)], default=1))

    def row(level: gb.PriceLevel, colour: str) -> tuple[RenderableType, ...]:
        bar = Bar(most, 0, float(level.quantity), color=colour)
        return f"{level.price:,f}", f"{level.quantity:,f}", bar

    spread = f"{subtract(asks[0].price, bids[0].price):,f}" if bids and asks else "-"
    grid = Table.grid(padding=(0, 1))
    grid.add_column(justify="right", min_width=9, no_wrap=True)
    grid.add_column(justify="right", min_width=7, no_wrap=True)
    grid.add_column(width=BAR_WIDTH, no_wrap=True)
    for cells in (
        *[("",)] * (levels - len(asks)),
        *[row(level, "indian_red1") for level in reversed(asks)],
        (Text(spread, style=QUIET), Text("spread", style=QUIET)),
        *[row(level, "green3") for level in bids],
    ):
        grid.add_row(*cells)
    title = f"[bold]{market} at {story.name(index)}"
    return Panel(grid, title=title, border_style=QUIET, height=height)


def news(story: Story) -> Panel:
    """The sentences of the story, newest first."""
    grid = Table.grid(padding=(0, 1))
    grid.add_column(justify="right", min_width=5, no_wrap=True, style=QUIET)
    grid.add_column(ratio=1)
    for at, (at_s, sentence) in enumerate(reversed(story.said)):
        grid.add_row(f"{at_s:.1f}", Text(sentence, style="" if at else "bold"))
    return Panel(grid, title="what is going on", border_style=QUIET)
