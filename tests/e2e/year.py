"""A year in an hour: ``python -m tests.e2e.year --minutes 60``.

    --seed S          the same mishaps in the same order (default: random)
    --only killed,disk_lost   these mishaps alone, each once
    --network         links fail and processes are killed, and that is all; with an odd seed there
                      are no witnesses

Five friends run a market with the version of commit ec9ea32, and update it: four together, then the
last. Then disks, keys and clocks fail, members come and go, and markets are listed and refined.
They trade all the time. After each mishap they do what the product says, and all has to be well
again. In the end every order that was acknowledged is accounted for, and all ledgers are equal. The
first thing that goes wrong is shown, the folder with the logs and stores is kept, and the exit code
is 1.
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

sys.path.insert(0, str(Path(__file__).parent.parent))

from e2e.club import founded
from e2e.conditions import Way
from e2e.incidents import MISHAPS, NETWORK
from e2e.machines import TODAY, source_of

RELEASED = "ec9ea32"
QUORUM = 4
"""Of the five friends, who are witnesses."""
FEWEST, MOST = 4, 7
"""Friends between whom members come and go."""


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.e2e.year",
        description="Let friends run a market through a year of mishaps.",
    )
    parser.add_argument("--minutes", type=float, default=10.0)
    parser.add_argument("--seed", type=int, help="of the mishaps (default: random)")
    parser.add_argument("--only", help="these mishaps, each once: " + ",".join(MISHAPS))
    parser.add_argument("--today", action="store_true", help="begin with today's version")
    parser.add_argument("--network", action="store_true", help="only links fail, and processes")
    parser.add_argument("--rate", type=float, default=2.0, help="orders/s of each peer (2)")
    options = parser.parse_args(arguments)
    seed = randbits(32) if options.seed is None else options.seed
    names = [*NETWORK] if options.network else [*MISHAPS]
    folder = Path(mkdtemp(prefix=f"gossipbook-year-{seed}-"))
    print(f"seed {seed}, in {folder}", flush=True)
    try:
        only = options.only.split(",") if options.only else None
        club = {"seed": seed, "orders_per_s": options.rate}
        if options.network:
            least_s = Random(f"weather {seed}").choice([0.0, 0.001, 0.01, 0.05])
            club |= {"usual": Way(delay_s=(least_s, 2 * least_s)), "has_witnesses": seed % 2 == 0}
        trio.run(
            partial(
                live,
                folder,
                only or until(60 * options.minutes, names, seed),
                None if options.today or options.network else RELEASED,
                **club,
            )
        )
    except Exception:
        traceback.print_exc()
        print(f"the year with seed {seed} did not end well; what is left of it lies in {folder}")
        return 1
    rmtree(folder)
    return 0


def until(length_s: float, names: Sequence[str], seed: int) -> Iterator[str]:
    """Each mishap comes once before one comes again."""
    random, end_s = Random(f"mishaps {seed}"), time.monotonic() + length_s
    while True:
        for name in random.sample(names, len(names)):
            if time.monotonic() > end_s:
                return
            yield name


async def live(
    folder: Path,
    mishaps: Iterable[str],
    begin: str | None = RELEASED,
    *,
    seed: int = 0,
    **club_options: Any,
) -> None:
    """A year with these mishaps, which begins with the version of a commit, if one is named.
    Raises AssertionError if something is not as it has to be."""
    start_s, random = trio.current_time(), Random(f"details {seed}")

    def tell(text: str) -> None:
        print(f"{trio.current_time() - start_s:7.1f} s  {text}", flush=True)

    software = source_of(begin, folder / begin) if begin else TODAY
    async with founded(folder, software, seed=seed, **club_options) as club:
        tell(f"{len(club.machines)} friends trade; well after {await club.until_well():.1f} s")

        async def befall(name: str) -> None:
            tell(f"{name} ...")
            await MISHAPS[name](club, random)
            tell(f"{name}: mended; well after {await club.until_well():.1f} s")

        updates = random.sample(club.machines, len(club.machines) if begin else 0)
        for group in (updates[:QUORUM], updates[QUORUM:]) if begin else ():
            for machine in group:
                await machine.stop()
            for machine in group:
                machine.software = TODAY
                await club.start(machine)
            tell(f"{', '.join(machine.name for machine in group)} have updated together")
        tell(f"well after {await club.until_well():.1f} s")
        for name in mishaps:
            if name == "removed" and len(club.machines) <= FEWEST:
                continue
            if name == "admitted" and len(club.machines) >= MOST:
                continue
            await befall(name)
        took_s, ledger = await club.end(), club.ledger
        tell(
            f"{len(ledger.ends)} acknowledged orders are accounted for, and {len(ledger.trades)} "
            f"final trades stand; settled after {took_s:.1f} s"
        )


if __name__ == "__main__":
    sys.exit(main())
