"""The protocols of examples/protocols work, and agree with their papers as validation.md states.

A mean may differ by four standard errors. Those come from the model's variance, because a few
rumours may all have no residue.
"""

import sys
from functools import cache, partial
from importlib import import_module
from math import sqrt
from statistics import fmean, median, variance

import pytest
from hypothesis import given, settings
from reference import rumours
from support.programs import ROOT, run_python
from support.repetition import distinct, repeated, soak_except
from support.scenario import GENESIS, limit

import gossipbook as gb
from gossipbook.sim.checkers import check_all
from gossipbook.sim.strategies import fault_schedules, make_genesis, run_schedule

pytestmark = pytest.mark.long

FOLDER = ROOT / "examples/protocols"
PROTOCOLS = "Flood", "Rumour", "Plumtree", "Mesh", "Pull"
MEASURES = "residue", "traffic", "t_ave", "t_last"

DEMERS = {
    (1, 1): ("0.18", "1.7", "11.0", "16.8"),
    (1, 2): ("0.037", "3.3", "12.1", "16.9"),
    (1, 3): ("0.011", "4.5", "12.5", "17.4"),
    (1, 4): ("0.0036", "5.6", "12.7", "17.5"),
    (1, 5): ("0.0012", "6.7", "12.8", "17.7"),
    (2, 1): ("0.96", "0.04", "19", "38"),
    (2, 2): ("0.20", "1.6", "17", "33"),
    (2, 3): ("0.060", "2.8", "15", "32"),
    (2, 4): ("0.021", "3.9", "14.1", "32"),
    (2, 5): ("0.008", "4.9", "13.8", "32"),
}
"""The measures among 1,000 sites, by table and k, as printed in Demers et al., "Epidemic Algorithms
for Replicated Database Maintenance" (Xerox PARC report CSL-89-1, page 10).
"""
PLUMTREE_NODES = 10_000
PLUMTREE = {"Flood": (39_984, 0), "Plumtree": (9_999, 29_987)}
"""The payload and control messages of a broadcast, with five links per node, in table 1 of Leitão,
Pereira and Rodrigues, "Epidemic Broadcast Trees" (SRDS 2007).
"""
MAELSTROM = {"grid": (56, 0.791), "line": (24, 0.224), "tree": (24, 0.505)}
"""A flood's messages per broadcast and worst latency, in the tutorial of jepsen-io/maelstrom."""
CHALLENGES = {"3d": (30, 0.4, 0.6), "3e": (20, 1, 2)}
"""The limits on messages per operation, median latency and worst latency at fly.io/dist-sys."""


@pytest.fixture(scope="module")
def example():
    """Return a function that imports a module of the folder."""
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(FOLDER)
        yield import_module
    for path in FOLDER.glob("*.py"):
        sys.modules.pop(path.stem, None)


@pytest.fixture(scope="module")
def fully_linked(example):
    return cache(example("published").fully_linked)


def half_of_last_digit(printed: str) -> float:
    return 0.5 * 10 ** -len(printed.partition(".")[2])


@pytest.mark.parametrize(("table", "k"), [(1, 1), (2, 3)])
def test_few_peers_agree_with_the_model(example, fully_linked, table, k):
    found = example("published").spread_rumours(fully_linked(12), 36, table=table, k=k)
    assert_agree_with_model(found, 12, table=table, k=k)


def assert_agree_with_model(found, sites, *, table, k):
    model = rumours.sample(sites, 1_000, table=table, k=k)
    for name, ours, expected in zip(MEASURES, zip(*found, strict=True), model, strict=True):
        error = sqrt(variance(expected) * (1 / len(ours) + 1 / len(expected)))
        assert fmean(ours) == pytest.approx(fmean(expected), abs=4 * error), name


@pytest.mark.parametrize("row", soak_except(DEMERS, (1, 1), (2, 3)), ids=str)
def test_model_agrees_with_demers_except_in_the_mean_delay(row):
    table, k = row
    model = rumours.sample(1_000, 30, table=table, k=k)
    for name, ours, printed in zip(MEASURES, model, DEMERS[row], strict=True):
        tolerance = 4 * sqrt(variance(ours) / len(ours)) + half_of_last_digit(printed)
        if name != "t_ave":
            assert fmean(ours) == pytest.approx(float(printed), abs=tolerance), name


@pytest.mark.soak
@pytest.mark.parametrize(("table", "k"), DEMERS)
def test_100_peers_agree_with_the_model_and_with_demers(example, fully_linked, table, k):
    """Delays grow with the network, and so do the other measures of a rumour that dies early."""
    found = example("published").spread_rumours(fully_linked(100), 50, table=table, k=k)
    assert_agree_with_model(found, 100, table=table, k=k)
    if (table, k) == (2, 1):
        return
    model = rumours.sample(100, 1_000, table=table, k=k)
    for column in 0, 1:
        printed = DEMERS[table, k][column]
        tolerance = 4 * sqrt(variance(model[column]) / len(found)) + half_of_last_digit(printed)
        ours = fmean(row[column] for row in found)
        assert ours == pytest.approx(float(printed), abs=tolerance), MEASURES[column]


@pytest.mark.parametrize("peers", soak_except([16, 200], 16))
@pytest.mark.parametrize("name", PLUMTREE)
def test_flood_and_plumtree_have_the_published_redundancy(example, name, peers):
    """Nothing is random here. A peer sends a push or a name on each link but the one that brought
    the entry, and a tree has N - 1 pushes. The paper's overlay lacks a few of its links.
    """

    def messages(nodes):
        total = 5 * nodes - (nodes - 1)
        return (total, 0) if name == "Flood" else (nodes - 1, total - (nodes - 1))

    assert messages(PLUMTREE_NODES) == pytest.approx(PLUMTREE[name], rel=0.001)
    published = example("published")
    redundancy, control, _ = published.broadcast(getattr(published, name), peers=peers, senders=2)
    assert ((1 + redundancy) * (peers - 1), control * peers) == pytest.approx(messages(peers))


@pytest.mark.parametrize("name", MAELSTROM)
def test_flood_has_maelstroms_published_figures(example, name):
    maelstrom, (messages, worst_s) = example("maelstrom"), MAELSTROM[name]
    found = maelstrom.flood(*maelstrom.FLOODS[name])
    assert found == (messages, pytest.approx(worst_s, rel=0.08))


@pytest.mark.parametrize("name", distinct([*CHALLENGES], in_ci=1))
def test_batches_meet_the_challenge_and_survive_a_partition(example, name):
    maelstrom = example("maelstrom")
    period_s = maelstrom.CHALLENGES[name]
    messages, latencies_s = maelstrom.challenge(period_s, seconds=1)
    found = messages, median(latencies_s), max(latencies_s)
    assert all(ours < limit for ours, limit in zip(found, CHALLENGES[name], strict=True)), found
    _, latencies_s = maelstrom.challenge(period_s, seconds=1, partitioned=True)
    assert len(latencies_s) == 50 and max(latencies_s) > 1


def test_batch_of_many_authors_travels_along_the_line_after_a_partition(example):
    maelstrom = example("maelstrom")
    cluster, messages = maelstrom.linked(maelstrom.LINE, 0.01, maelstrom.Batched)
    cluster.partition({23, 24})
    for node in range(25):
        cluster.submit(node, maelstrom.ORDER)
    cluster.run_for(15)
    cluster.heal()
    assert {peer.entries for peer in cluster.run_until_converged().peers} == {25}
    assert max(len(message.entries) for message in messages) == 23


@pytest.mark.parametrize("examples", repeated([6, 200], in_ci=1))
def test_batches_converge_under_generated_faults_without_repair(example, examples):
    genesis, protocol = make_genesis(), partial(example("batched").Batched, period_s=0.2)

    @settings(max_examples=examples, deadline=None, derandomize=True)
    @given(fault_schedules(genesis, min_orders=8, min_faults=2))
    def converges(schedule):
        check_all(run_schedule(schedule, genesis, gossiper=protocol, repair=False))

    converges()


@pytest.mark.parametrize("name", PROTOCOLS)
def test_protocol_delivers_by_itself_and_converges_through_faults(example, name):
    protocol = getattr(example(name.lower()), name)
    cluster = gb.sim.Cluster(GENESIS, peers=5, gossiper=protocol)
    cluster.run_for(1.5)
    cluster.submit(0, limit())
    cluster.run_for(1)
    assert all((0, 0) in cluster.gossiper_of(index).entries for index in range(5))
    cluster.set_link(gb.Link(loss=0.2))
    cluster.crash(1)
    cluster.sleep(2)
    cluster.submit(0, limit())
    cluster.run_for(0.5)
    cluster.restart(1, store="lost")
    cluster.wake(2)
    cluster.submit(3, limit())
    assert {peer.entries for peer in cluster.run_until_converged().peers} == {3}


@pytest.mark.release
def test_comparison_prints_a_line_for_each_protocol(tmp_path):
    done = run_python(FOLDER / "compare.py", cwd=tmp_path)
    rows = [line.split()[:2] for line in done.stdout.splitlines()[1:]]
    assert rows == [[name, "16"] for name in PROTOCOLS], done.stdout + done.stderr
