"""A plain model of rumour mongering, in the synchronous gossip rounds of Demers et al. (1987).

The paper leaves three rules open, which were chosen so that the model fits its tables: a useful
push resets the counter, a push is needless only if its target knew before this gossip round, and
the coin is tossed after the push.

Run this file to print the model's tables for 100 and for 1,000 sites.
"""

from random import Random
from statistics import fmean


def spread(sites: int, random: Random, *, table: int, k: int) -> tuple[float, float, float, float]:
    """Return one rumour's residue, its pushes per site, and its mean and last gossip round of
    arrival.

    Table 1 has feedback and a counter. Table 2 is blind, with a coin.
    """
    heard_in = {0: 0}  # the gossip round, by site
    hot = {0: 0}  # the needless pushes in a row, by site
    pushes = now = 0
    while hot:
        now += 1
        for site in list(hot):
            pushes += 1
            target = (site + 1 + int(random.random() * (sites - 1))) % sites
            if target not in heard_in:
                heard_in[target] = now
                hot[target] = 0
            hot[site] = hot[site] + 1 if heard_in[target] < now else 0
            if hot[site] == k if table == 1 else random.random() < 1 / k:
                del hot[site]
    arrivals = list(heard_in.values())[1:]
    return 1 - len(heard_in) / sites, pushes / sites, fmean(arrivals), max(arrivals)


def sample(sites: int, count: int, *, table: int, k: int) -> list[tuple[float, ...]]:
    """Return the four measures, each with a value for ``count`` rumours."""
    random = Random(1)
    return list(zip(*(spread(sites, random, table=table, k=k) for _ in range(count)), strict=True))


if __name__ == "__main__":
    for sites in 100, 1_000:
        for table in 1, 2:
            for k in range(1, 6):
                means = map(fmean, sample(sites, 400, table=table, k=k))
                print(f"{sites:5} sites, table {table}, k = {k}:", *(f"{x:8.4f}" for x in means))
