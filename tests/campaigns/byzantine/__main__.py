"""Plays random Byzantine cases: ``PYTHONPATH=.:tests python -m campaigns.byzantine 3000``.

Each failing case is reduced and printed as a command that replays it, and the runs go on. Keep such
a case in ``test_regressions.py``. The exit code is 1 if a case failed.
"""

import argparse
import sys
import time
import traceback

from campaigns.byzantine.acts import ACTS
from campaigns.byzantine.case import Case, Rule, World
from campaigns.byzantine.drawing import draw_case
from campaigns.byzantine.reduction import reduce
from campaigns.byzantine.scenario import play

RUNS_PER_REPORT = 100


def main(arguments=None):
    parser = argparse.ArgumentParser(description="Play random cases with one Byzantine peer.")
    parser.add_argument("runs", type=int, nargs="?", default=100, help="default: 100")
    parser.add_argument("--first", type=int, default=1_000, help="seed of the first run")
    parser.add_argument("--no-reduce", action="store_true", help="print failing cases as drawn")
    parser.add_argument("--replay", type=parse_case, metavar="CASE", help="play only this case")
    options = parser.parse_args(arguments)
    if options.replay:
        return replay(options.replay)
    return play_seeds(range(options.first, options.first + options.runs), not options.no_reduce)


def play_seeds(seeds, reduces):
    failed = stalled = 0
    began_s = time.process_time()
    for count, seed in enumerate(seeds, 1):
        outcome = play(draw_case(seed))
        if outcome.violation:
            failed += 1
            outcome = reduce(outcome) if reduces else outcome
            print(f"seed {seed}: {outcome.violation}\n  {outcome.case.command}", flush=True)
        else:
            stalled += not outcome.is_complete
        if count % RUNS_PER_REPORT == 0 or count == len(seeds):
            print(
                f"{count} runs in {time.process_time() - began_s:.0f} CPU s: {failed} failed, "
                f"{stalled} ended early without a quorum of honest witnesses",
                flush=True,
            )
    return int(failed > 0)


def replay(case):
    outcome = play(case)
    for rule in case.rules:
        print(f"{rule} was applied {outcome.changed[rule]} times")
    if outcome.violation:
        traceback.print_exception(outcome.violation, file=sys.stdout)
        return 1
    print("no violation" if outcome.is_complete else "no violation until the honest quorum ended")
    return 0


def parse_case(text):
    """Return the case with this ``repr``."""
    return eval(text, {kind.__name__: kind for kind in (Case, World, Rule, *ACTS)})


if __name__ == "__main__":
    sys.exit(main())
