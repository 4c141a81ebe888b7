"""Soak test with random fault schedules: ``python -m tests.soak --hours 8``, or ``make soak``.

Each round uses one Hypothesis seed. The simulator runs 100 schedules, half of them with witnesses,
and 20 scenarios with Byzantine witnesses, half of them with membership changes. The black-box
checker then runs 100 schedules on real peers. ``--only`` selects one of the two.

Progress is saved in a state file, so an interrupted soak resumes. The first failure ends the soak
with exit code 1, and prints the shrunk schedule and the round's seed.
"""

import argparse
import json
import sys
import time
import traceback
from collections import Counter
from pathlib import Path
from secrets import randbits

sys.path.insert(0, str(Path(__file__).parent))  # for the test packages and reference models

from blackbox.run import cases, check_cases
from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis import strategies as st
from support.schedules import check_shape, count_fault_effects, play_and_check
from support.witness_scenarios import play_changing_scenario, play_scenario

from gossipbook.sim.strategies import Schedule, fault_schedules, make_genesis

SCHEDULES_PER_ROUND = 100
SCHEDULES_PER_SCENARIO = 10
GENESIS = make_genesis(2)


def run_round(round_seed: int, schedules: int, counts: Counter[str], only: str | None) -> None:
    """Run the schedules of one seed. Raises the first failure, after shrinking."""
    if only != "black-box":
        simulate(round_seed, schedules, counts)
    if only != "simulator":
        checked = check_cases(cases(), draws=schedules, draw_seed=round_seed)
        counts.update({f"black-box {name}": count for name, count in checked.items()})


def simulate(round_seed: int, schedules: int, counts: Counter[str]) -> None:
    @seed(round_seed)
    @settings(
        max_examples=schedules,
        deadline=None,
        database=None,
        report_multiple_bugs=False,
        phases=[Phase.generate, Phase.shrink],
        suppress_health_check=list(HealthCheck),
    )
    @given(
        schedule=fault_schedules(),
        cluster_seed=st.integers(0, 65_535),
        witnesses=st.sampled_from((0, 4)),
    )
    def check_schedule(schedule: Schedule, cluster_seed: int, witnesses: int) -> None:
        check_shape(schedule)
        run = play_and_check(schedule, GENESIS, cluster_seed, witnesses=witnesses)
        counts.update(count_fault_effects(run))

    check_schedule()
    scenarios = schedules // SCHEDULES_PER_SCENARIO
    for number in range(round_seed * scenarios, (round_seed + 1) * scenarios):
        for play in (play_scenario, play_changing_scenario):
            try:
                counts.update(play(number))
            except Exception as error:
                error.add_note(f"in {play.__name__}({number})")
                raise


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description="Run random fault schedules for hours.")
    parser.add_argument("--hours", type=float, default=1.0, help="duration (default 1)")
    parser.add_argument("--state", type=Path, default=Path("soak-state.json"))
    parser.add_argument("--round", type=int, default=SCHEDULES_PER_ROUND, dest="schedules")
    parser.add_argument("--seed", type=int, help="run one round with this seed, and stop")
    parser.add_argument("--only", choices=("simulator", "black-box"), help="default: both")
    options = parser.parse_args(arguments)

    if options.seed is not None:
        counts: Counter[str] = Counter()
        run_round(options.seed, options.schedules, counts, options.only)
        print(_describe(counts))
        return 0
    state = _load(options.state)
    counts = Counter(state["counts"])
    if counts:
        print(f"resuming {options.state} at seed {state['next_seed']}: {_describe(counts)}")
    until = time.monotonic() + options.hours * 3600
    while time.monotonic() < until:
        round_seed = state["next_seed"]
        started = time.monotonic()
        before = counts.copy()
        try:
            run_round(round_seed, options.schedules, counts, options.only)
        except KeyboardInterrupt:
            print(f"interrupted; {options.state} has the completed rounds")
            return 130
        except Exception as error:
            traceback.print_exception(error, file=sys.stdout)  # with the schedule in its notes
            print(f"FAILED with seed {round_seed}, after {_describe(counts)}")
            print(
                f"rerun: python -m tests.soak --seed {round_seed} --round {options.schedules}\n"
                "then make the schedule above a test in tests/properties/test_regressions.py; "
                "check_case(Case(...)) runs a black-box case"
            )
            return 1
        state["next_seed"] = round_seed + 1
        state["seconds"] += time.monotonic() - started
        state["counts"] = dict(counts)
        _save(options.state, state)
        played = counts - before
        rate = (played["schedules"] + played["black-box schedules"]) / (time.monotonic() - started)
        print(f"seed {round_seed}: {rate:.1f} schedules/s; {_describe(counts)}", flush=True)
    print(f"no failure in {state['seconds'] / 3600:.2f} hours: {_describe(counts)}")
    return 0


def _load(path: Path) -> dict:  # type: ignore[type-arg]
    if path.exists():
        return json.loads(path.read_text())  # type: ignore[no-any-return]
    # CI uses the seeds from 0 up, so each soak starts at a random higher seed.
    return {"next_seed": 1_000 + randbits(40), "seconds": 0.0, "counts": {}}


def _save(path: Path, state: dict) -> None:  # type: ignore[type-arg]
    temporary = path.with_suffix(".new")
    temporary.write_text(json.dumps(state, indent=1) + "\n")
    temporary.replace(path)


def _describe(counts: Counter[str]) -> str:
    return ", ".join(f"{name} {count}" for name, count in counts.items())


if __name__ == "__main__":
    sys.exit(main())
