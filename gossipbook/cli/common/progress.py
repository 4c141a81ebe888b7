"""Progress bars, shown only on a terminal."""

import sys
from collections.abc import Iterable, Iterator
from typing import TypeVar

from rich.console import Console
from rich.progress import Progress

from gossipbook.util.terminal import unescaped

Item = TypeVar("Item")


def progress_bar() -> Progress:
    """Return a progress bar on stderr. Other output appears above it."""
    is_shown = sys.stderr.isatty()
    return Progress(
        # Before version 15, rich ends a bar on any other console with an empty line.
        console=Console(file=unescaped(sys.stderr), force_interactive=None if is_shown else True),
        transient=True,
        redirect_stdout=sys.stdout.isatty(),
        disable=not is_shown,
    )


def progress(items: Iterable[Item], what: str) -> Iterator[Item]:
    with progress_bar() as bar:
        yield from bar.track(items, description=what)
