"""One of several witnesses lies in its offers of the time, and the oracle finds a gullible peer."""

import pytest
from campaigns.byzantine.acts import FALSE_OFFERS, Misoffer
from campaigns.byzantine.case import TRADER, Case, World
from campaigns.byzantine.cluster import ByzantineCluster
from campaigns.byzantine.drawing import draw_case
from campaigns.byzantine.oracles import Violation
from campaigns.byzantine.scenario import play
from support.edits import Edit, plant
from support.repetition import distinct

from gossipbook.sim.network import Network

pytestmark = pytest.mark.long

SKEWED = World(witness_clocks_s=(-4, 2, 5), restarted=1)
CASES = [
    Case(1, SKEWED, acts=(Misoffer(how="split"),)),
    Case(2, World(restarted=1), acts=(Misoffer(by_s=55),)),
    Case(3, World(restarted=1), acts=(Misoffer(by_s=-55),)),
    Case(4, SKEWED, acts=(Misoffer(how="withheld"),)),
    Case(5, SKEWED, acts=(Misoffer(how="delayed"),)),
    Case(6, SKEWED, acts=(Misoffer(how="repeated"),)),
    Case(7, World(has_nat=True), acts=(Misoffer(),)),
]


@pytest.mark.parametrize("case", distinct(CASES, in_ci=3))
def test_false_offers_move_no_time_past_the_honest_clocks(case):
    outcome = play(case)
    outcome.check()
    assert outcome.is_complete
    assert outcome.tally["times checked beside false offers"]


@pytest.mark.release
@pytest.mark.parametrize(
    ("bug", "by_s"),
    [
        (
            Edit(
                "witness_time.agreed_offset_us",
                ...,
                "return max(estimate.offset_us, *offers_us.values())",
            ),
            55,
        ),
        (
            Edit(
                "witness_time.agreed_offset_us",
                ...,
                "return min(estimate.offset_us, *offers_us.values())",
            ),
            -55,
        ),
    ],
    ids=["latest", "earliest"],
)
def test_peer_that_takes_the_extreme_offer_is_found(monkeypatch, bug, by_s):
    plant(bug, monkeypatch)
    play(Case(1, acts=(Misoffer(by_s=0),))).check()
    with pytest.raises(Violation, match=r"^witnesses' time"):
        play(Case(1, acts=(Misoffer(by_s=by_s),))).check()


def misled_cluster():
    """Return a cluster whose liar leads a peer without another link 55 s ahead."""
    cluster = ByzantineCluster(Case(1))
    Misoffer(by_s=55, how="leading").begin(cluster)
    return cluster


def errors_s(cluster):
    return [round(peer.running.clock.correction_us / 1e6) for peer in cluster.peers[:3]]


def test_witness_that_has_followed_the_liar_does_not_mislead_its_new_links():
    cluster = misled_cluster()
    cluster.partition({0, 1, TRADER}, {2, 3})
    cluster.run_for(20)
    assert errors_s(cluster) == [0, 0, 55]
    cluster.heal()
    cluster.run_for(15)  # the driver checks each peer's time after each frame
    assert errors_s(cluster) == [0, 0, 0]


def test_witness_that_follows_the_liar_does_not_mislead_its_tunnels(monkeypatch):
    can_dial = Network.can_dial

    def only_reaches_liar(network, caller, callee):
        pair = {caller.index, callee.index}
        return (2 not in pair or 3 in pair) and can_dial(network, caller, callee)

    monkeypatch.setattr(Network, "can_dial", only_reaches_liar)
    cluster = misled_cluster()
    cluster.run_for(30)
    assert any(link.via for link in cluster.peers[0].running.links)
    assert errors_s(cluster) == [0, 0, 55]


def test_draws_have_each_false_offer():
    acts = [act for seed in range(300) for act in draw_case(seed).acts]
    assert {act.how for act in acts if isinstance(act, Misoffer)} == set(FALSE_OFFERS)
