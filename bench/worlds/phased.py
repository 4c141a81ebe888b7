"""The simulator harness, with a longer warm-up that puts a run's events at a random phase."""

from bench.worlds import Measures
from bench.worlds._phase import random_phase_s
from gossipbook.experiments.worlds import simulated
from gossipbook.experiments.worlds._settings import RunSettings

SETTINGS = simulated.SETTINGS


def run(settings: RunSettings, seed: int) -> Measures:
    """Run the simulator's experiments. Without events, the warm-up stays as it is."""
    if settings.event_keys():
        settings["warm_s"] += random_phase_s(seed)
    return simulated.run(settings, seed)
