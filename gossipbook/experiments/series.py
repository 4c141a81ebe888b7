"""Series: measures that have a sample for each value of another list, such as a time or a slot.

A series is split into one row for each run and x value, which is then summarized like any row. So
runs are matched by their x values, never by positions in their lists.

- A run that repeats an x value has one median, mean or share of its samples there.
- An x value with only one run, or with a mean of equal runs, has no interval, so the band has a
  gap.
- A sample that is NaN or None is left out. If no sample remains, the line has a gap.
- An infinite sample is censored, and the band has an arrow to the upper edge.
- If all samples of the study are between 0 and 1, the band ends at 0 and at 1.
- Lists of different lengths, or an x value that is NaN or infinite, raise UsageError, which names
  the run's seed.
"""

from collections.abc import Sequence
from math import isfinite

from gossipbook.experiments.rows import Row
from gossipbook.experiments.scenario import ScenarioError
from gossipbook.experiments.summary import Summary, summarize


def summarize_series(
    rows: Sequence[Row], name: str, statistic: str, *, x: str, is_fraction: bool
) -> dict[float, Summary | None]:
    """Summarize a series over runs with equal settings, at each x value in ascending order.

    With ``is_fraction``, the intervals end at 0 and at 1.
    """
    summaries = {}
    for place, points in split_series(rows, [name], x=x).items():
        summary = summarize(points, name, statistic)
        if summary and is_fraction:
            summary = summary._replace(low=max(0.0, summary.low), high=min(1.0, summary.high))
        summaries[place] = summary
    return summaries


def split_series(rows: Sequence[Row], names: Sequence[str], *, x: str) -> dict[float, list[Row]]:
    """Return a row for each run that lists an x value, by that value in ascending order.

    The row has the run's samples at that value: several if the run repeats it.
    """
    points: dict[float, list[Row]] = {}
    for row in rows:
        positions: dict[float, list[int]] = {}
        for position, place in enumerate(row.get(x) or ()):
            positions.setdefault(place, []).append(position)
        measured = [name for name in names if row.get(name) is not None]
        for place, own in positions.items():
            samples = {name: [row[name][position] for position in own] for name in measured}
            points.setdefault(place, []).append(row | samples | {x: place})
    return dict(sorted(points.items()))


def check_series(rows: Sequence[Row], name: str, *, x: str) -> None:
    """Raise ScenarioError unless each run that has the measure has an x value for each sample."""
    for row in rows:
        places, samples = row.get(x), row.get(name)
        run = f"a run with seed {row['seed']}"
        if not isinstance(places, list | None):
            raise ScenarioError(f"x: {x!r} is {places!r} in {run}; return a list in every run")
        if any(place is None or not isfinite(place) for place in places or ()):
            raise ScenarioError(f"x: {x!r} has NaN or infinity in {run}; omit those samples")
        if samples is not None and not _is_aligned(row, name, x):
            count = f"a list of {len(samples)}" if isinstance(samples, list) else "no list"
            raise ScenarioError(
                f"{name!r} is no series over {x!r}: in {run}, it is {count}, and {x!r} is a list "
                f"of {len(places or ())}; return one sample for each x value, or choose another x"
            )


def is_series(rows: Sequence[Row], name: str, *, x: str) -> bool:
    """Return whether a measure has a sample for each x value, in all the runs that have it."""
    measured = [row for row in rows if row.get(name) is not None]
    return bool(measured) and all(_is_aligned(row, name, x) for row in measured)


def _is_aligned(row: Row, name: str, x: str) -> bool:
    places, samples = row.get(x), row[name]
    return isinstance(places, list) and isinstance(samples, list) and len(places) == len(samples)
