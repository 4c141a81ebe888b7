"""A shortcut to four scenarios, each with a figure of its own: spread, loss, partition and bytes.

This is not ``python -m bench run convergence``, which draws the README's panels, and times how soon
the books are equal. These scenarios add an order's delivery times, hops and bytes, and have no
corruption. With --peers or --loss, only spread runs, with two seeds unless you give --seeds.

python -m bench.convergence --peers 500 --loss 0.05      time until 500 peers converge
python -m bench.convergence [--small] [--only NAME ...] [--seeds N] [--output DIR] [--json FILE]
"""

import argparse
import json
import sys
from dataclasses import replace
from pathlib import Path

from gossipbook.experiments.command_line import parser, run_scenario, selected_scenario, stored_rows
from gossipbook.experiments.rows import without_infinity
from gossipbook.experiments.scenario import ScenarioError

EXPERIMENTS = ("spread", "loss", "partition", "bytes")


def main(arguments: list[str] | None = None) -> None:
    """Run the selected scenarios, or only ``spread`` if ``--peers`` or ``--loss`` is given."""
    own_parser = argparse.ArgumentParser(
        prog="python -m bench.convergence",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    own_parser.add_argument(
        "--small", action="store_true", help="up to 100 peers, two seeds (1 min)"
    )
    own_parser.add_argument("--only", nargs="+", choices=EXPERIMENTS, metavar="NAME")
    own_parser.add_argument(
        "--peers", type=int, nargs="+", metavar="N", help="network sizes to run"
    )
    own_parser.add_argument(
        "--loss", type=float, nargs="+", metavar="PART", help="message loss, from 0 to 1"
    )
    own_parser.add_argument(
        "--seeds", metavar="N", help="use seeds 1 to N (default: set by the scenario)"
    )
    own_parser.add_argument("--output", type=Path, metavar="DIR", help="save the figures here")
    own_parser.add_argument("--json", type=Path, metavar="FILE", help="save the rows here")
    options = own_parser.parse_args(arguments)
    command = ["--small"] if options.small or options.peers or options.loss else []
    command += ["--seeds", options.seeds] if options.seeds else []
    if options.peers or options.loss:
        if options.only:
            own_parser.error(
                "--only cannot be combined with --peers or --loss, which run only `spread`"
            )
        sizes, losses = sorted({*(options.peers or [100])}), options.loss or [0.0]
        sweep = {
            "peers": sizes,
            "link.loss": losses,
            "follow": [max(4, min(20, 2_000 // max(sizes)))],
        }
        for name, values in sweep.items():
            command += ["--set", f"{name}={','.join(map(str, values))}"]
        options.only = ["spread"]
    results, complete = {}, True
    for name in options.only or EXPERIMENTS:
        saved = ["--save", f"{options.output}/convergence-{name}.png"] if options.output else []
        run_options = parser().parse_args(["run", name, *command, *saved])
        rows = stored_rows(run_options)
        try:
            # The only notice would be that our own sweep replaces the scenario's sizes.
            selected = replace(selected_scenario(run_options), notices=())
            complete &= run_scenario(selected, rows, run_options)
        except ScenarioError as error:
            own_parser.error(str(error))
        results[name] = rows.latest(lists=True)
    if options.json is not None:
        options.json.write_text(
            json.dumps({"convergence": without_infinity(results)}, indent=2) + "\n"
        )
    sys.exit(not complete)


if __name__ == "__main__":
    main()
