"""The commands of the prompt: each is one function that click parses, documents and completes."""

import click

from gossipbook.cli.common.output import Answer, Line
from gossipbook.cli.prompt.arguments import Command, Offer, bare
from gossipbook.cli.prompt.commands import governance, operations, queries, trading, waiting
from gossipbook.cli.prompt.state import SessionState
from gossipbook.services.json_fields import Fields

ALIASES = {"exit": "quit", "bye": "quit", "?": "help"}
LOOKS: Fields = {"help_option_names": [], "terminal_width": 80, "token_normalize_func": str.lower}


class Commands(click.Group):
    """Commands in the order in which they were added."""

    ignore_unknown_options = True

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self.commands)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        return self.commands.get(ALIASES.get(cmd_name, cmd_name))


def offer_commands(context: click.Context, param: object, typed: str) -> Offer:
    return prompt.shell_complete(context.find_root(), typed)


@click.command("help", cls=Command)
@click.argument("command", required=False, shell_complete=offer_commands)
async def explain(session: SessionState, command: str | None) -> Answer:
    """All commands, or one of them in full."""
    root = click.Context(prompt, **LOOKS)
    about = {name: click.Context(made, root, name) for name, made in prompt.commands.items()}
    explained = root
    if command is not None:
        name = prompt.resolve_command(root, [command])[0] or ""
        explained = about[ALIASES.get(name, name)]
        about = {explained.info_name or "": explained}
    fields = {
        name: {"usage": bare(of.get_usage())[7:], "summary": of.command.get_short_help_str(80)}
        for name, of in about.items()
    }
    lines = [Line(line) for line in bare(explained.get_help()).splitlines()]
    return Answer(lines, {"commands": fields})


@click.command("quit", cls=Command)
async def leave(session: SessionState) -> Answer:
    """Say goodbye to the other peers and leave, as Ctrl-D does."""
    raise click.exceptions.Exit


prompt = Commands(help="Amounts come before prices.", context_settings=LOOKS)
prompt.add_command(trading.buy)
prompt.add_command(trading.buy, "sell")
for listed in (
    *(trading.cancel, trading.replace),
    *(queries.market, queries.markets, queries.terms, queries.funds, queries.book, queries.orders),
    *(queries.order, queries.trades, queries.position, queries.fills, queries.ledger),
    *(operations.news, operations.peers),
    *(governance.members, governance.admit, governance.remove, governance.replace_key),
    *(governance.list_a_market, governance.halt, governance.reopen, governance.upgrade),
    *(governance.network, governance.name),
    *(operations.join, operations.status, operations.health, operations.whoami),
    *(waiting.wait, explain, leave),
):
    prompt.add_command(listed)
