"""Faults meet the peers' timers at a phase that depends on the seed."""

import pytest

from bench.worlds._phase import random_phase_s
from gossipbook.experiments import scenario
from gossipbook.experiments.worlds._settings import RunSettings
from gossipbook.sim import Cluster

CRASH = {"peers": 2, "load.seconds": 0.1, "at.0.s": 0, "at.0.do": "crash", "at.0.count": 1}


class Crashed(Exception):
    pass


def test_phases_of_a_hundred_seeds_fall_in_every_second_of_a_period():
    assert {int(random_phase_s(seed)) for seed in range(1, 101)} == set(range(10))


@pytest.mark.parametrize(
    ("name", "changes", "earliest_s"),
    [
        ("survivors", {"peers": 2, "share": 0.5}, 4),
        ("faults", CRASH, 8),
        ("few", CRASH, 8),
        ("crash", {"peers": 2, "at.0.share": 0.5, "load.orders_per_s": 0.0}, 4 + 5),
        ("detection", {"peers": 2, "at.0.share": 0.5, "load.orders_per_s": 0.0}, 4 + 5),
        pytest.param("guestfaults", {"guests": 1, "crashed": [0]}, 8 + 2, marks=pytest.mark.long),
    ],
)
def test_crash_is_delayed_by_the_phase(name, changes, earliest_s, monkeypatch):
    def crash(cluster, index):
        raise Crashed(cluster.now)

    monkeypatch.setattr(Cluster, "crash", crash)
    loaded = scenario.load(name)
    settings = RunSettings(loaded.combinations()[0] | changes, 1)
    with pytest.raises(Crashed) as crashed:
        scenario.import_world(loaded.world).run(settings, 1)
    assert crashed.value.args[0] == pytest.approx(earliest_s + random_phase_s(1), abs=0.001)
