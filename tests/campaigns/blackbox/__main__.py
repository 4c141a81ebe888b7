"""Black-box cases with funds: ``PYTHONPATH=.:tests python -m campaigns.blackbox 1000``.

It stops at the first failure and prints the case, which ``check_case(Case(...))`` reproduces.
"""

import argparse
from collections import Counter
from itertools import count

from campaigns.blackbox.run import cases_with_funds, check_cases

DRAWS_PER_ROUND = 50


def main() -> None:
    parser = argparse.ArgumentParser(description="Check black-box schedules that all have funds.")
    parser.add_argument("schedules", type=int, help="minimum number of schedules")
    parser.add_argument("--seed", type=int, default=1_000, help="seed of the first round")
    parser.add_argument("--no-shrink", action="store_true", help="do not shrink a failing case")
    options = parser.parse_args()
    counts: Counter[str] = Counter()
    for seed in count(options.seed):
        if counts["schedules"] >= options.schedules:
            break
        counts += check_cases(
            cases_with_funds(), draws=DRAWS_PER_ROUND, draw_seed=seed, shrinks=not options.no_shrink
        )
        print(f"seed {seed}: {counts['schedules']} schedules", flush=True)
    print("no failure:", ", ".join(f"{name} {number}" for name, number in sorted(counts.items())))


if __name__ == "__main__":
    main()
