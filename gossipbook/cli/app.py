"""The `gossipbook` command.

Exit status 0: as demanded. 1: something came out otherwise, and stderr says what. 2: the call or a
file is wrong, and the message says how. 130: Ctrl-C.
"""

import gc
import sys
from io import TextIOWrapper
from typing import Any

import click

from gossipbook import __version__
from gossipbook.cli.commands.ask import ask
from gossipbook.cli.commands.continuation import continue_with, say_last_word
from gossipbook.cli.commands.demo import demo, simulate
from gossipbook.cli.commands.genesis import genesis
from gossipbook.cli.commands.peer import peer
from gossipbook.cli.commands.replay import replay
from gossipbook.cli.commands.store import audit, keygen, members, record
from gossipbook.cli.commands.trades import trades
from gossipbook.errors import StoreError, UsageError


class Commands(click.Group):
    """Reports a caller's mistake, or a file that cannot be used, in the form of click's errors."""

    def invoke(self, context: click.Context) -> Any:
        try:
            return super().invoke(context)
        except (UsageError, StoreError) as error:
            name = context.invoked_subcommand or ""
            command = click.Context(self.commands[name], context, name)
            raise click.UsageError(str(error), command) from None


@click.group(cls=Commands, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(__version__)
def gossipbook() -> None:
    """An order book without a server: signed logs, gossip, price-time matching.

    A market of several machines: `genesis` once, `keygen` and `peer` on each. Besides `peer`,
    nothing is sent to other machines.
    """
    gc.set_threshold(50_000, 20, 100)  # many objects live long: look at them seldom
    if isinstance(sys.stdout, TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")  # a terminal or pipe may lack letters


for command in (
    ask,
    audit,
    continue_with,
    demo,
    genesis,
    keygen,
    members,
    peer,
    record,
    replay,
    say_last_word,
    simulate,
    trades,
):
    gossipbook.add_command(command)
