"""The clock that ``health`` names, wherever one keeps books apart or delays orders."""

import pytest
from support.scenario import cluster_of, limit

from gossipbook.services.health import problems, warnings


def with_clocks(offsets_s, witnesses=0, **options):
    cluster = cluster_of(len(offsets_s), witnesses=witnesses, **options)
    for index, offset_s in enumerate(offsets_s):
        cluster.set_clock_offset(index, offset_s)
    cluster.run_for(12)
    return cluster


def test_both_peers_of_a_pair_name_the_clock_until_it_is_set() -> None:
    cluster = with_clocks([0, 20])
    early, late = cluster.peers
    assert "20.0 s behind" in warnings(early)["clock"]
    assert "20.0 s ahead" in warnings(late)["clock"]
    assert problems(early) == problems(late) == {}
    cluster.set_clock_offset(1, 0)
    cluster.run_for(12)
    assert warnings(early) == warnings(late) == {}


def test_two_lone_witnesses_both_name_the_clock_although_they_agree_on_the_later() -> None:
    early, late = with_clocks([0, 50], witnesses=2).peers
    assert "50.0 s behind" in warnings(early)["clock"]
    assert "50.0 s ahead" in warnings(late)["clock"]
    assert problems(early) == problems(late) == {}


def test_member_whose_neighbours_keep_it_ahead_of_the_witnesses_names_its_lead() -> None:
    mesh = [(0, 1), (0, 2), (0, 3), (1, 2), (1, 3), (2, 3)]
    topology = [*mesh, (0, 4), (4, 5), (4, 6)]
    cluster = with_clocks([0, 0, 0, 0, 20, 20, 20], witnesses=4, topology=topology)
    member = cluster.peers[4]
    assert "20.0 s ahead of the witnesses'" in warnings(member)["clock"]
    receipt = cluster.submit(4, limit())
    cluster.run_for(5)
    assert not member.is_final(receipt)
    assert "ahead of this peer's clock" in warnings(cluster.peers[1])["clock"]
    cluster.run_for(20)
    assert member.is_final(receipt) and "clock" not in warnings(cluster.peers[1])


def test_member_without_a_link_to_a_witness_names_a_clock_while_its_order_is_late() -> None:
    mesh = [(0, 1), (0, 2), (1, 2), (0, 3), (1, 3), (0, 4), (1, 4)]
    cluster = with_clocks([0, 0, 0, 0, 20, 20], witnesses=3, topology=[*mesh, (3, 5), (4, 5)])
    member = cluster.peers[5]
    assert warnings(member) == {}
    receipt = cluster.submit(5, limit())
    cluster.run_for(5)
    assert not member.is_final(receipt)
    assert "20.0 s ahead of the clock of" in warnings(member)["clock"]
    cluster.run_for(20)
    assert member.is_final(receipt) and warnings(member) == {}


def test_peer_that_a_slow_clock_keeps_from_catching_up_says_so() -> None:
    cluster = with_clocks([0, 0, -300])
    cluster.submit(0, limit())
    cluster.run_for(5)
    assert "clock is 300.0 s behind" in problems(cluster.peers[2])["books"]
    assert problems(cluster.peers[0]) == {}


@pytest.mark.parametrize(
    ("offsets_s", "witnesses"), [([0, 1.5], 0), ([0, 0, 40], 0), ([0, 40], 1), ([0, 0, -40], 3)]
)
def test_clock_that_is_corrected_is_no_fault(offsets_s, witnesses) -> None:
    cluster = with_clocks(offsets_s, witnesses=witnesses)
    for peer in cluster.peers:
        cluster.submit(peer.index, limit())
    assert [warnings(peer) for peer in cluster.peers] == [{}] * len(offsets_s)
