"""`gossipbook ask`: sends one prompt command to a running peer, such as a service."""

import json

import click

import gossipbook as gb
from gossipbook.cli.common.output import STYLES, Line, print_lines, printable
from gossipbook.cli.prompt.arguments import join_arguments
from gossipbook.cli.prompt.control_socket import exchange


class AskCommand(click.Command):
    """Takes -h for --help only before the command. If it were an option, click would answer a
    reference such as -Zh3k with the help, and exit with 0.
    """

    def parse_args(self, context: click.Context, arguments: list[str]) -> list[str]:
        return super().parse_args(context, ["--help"] if "-h" in arguments[:2] else arguments)


@click.command(
    cls=AskCommand,
    context_settings={"ignore_unknown_options": True, "help_option_names": ["--help"]},
)
@click.argument("store", type=click.Path())
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
def ask(store: str, command: tuple[str, ...], as_json: bool) -> None:
    """Run a prompt COMMAND on the running peer that has STORE open.

    \b
    gossipbook ask me.db help
    gossipbook ask me.db buy 1 50 in BTC-USD
    gossipbook ask me.db health

    If the network has several markets, name one with `in SYMBOL`.

    Exits with 1 if the command fails, or if no peer answers.
    """
    try:
        reply = exchange(store, join_arguments(command))
    except gb.UsageError as failure:
        reply = {"error": str(failure)}
    error = reply.get("error")
    if as_json:
        click.echo(json.dumps(reply if error else reply["fields"]))
    elif not error:
        print_lines(
            Line(text, tone if tone in STYLES else "plain") for text, tone in reply["lines"]
        )
    if error:
        raise click.ClickException(printable(error))
