"""``run_schedule`` and ``ClusterMachine`` with a user's gossiper."""

from functools import partial

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

import gossipbook as gb
from gossipbook.sim import Cluster, Gossiper
from gossipbook.sim.strategies import (
    Begin,
    ClusterMachine,
    Crash,
    RunFor,
    Schedule,
    Submit,
    make_genesis,
    run_schedule,
)

GENESIS = make_genesis()
ORDER = Submit(1, (gb.LimitOrder("MARKET-0", "buy", price=97, quantity=1),))


class Once(Gossiper):
    """Pushes its own entries once, so a peer that is down misses them."""

    def __init__(self, label="plain"):
        self.label = label

    def on_entry(self, entry, sender, hops):
        if sender is None:
            self.push(self.links, entry)


def test_schedule_runs_the_gossiper_with_repair_by_default():
    schedule = Schedule(3, steps=(RunFor(1_000), Begin(Crash(0)), ORDER))
    cluster = run_schedule(schedule, GENESIS, gossiper=Once)
    assert [len(cluster.gossiper_of(index).entries) for index in range(3)] == [0, 1, 1]


@pytest.mark.long
def test_failure_without_repair_shrinks_to_the_crash_and_prints_its_schedule():
    crashes = st.lists(st.builds(Crash, st.sampled_from([0, 2])), max_size=1)
    schedules = crashes.map(
        lambda drawn: Schedule(3, steps=(RunFor(1_000), *map(Begin, drawn), ORDER))
    )

    @settings(phases=[Phase.generate, Phase.shrink], deadline=None, database=None)
    @given(schedules)
    def converges(schedule):
        run_schedule(schedule, GENESIS, gossiper=Once, repair=False)

    with pytest.raises(gb.NotConverged, match="gossiper=Once, repair=False") as raised:
        converges()
    assert "Crash(peer=0" in "".join(raised.value.__notes__)


@pytest.mark.parametrize(
    ("factory", "label"),
    [
        (Once, "plain"),
        (partial(Once, "partial"), "partial"),
        (lambda: Once("function"), "function"),
        (lambda label="default": Once(label), "default"),
        (staticmethod(lambda: Once("static")), "static"),
        (lambda self: Once(type(self).__name__), "Mine"),
    ],
)
def test_machine_takes_a_class_a_function_or_a_method(factory, label):
    machine = type("Mine", (ClusterMachine,), {"gossiper": factory})()
    assert machine.cluster.gossiper_of(0).label == label


def test_machine_without_repair_finds_the_missed_entry():
    class Mine(ClusterMachine):
        gossiper, repair, link, deadline = Once, False, gb.Link(), 3

    machine = Mine()
    for step in Begin(Crash(0)), ORDER:
        machine.play(step)
    with pytest.raises(gb.NotConverged, match="repair is off"):
        machine.calm()


@pytest.mark.parametrize(
    "attributes",
    [{"repair": "no"}, {"repair": 0}, {"repair": lambda self: None}, {"gossiper": Once()}],
)
def test_machine_refuses_what_it_cannot_use(attributes):
    with pytest.raises(gb.UsageError, match=f"{next(iter(attributes))}="):
        type("Mine", (ClusterMachine,), attributes)()


def test_machine_keeps_a_cluster_type_with_its_own_gossiper():
    class OwnCluster(Cluster):
        def __init__(self, genesis, **options):
            super().__init__(genesis, gossiper=Once, **options)

    class Mine(ClusterMachine):
        cluster_type = OwnCluster

    assert type(Mine().cluster.gossiper_of(0)) is Once
