"""Ask a question about gossipbook, and get rows, a table and a figure.

python -m bench list
python -m bench run spread --set gossip.fanout=3,5 --set link.loss=0.2 --seeds 10 --jobs 2
python -m bench show spread --x peers --y all_s --save figure.pdf
python -m bench rows spread --csv > spread.csv
python -m bench [--small]                every scenario, one after the other
"""

from __future__ import annotations

import argparse
import csv
import io
import json
import os
import re
import sys
from dataclasses import is_dataclass
from functools import partial
from pathlib import Path
from textwrap import fill
from typing import Any

from bench import scenario
from bench.figure import save_figure
from bench.rows import Rows, Run, carry_out, codes_of
from bench.scenario import ScenarioError
from bench.show import measures_of, print_table, view_of

RESULTS = Path(__file__).resolve().parent / "results"
_tell = partial(print, "   ", file=sys.stderr, flush=True)


def main(arguments: list[str] | None = None) -> None:
    """Do what the command line says."""
    options = parser().parse_args(arguments)
    try:
        sys.exit(not options.act(options))
    except ScenarioError as error:
        sys.exit(f"bench: {error}")
    except ModuleNotFoundError as error:  # matplotlib, or distributed
        sys.exit(f"bench: {error}; pip install -e '.[bench,dask]'")
    except BrokenPipeError:  # `| head` has read enough
        os._exit(0)
    except KeyboardInterrupt:
        sys.exit("stopped; the same command resumes")


def run(options: argparse.Namespace) -> bool:
    """Make the missing runs, print the table and save the figure. Returns whether all succeeded."""
    asked = scenario.load(options.scenario, small=options.small)
    asked = asked.with_values(map(scenario.parse_change, options.set))
    asked = asked.with_seeds(asked.seeds if options.seeds is None else options.seeds)
    codes = codes_of(options.against, own=asked.own)
    runs = [  # those of different commits in turn
        Run(asked.world, settings, seed, code)
        for settings in asked.combinations()
        for seed in range(1, asked.seeds + 1)
        for code in codes
    ]
    rows = kept_rows(options)
    rows.ask(runs)
    distinct = {one.id: one for one in reversed(runs)}
    todo = [one for one in runs if distinct[one.id] is one and one.id not in rows.by_run]
    _tell(f"{asked.name}: {len(distinct)} runs, {len(distinct) - len(todo)} of them made before")
    for code in codes[1:]:
        if code.digest == codes[0].digest:
            _tell(f"{code.commit} has the same package as the checkout, and shares its runs")
    problems: list[str] = []

    def done(one: Run, answer: dict[str, Any]) -> None:
        if "measures" in answer:
            rows.add(asked.name, one, answer["measures"])
        elif "lacks" in answer:
            problems.append(f"{one.code.commit} lacks {answer['lacks']}")
        else:
            problems.append(answer["error"])

    carry_out(todo, jobs=max(1, options.jobs), dask=options.dask, done=done, tell=_tell)
    for problem in dict.fromkeys(problems):
        print(f"{problems.count(problem)} runs are missing: {problem}")
    if rows.answer():
        options.save = options.save or rows.path.parent / _figure_name(options, asked.name)
        show(options)
    return not problems


def show(options: argparse.Namespace) -> bool:
    """Print the table and save the figure of the latest question."""
    found, wanted = kept_rows(options).answer(lists=True), scenario.load(options.scenario).show
    if options.y:  # the columns, lines and scales of the scenario belong to its own figure
        wanted = {name: wanted[name] for name in ("x", "by", "labels") if name in wanted}
        wanted["y"] = options.y.split(",")
    if options.by and found and not any(options.by in row for row in found):
        raise ScenarioError(f"--by {options.by}: no run has it; `list SCENARIO` shows the settings")
    view = view_of(found, wanted | {key: one for key in ("x", "by") if (one := vars(options)[key])})
    print_table(view, found)
    if "y" not in wanted:
        print(fill(f"--y can be {', '.join(measures_of(found))}", 100), end="\n\n")
    if options.save is not None and not view.y:
        print("no figure: these runs have no values to draw; choose other measures with --y")
    elif options.save is not None:
        save_figure(view, found, options.save, width_in=options.width)
        print(f"figure: {options.save}", flush=True)
    return True


def print_rows(options: argparse.Namespace) -> bool:
    """Print the rows of the latest question, or all rows."""
    rows = kept_rows(options)
    found = list(rows.by_run.values()) if options.all else rows.answer()
    if not found:
        raise ScenarioError(f"there are no rows in {rows.path} yet; `run` makes them")
    if not options.csv:
        print("\n".join(map(json.dumps, found)))
        return True
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(newline="")  # csv ends its own lines, also on Windows
    writer = csv.DictWriter(sys.stdout, dict.fromkeys(name for row in found for name in row))
    writer.writeheader()
    writer.writerows(found)
    return True


def print_list(options: argparse.Namespace) -> bool:
    """Print the scenarios of this package, or the settings of one."""
    if options.scenario is None:
        for name in scenario.names():
            print(f"{name:<14}{scenario.load(name).about}")
        return True
    asked = scenario.load(options.scenario)
    print(f"{asked.about}\n\n--set NAME=VALUE,VALUE changes:")
    for name in dict.fromkeys(name for settings in asked.combinations() for name in settings):
        values = dict.fromkeys(json.dumps(one.get(name)) for one in asked.combinations())
        print(f"  {name:<24}{', '.join(values)}")
    for name, value in scenario.import_world(asked.world).SETTINGS.items():
        if isinstance(value, type) and is_dataclass(value):
            print(f"  {name + '.FIELD':<24}any field of {value.__module__}.{value.__name__}")
    return True


def run_all(options: argparse.Namespace) -> bool:
    """Run every scenario, one after the other."""
    complete, results = True, {}
    for name in options.only or scenario.names():
        print(f"{'=' * 78}\n{name}: {scenario.load(name).about}\n{'=' * 78}", flush=True)
        command = ["run", name, "--jobs", str(options.jobs), *["--small"] * options.small]
        one = parser().parse_args(command)
        complete &= run(one)
        results[name] = kept_rows(one).answer(lists=True)
    if options.json is not None:
        options.json.write_text(json.dumps(results, indent=2) + "\n")
    return complete


def kept_rows(options: argparse.Namespace) -> Rows:
    """The file with a scenario's rows: in ``bench/results``, or beside a scenario of your own."""
    path = Path(options.scenario)
    folder = options.results or (path.parent if path.suffix == ".toml" else RESULTS)
    return Rows(folder / f"{path.stem}.jsonl")


def _figure_name(options: argparse.Namespace, name: str) -> str:
    """A name that differs for each set of options, so that no question overwrites another's
    figure."""
    changes = [*options.set, *(f"against {one}" for one in options.against)]
    changes += [f"{key} {getattr(options, key)}" for key in ("seeds", "x", "y", "by")]
    changes = [name, *(one for one in changes if not one.endswith(" None"))]
    text = "-".join([*changes, *["small"] * options.small])
    return re.sub(r"[^\w.=,-]+", "-", text)[:120] + ".png"


def parser() -> argparse.ArgumentParser:
    """The command line."""
    whole = argparse.ArgumentParser(
        prog="python -m bench",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    whole.set_defaults(act=run_all)
    whole.add_argument("--only", nargs="+", metavar="NAME", help="only these scenarios")
    whole.add_argument("--json", type=Path, metavar="FILE", help="save all rows here, too")
    commands = whole.add_subparsers(title="commands", metavar="")

    listing = commands.add_parser("list", help="the scenarios, or the settings of one")
    listing.set_defaults(act=print_list)
    listing.add_argument("scenario", nargs="?")

    running = commands.add_parser("run", help="answer a question: make the runs that are missing")
    running.set_defaults(act=run)
    add = running.add_argument
    add("--set", action="append", default=[], metavar="NAME=A,B", help="other values, each in turn")
    add(
        "--against",
        action="append",
        default=[],
        metavar="COMMIT",
        help="and with its package, for ratios",
    )
    add("--seeds", type=int, metavar="N", help="seeds 1 to N")
    add("--dask", metavar="ADDRESS", help="run on this Dask cluster")
    for one in (whole, running):
        one.add_argument("--small", action="store_true", help="a small form of the scenario")
        one.add_argument("--jobs", type=int, default=1, metavar="N", help="runs at a time (1)")

    showing = commands.add_parser("show", help="the latest question once more, as table and figure")
    showing.set_defaults(act=show)
    printing = commands.add_parser("rows", help="the rows of the latest question as JSON lines")
    printing.set_defaults(act=print_rows)
    printing.add_argument("--csv", action="store_true", help="as CSV")
    printing.add_argument("--all", action="store_true", help="of all questions")
    for one in (running, showing, printing):
        one.add_argument("scenario", help="a name that `list` shows, or a file that ends in .toml")
        one.add_argument("--results", type=Path, metavar="DIR", help="where rows and figures are")
    for one in (running, showing):
        add = one.add_argument
        add("--x", metavar="NAME", help="setting on the x axis")
        add("--y", metavar="NAME,NAME", help="measures, each with a panel of its own")
        add("--by", metavar="NAME", help="setting with a line for each value")
        add("--save", type=Path, metavar="FILE", help="the figure: .png, .svg or .pdf")
        add(
            "--width",
            type=float,
            default=3.5,
            metavar="INCHES",
            help="of the figure (3.5, a column)",
        )
    return whole


if __name__ == "__main__":
    main()
