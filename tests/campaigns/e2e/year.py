"""Soak test with a year's worth of incidents: ``python -m tests.campaigns.e2e.year --minutes 60``.

    --seed S                  repeat the same incidents in the same order (default: random)
    --only killed,disk_lost   run only these incidents, each once
    --network                 inject only link and process faults; odd seeds have no witnesses

Five members start a market with the version of commit ec9ea32, and upgrade: four together, then the
last. Then disks, keys and clocks fail, members join and leave, and markets are listed and refined,
while all keep trading. After each incident the operators follow the product's advice, and the
network must become healthy again. At the end, every acknowledged order must be accounted for, and
all ledgers must be equal.

The first failure is printed, the folder with the logs and stores is kept, and the exit code is 1.
"""

from __future__ import annotations

import argparse
import sys
import time
import traceback
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from random import Random
from secrets import randbits
from shutil import rmtree
from tempfile import mkdtemp
from typing import Any

import trio

sys.path.insert(0, str(Path(__file__).parents[2]))

from campaigns.e2e.club import open_club
from campaigns.e2e.conditions import Condition
from campaigns.e2e.incidents import INCIDENTS, NETWORK
from campaigns.e2e.machines import TODAY, source_of

RELEASED = "ec9ea32"
QUORUM = 4
"""The quorum of the five initial witnesses."""
MIN_MEMBERS, MAX_MEMBERS = 4, 7
"""The bounds on the number of members, for admissions and removals."""


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.campaigns.e2e.year",
        description="Run a market of real processes through a series of incidents.",
    )
    parser.add_argument("--minutes", type=float, default=10.0)
    parser.add_argument("--seed", type=int, help="seed of the incidents (default: random)")
    parser.add_argument("--only", help="run these incidents, each once: " + ",".join(INCIDENTS))
    parser.add_argument("--today", action="store_true", help="start with the current version")
    parser.add_argument("--network", action="store_true", help="only link and process faults")
    parser.add_argument("--rate", type=float, default=2.0, help="orders/s of each peer (2)")
    options = parser.parse_args(arguments)
    seed = randbits(32) if options.seed is None else options.seed
    names = [*NETWORK] if options.network else [*INCIDENTS]
    folder = Path(mkdtemp(prefix=f"gossipbook-year-{seed}-"))
    print(f"seed {seed}, in {folder}", flush=True)
    try:
        only = options.only.split(",") if options.only else None
        club = {"seed": seed, "orders_per_s": options.rate}
        if options.network:
            min_delay_s = Random(f"weather {seed}").choice([0.0, 0.001, 0.01, 0.05])
            club |= {
                "default": Condition(delay_s=(min_delay_s, 2 * min_delay_s)),
                "has_witnesses": seed % 2 == 0,
            }
        trio.run(
            partial(
                run_year,
                folder,
                only or incident_names(60 * options.minutes, names, seed),
                None if options.today or options.network else RELEASED,
                **club,
            )
        )
    except Exception:
        traceback.print_exc()
        print(f"the run with seed {seed} failed; its logs and stores are in {folder}")
        return 1
    rmtree(folder)
    return 0


def incident_names(length_s: float, names: Sequence[str], seed: int) -> Iterator[str]:
    """Yield incident names for ``length_s`` seconds, in shuffled rounds that contain each once."""
    random, end_s = Random(f"mishaps {seed}"), time.monotonic() + length_s
    while True:
        for name in random.sample(names, len(names)):
            if time.monotonic() > end_s:
                return
            yield name


async def run_year(
    folder: Path,
    incidents: Iterable[str],
    begin: str | None = RELEASED,
    *,
    seed: int = 0,
    **club_options: Any,
) -> None:
    """Run these incidents. If ``begin`` is a commit, start with that version and upgrade first.

    Raises AssertionError if a check fails.
    """
    start_s, random = trio.current_time(), Random(f"details {seed}")

    def log(text: str) -> None:
        print(f"{trio.current_time() - start_s:7.1f} s  {text}", flush=True)

    software = source_of(begin, folder / begin) if begin else TODAY
    async with open_club(folder, software, seed=seed, **club_options) as club:
        log(f"{len(club.machines)} peers trade; healthy after {await club.until_healthy():.1f} s")

        async def run_incident(name: str) -> None:
            log(f"{name} ...")
            await INCIDENTS[name](club, random)
            log(f"{name}: resolved; healthy after {await club.until_healthy():.1f} s")

        upgrade_order = random.sample(club.machines, len(club.machines) if begin else 0)
        for group in (upgrade_order[:QUORUM], upgrade_order[QUORUM:]) if begin else ():
            for machine in group:
                await machine.stop()
            for machine in group:
                machine.software = TODAY
                await club.start(machine)
            log(f"{', '.join(machine.name for machine in group)} were upgraded together")
        log(f"healthy after {await club.until_healthy():.1f} s")
        for name in incidents:
            if name == "removed" and len(club.machines) <= MIN_MEMBERS:
                continue
            if name == "admitted" and len(club.machines) >= MAX_MEMBERS:
                continue
            await run_incident(name)
        took_s, history = await club.finish(), club.history
        log(
            f"{len(history.outcomes)} acknowledged orders are accounted for, and "
            f"{len(history.trades)} final trades stand; converged after {took_s:.1f} s"
        )


if __name__ == "__main__":
    sys.exit(main())
