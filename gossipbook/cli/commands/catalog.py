"""The list of subcommands. Each is imported only when it runs, so that it starts sooner."""

from collections.abc import Iterator, Mapping
from importlib import import_module
from typing import NamedTuple

import click


class Subcommand(NamedTuple):
    """Where this package defines a subcommand, and its line in ``gossipbook --help``."""

    module: str
    function: str
    summary: str


SUBCOMMANDS = {
    "ask": Subcommand("ask", "ask", "Run a prompt command on a running peer."),
    "audit": Subcommand("store", "audit", "Verify a store, and summarize its contents."),
    "backup": Subcommand("store", "backup", "Copy a store with its ledger, names and archives."),
    "continue": Subcommand(
        "continuation", "continue_with", "Create a network from the final state of another."
    ),
    "demo": Subcommand("demo", "demo", "Watch peers trade through faults in real time."),
    "genesis": Subcommand("genesis", "genesis", "Create a network file from a TOML file."),
    "join": Subcommand("join", "join", "Join a market with an invitation."),
    "keygen": Subcommand("keygen", "keygen", "Generate a key, and save it in a file."),
    "last-word": Subcommand(
        "continuation", "print_last_word", "Sign a witness's final vote state for `continue`."
    ),
    "members": Subcommand("store", "members", "Show the members and witnesses in a store."),
    "peer": Subcommand("peer", "peer", "Run a peer, and trade at its prompt."),
    "record": Subcommand("store", "record", "Export a store as a tape."),
    "replay": Subcommand("replay", "replay", "Replay recorded orders, and compare the results."),
    "simulate": Subcommand("demo", "simulate", "Simulate trading through faults."),
    "start": Subcommand("start", "start", "Start a market, and invite others."),
    "trades": Subcommand("trades", "trades", "Export the trades in a store as CSV."),
}

COPYING_COMMANDS = {"audit", "backup", "continue", "last-word", "members", "record", "trades"}
"""The subcommands that may work on a temporary copy of a store."""


class LazyCommands(Mapping[str, click.Command]):
    """The subcommands by name. Looking one up imports its module."""

    def __getitem__(self, name: str) -> click.Command:
        module, function, _ = SUBCOMMANDS[name]
        command: click.Command = getattr(import_module(f"{__package__}.{module}"), function)
        return command

    def __iter__(self) -> Iterator[str]:
        return iter(SUBCOMMANDS)

    def __len__(self) -> int:
        return len(SUBCOMMANDS)
