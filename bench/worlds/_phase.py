"""The random phase of a fault. Peers that start together have their timers in step, so a fault at a
fixed time would always come just before a ping round, or just after one.
"""

from random import Random

PERIOD_S = 10
"""The period of the slowest routine timer: the pings of an idle link."""


def random_phase_s(seed: int) -> float:
    """Return how long a run waits before its fault. It is the same for every commit."""
    return round(Random(f"phase {seed}").uniform(0, PERIOD_S), 3)
