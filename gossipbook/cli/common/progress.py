"""Progress bars, shown only on a terminal."""

import sys
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial

from rich.console import Console
from rich.progress import Progress as Bar

from gossipbook.util.progress import Progress, Report
from gossipbook.util.terminal import is_terminal, unescaped


def progress_bar() -> Bar:
    """Return a progress bar on stderr. Other output appears above it."""
    is_shown = is_terminal(sys.stderr)
    return Bar(
        # Before version 15, rich ends a bar on any other console with an empty line.
        console=Console(file=unescaped(sys.stderr), force_interactive=None if is_shown else True),
        transient=True,
        redirect_stdout=is_terminal(sys.stdout),
        disable=not is_shown,
    )


def progress[Item](items: Iterable[Item], what: str) -> Iterator[Item]:
    with progress_bar() as bar:
        yield from bar.track(items, description=what)


@contextmanager
def showing_stages() -> Iterator[Progress]:
    """Yield a callback that shows a bar for each stage of the work in this block."""
    with ExitStack() as bars:
        yield partial(_stage_bar, bars)


@contextmanager
def _stage_bar(bars: ExitStack, name: str, total: int | None) -> Iterator[Report]:
    bar = progress_bar()
    bars.callback(bar.live.stop)  # an error may leave a stage suspended, and the cursor hidden
    with bar:
        task = bar.add_task(name, total=total)
        yield lambda count: bar.update(task, completed=count)
