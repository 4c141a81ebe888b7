"""The file of `--page`: looked at before a story is played, written once it has ended."""

import os
import tempfile
import webbrowser
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from gossipbook.cli.demo.page import make_page
from gossipbook.cli.demo.recorder import Recorder
from gossipbook.cli.demo.scenario import Story

MOST_PEERS = 40  # more would be dots without names
BEGINS = "<!doctype html>"
MADE_HERE = '<meta name="generator" content="gossipbook">'


def check_page(context: click.Context, _: click.Parameter, path: Path | None) -> Path | None:
    """Raises click's BadParameter if no page can be written there. Changes nothing."""
    if path is None:
        return None
    if path.is_dir():
        raise click.BadParameter(f"{path} is a folder; name a file in it: {path / 'story.html'}")
    if not path.parent.is_dir():
        raise click.BadParameter(f"there is no folder {path.parent}; make it, or name another")
    try:
        if path.exists() and not may_be_replaced(path):
            raise click.BadParameter(
                f"{path} exists, and is no page that this command made; "
                "name another file, or move that one away"
            )
        tempfile.TemporaryFile(dir=path.parent).close()
    except OSError as error:
        raise click.BadParameter(f"{path} cannot be written: {error.strerror}") from None
    return path


def may_be_replaced(path: Path) -> bool:
    """Whether the file is empty or an earlier page. Raises OSError if it cannot be written."""
    with path.open("r+b") as file:
        text = file.read(4_096).decode(errors="replace")
    return not text or (text.startswith(BEGINS) and MADE_HERE in text)


def refuse_useless_options(page: Path | None, opens: bool, peers: int) -> None:
    """Raises click's UsageError for options of a page that do not fit the others."""
    if opens and page is None:
        raise click.UsageError("--open shows the file of --page; add --page story.html")
    if page is not None and peers > MOST_PEERS:
        raise click.UsageError(
            f"a page has room for {MOST_PEERS} peers, not for {peers}; "
            f"leave out --page, or give --peers {MOST_PEERS}"
        )


def save_page(
    page: Path,
    story: Story,
    recorder: Recorder,
    ending: dict[str, Any],
    *,
    opens: bool,
    to_stderr: bool,
) -> None:
    """Write the page of a story that has ended, whole or not at all, and say where it is. Raises
    click's ClickException if the disk refuses."""
    recorder.finish()
    names = [story.name(peer.index).capitalize() for peer in recorder.cluster.peers]
    text = make_page(story, recorder, ending, names=names, command=this_command())
    beside = Path(f"{page}.new")
    try:
        beside.write_text(text, "utf-8", newline="\n")
        os.replace(beside, page)
    except OSError as error:
        beside.unlink(missing_ok=True)
        raise click.ClickException(f"{page} cannot be written: {error.strerror}") from None
    advice = "open it in a browser"
    if opens:
        shown = open_in_browser(page.resolve().as_uri())
        advice = "it opens in your browser" if shown else f"no browser was found; {advice}"
    click.echo(f"wrote {page.resolve()} ({len(text) // 1000} kB); {advice}", err=to_stderr)


def open_in_browser(url: str) -> bool:
    """Show a page in the user's browser. False if there is none."""
    try:
        # Browsers for terminals are of this type. They show no such page, and take the terminal.
        is_for_text = type(webbrowser.get()) is webbrowser.GenericBrowser
        return (not is_for_text or "BROWSER" in os.environ) and webbrowser.open(url)
    except webbrowser.Error:
        return False


def this_command() -> str:
    """The command that makes such a page, for readers who want their own."""
    context = click.get_current_context()
    words = [f"gossipbook {context.info_name} --page story.html"]
    for option in context.command.params:
        name = str(option.name)
        if is_given(name) and name not in ("page", "opens", "as_json"):
            value = context.params[name]
            values = value if isinstance(value, tuple) else (value,)
            words += [option.opts[0], *[f"{one:g}" for one in values]]
    return " ".join(words)


def is_given(option: str) -> bool:
    """Whether the user wrote the option."""
    return click.get_current_context().get_parameter_source(option) is ParameterSource.COMMANDLINE
