"""Mutation testing of the protocol, the replicated state and the peer: ``make mutants``.

Each mutant of the sample first meets the test that last killed it. If any remain, the control runs,
and they meet the tests that reach them, likeliest first, up to a budget. So a score is a lower
bound. Progress is kept in ``.mutants/``, and an interrupted run resumes unless files have changed.

A survivor needs a test, or a reason in ``equivalent/``, or its code can go.
"""

import argparse
import os
import subprocess
import sys
from collections import Counter
from hashlib import sha256
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1]))

from mutants import control, mutations, sample
from mutants.mutations import Mutant
from mutants.trials import Candidate, run_trials

IN_CI = "not soak and not release"


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.mutants", description=__doc__)
    parser.add_argument("ids", nargs="*", help="only these mutants")
    parser.add_argument("--seed", type=int, help="only the mutants of this draw")
    parser.add_argument("--draw", type=int, help="first add this many, with a new --seed")
    parser.add_argument("--since", help="draw only from lines written after this commit")
    parser.add_argument("--control", nargs="+", default=[], help="limit the control to these tests")
    parser.add_argument("--tests", nargs="+", help="try only these test files or ids")
    parser.add_argument("--budget", type=float, default=20, help="CPU seconds per survivor")
    parser.add_argument("--jobs", type=int, default=os.cpu_count())
    options = parser.parse_args()
    if options.draw and options.seed is None:
        parser.error("--draw needs a --seed")
    if options.draw and all(row.seed != options.seed for row in sample.load()):
        sample.draw(options.draw, options.seed, options.since)
    rows = [row for row in sample.load() if options.seed in (None, row.seed)]
    rows = [row for row in rows if row.mutant.id in options.ids or not options.ids]
    if len(rows) < max(1, len({*options.ids})):
        parser.error(f"no such mutant in {sample.SAMPLE}")
    excused = dict.fromkeys(sample.equivalent_ids(), "equivalent")
    excused |= {row.mutant.id: "gone" for row in rows if not mutations.exists(row.mutant)}
    killers = find_killers([row for row in rows if row.mutant.id not in excused], options)
    sample.save(
        [row._replace(killer=killers.get(row.mutant.id) or row.killer) for row in sample.load()]
    )
    verdicts = {key: "killed" if killer else "survived" for key, killer in killers.items()}
    return print_scores(rows, verdicts | excused)


def find_killers(rows: list[sample.Row], options) -> dict[str, str | None]:
    results = sample.STATE / f"results-{fingerprint(options.budget, options.tests)}.jsonl"
    killers = dict(sample.read_lines(results))

    def report(mutant: Mutant, killer: str | None) -> None:
        killers[mutant.id] = killer
        sample.append_line(results, [mutant.id, killer])
        print(f"{len(killers)}: {mutant.id} {killer or 'SURVIVES'}", flush=True)

    def report_kill(mutant: Mutant, killer: str | None) -> None:
        if killer:
            report(mutant, killer)

    def untried() -> list[sample.Row]:
        return [row for row in rows if row.mutant.id not in killers]

    if options.tests:
        given = [*map(Candidate, options.tests)]
        run_trials({row.mutant: given for row in untried()}, report, options.jobs)
    known = {row.mutant: [Candidate(row.killer)] for row in untried() if row.killer}
    run_trials(known, report_kill, options.jobs)
    if untried():
        records = run_control(options.jobs, options.control)
        plans = {row.mutant: plan(row.mutant, records, options.budget) for row in untried()}
        run_trials(plans, report, options.jobs)
    return killers


def run_control(jobs: int, paths: list[str]) -> list[dict]:
    """Run the tests of CI unmutated, except those that are recorded and whose file is unchanged."""
    options = ["-q", "-p", "mutants.control", "-n", str(jobs), "-m", IN_CI, *paths]
    environment = os.environ | {"PYTHONPATH": "tests"}
    if subprocess.call([sys.executable, "-m", "pytest", *options], env=environment):
        raise SystemExit("the control has failed: make the tests pass without a mutant first")
    return [*control.records().values()]


def plan(mutant: Mutant, records: list[dict], budget_s: float) -> list[Candidate]:
    """Choose among the tests that reach a mutant: cheap ones, near ones, and from many files."""
    path, mutant_id = Path(mutant.file), mutant.id
    words = {word.rstrip("s") for word in path.stem.split("_")}
    reaching = [record for record in records if mutant_id in record["reached"]]
    ranked, repeats = [], Counter()
    for record in sorted(reaching, key=lambda record: record["cpu_s"]):
        test = record["test"]
        file, function = test.split("::")[0], test.split("[")[0]
        repeats.update([file, function])
        nearness = 8 if f"/{path.parts[0]}/" in file else 1
        nearness *= 8 if any(word in function for word in words) else 1
        cost_s = max(record["cpu_s"], record["wall_s"] / 3) + 0.01
        rank = (cost_s + 0.05) * repeats[function] * repeats[file] ** 0.5 / nearness
        ranked.append((rank, cost_s, Candidate(test, record["cpu_s"])))
    chosen = []
    for _, cost_s, candidate in sorted(ranked):
        if cost_s <= budget_s:
            chosen.append(candidate)
            budget_s -= cost_s
    return chosen


def fingerprint(*settings: object) -> str:
    """Return a hash of all that results depend on."""
    files = sorted([*mutations.SOURCE.rglob("*.py"), *sample.HERE.parent.rglob("*.py")])
    return sha256(repr([*settings, *map(Path.read_bytes, files)]).encode()).hexdigest()[:8]


def print_scores(rows: list[sample.Row], verdicts: dict[str, str]) -> int:
    survivors = [row.mutant for row in rows if verdicts[row.mutant.id] == "survived"]
    for mutant in survivors:
        print(f"survived: {mutant}")
    for seed in sorted({row.seed for row in rows}):
        counts = Counter(verdicts[row.mutant.id] for row in rows if row.seed == seed)
        print(f"seed {seed}:", ", ".join(f"{count} {name}" for name, count in counts.most_common()))
    return int(bool(survivors))


if __name__ == "__main__":
    sys.exit(main())
