"""The campaigns on real processes: a year's worth of incidents, and a failing network.

Five members start a market with the version of commit ec9ea32, and all stop, install today's, and
start. Then disks, keys and clocks fail, members join and leave, and markets are listed and refined,
while all keep trading. A second market, in member folders, changes hands and loses laptops.

After each incident the operators follow the product's advice, and the network must become healthy
again. At the end, every acknowledged order must be accounted for, and all ledgers must be equal.

After a failure, the folder with the logs and stores is kept.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import islice
from pathlib import Path
from random import Random
from shutil import rmtree
from tempfile import mkdtemp
from typing import Any

import trio
from campaigns.e2e.club import open_club
from campaigns.e2e.conditions import Condition
from campaigns.e2e.incidents import INCIDENTS, NETWORK
from campaigns.e2e.machines import TODAY, source_of
from support.tiny_windows import with_tiny_windows

RELEASED = "ec9ea32"
MIN_MEMBERS, MAX_MEMBERS = 4, 7
"""The bounds on the number of members, for admissions and removals."""


def play_year(seed: int, *, size: int = len(INCIDENTS), only: str = "") -> Counter[str]:
    """Run ``size`` incidents of all kinds, or each of ``only`` once on the current version."""
    if not only:
        return _play(islice(incident_names([*INCIDENTS], seed), size), RELEASED, seed, 2.0)
    if unknown := {*only.split(",")} - {*INCIDENTS}:
        raise SystemExit(f"unknown incidents {unknown}: choose from {', '.join(INCIDENTS)}")
    return _play(only.split(","), None, seed, 2.0)


def play_network(seed: int, *, size: int = len(NETWORK)) -> Counter[str]:
    """Inject ``size`` link and process faults. Odd seeds have no witnesses."""
    return _play_network(seed, size, has_witnesses=seed % 2 == 0)


@with_tiny_windows
def play_tiny_network(seed: int, *, size: int = len(NETWORK)) -> Counter[str]:
    return _play_network(seed, size, has_witnesses=False)


def _play_network(seed: int, size: int, *, has_witnesses: bool) -> Counter[str]:
    delay_s = Random(f"weather {seed}").choice([0.0, 0.001, 0.01, 0.05])
    club = {"default": Condition(delay_s=(delay_s, 2 * delay_s)), "has_witnesses": has_witnesses}
    return _play(islice(incident_names([*NETWORK], seed), size), None, seed, 10.0, **club)


def _play(
    incidents: Iterable[str], begin: str | None, seed: int, orders_per_s: float, **club: Any
) -> Counter[str]:
    folder = Path(mkdtemp(prefix=f"gossipbook-year-{seed}-"))
    print(f"seed {seed}; the logs and stores are in {folder}", flush=True)
    run = partial(run_year, seed=seed, orders_per_s=orders_per_s, **club)
    counts = trio.run(run, folder, incidents, begin)
    rmtree(folder)
    return counts


def incident_names(names: Sequence[str], seed: int) -> Iterator[str]:
    """Yield incident names without end, in shuffled cycles that contain each once."""
    random = Random(f"mishaps {seed}")
    while True:
        yield from random.sample(names, len(names))


async def run_year(
    folder: Path,
    incidents: Iterable[str],
    begin: str | None = RELEASED,
    *,
    seed: int = 0,
    **club_options: Any,
) -> Counter[str]:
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

        if begin:
            for machine in club.machines:
                await machine.stop()
            for machine in random.sample(club.machines, len(club.machines)):
                machine.software = TODAY
                await club.start(machine)
            log("all peers were upgraded")
        log(f"healthy after {await club.until_healthy():.1f} s")
        for name in incidents:
            if name == "removed" and len(club.machines) <= MIN_MEMBERS:
                continue
            if name == "admitted" and len(club.machines) >= MAX_MEMBERS:
                continue
            await run_incident(name)
        took_s, history = await club.finish(), club.history
        log(f"converged after {took_s:.1f} s")
    return Counter(orders=len(history.outcomes), trades=len(history.trades))
