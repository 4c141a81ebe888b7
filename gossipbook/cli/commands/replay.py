"""`gossipbook replay`: replays a tape, matching cases, a LOBSTER file or a table of orders."""

from typing import TextIO

import click

from gossipbook.cli.replay.runner import replay_cases
from gossipbook.cli.replay.tape import is_tape_file, replay_tape


@click.command()
@click.argument(
    "files", nargs=-1, required=True, type=click.Path(exists=True, dir_okay=False, readable=True)
)
@click.option(
    "--peers",
    type=click.IntRange(1, 100),
    help="Feed the commands through so many gossiping peers on lossy links; all must agree.",
)
@click.option("--seed", type=int, default=1, show_default=True, help="Of the simulated network.")
@click.option("--trades", type=click.File("w"), help="Of a tape: its trades, as CSV.")
@click.option("--final-only", is_flag=True, help="With --trades: leave out tentative trades.")
@click.option("--trust", is_flag=True, help="Of a tape: do not check the signatures.")
@click.option("--json", "as_json", is_flag=True, help="One line of JSON per case or tape.")
def replay(
    files: tuple[str, ...],
    peers: int | None,
    seed: int,
    trades: TextIO | None,
    final_only: bool,
    trust: bool,
    as_json: bool,
) -> None:
    """Run a tape, matching cases (JSON lines), LOBSTER messages or a table of orders, and compare
    the results with those in FILES.

    A tape (`gossipbook record`) is read from front to back: every signature is checked, every
    command matched, and the root compared with the one recorded.

    A LOBSTER file names the resting order of each execution. The order that came in is made up: an
    ioc order of that size at that price, which must trade with the one named. Left out are hidden
    executions, crosses, halts, and messages about orders that the file does not place.

    A table of orders (CSV) has a header with side, price and quantity, and may have id, symbol,
    action, order type, time in force and status. Each symbol gets its own book. Ignored columns and
    rows that are left out or rejected are reported on stderr. --json prints trades and books.

    A mismatch exits with 1 and shows both versions on stderr; a malformed file exits with 2.
    Cases that hold only if every replacement loses its place are skipped and named.
    """
    if final_only and trades is None:
        raise click.UsageError("--final-only selects the trades in a CSV; add --trades FILE")
    if any(map(is_tape_file, files)):
        if len(files) > 1:
            raise click.UsageError("replay a tape on its own; name one file")
        if peers is not None:
            raise click.UsageError("--peers is for cases; a tape says itself who wrote what")
        met = replay_tape(
            files[0],
            check_signatures=not trust,
            trades=trades,
            final_only=final_only,
            as_json=as_json,
        )
    elif trades is not None or trust:
        raise click.UsageError("--trades and --trust are for tapes; these files are cases")
    else:
        met = replay_cases(files, peers=peers, seed=seed, as_json=as_json)
    raise SystemExit(0 if met else 1)
