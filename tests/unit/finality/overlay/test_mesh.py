"""The witness mesh: a witness forwards a broadcast only to the witnesses that are not linked to the
broadcast's author.
"""

from collections import Counter

import pytest
from support.repetition import soak_except
from support.scenario import cluster_of, limit, trade

import gossipbook as gb
from gossipbook.finality.messages import NUMBERS, Votes
from gossipbook.finality.overlay.mesh import mesh_digest
from gossipbook.gossip.fetching import News
from gossipbook.gossip.overlay.status_flags import StatusFlag, flags_in, mesh_in, ping_token
from gossipbook.identity import PeerId
from gossipbook.log.seal import Vote

NEAR = gb.Link((0.02, 0.02))
DEAD = gb.Link(loss=1)


def witnesses(count, **options):
    return cluster_of(count, witnesses=count, settled_s=5, track_arrivals=True, **options)


def sent_bytes(cluster):
    counts = Counter()
    for peer in cluster.correct_peers:
        counts.update(peer.statistics().gossip.sent_bytes)
    return counts


def test_ping_token_carries_flags_and_mesh_digest_even_with_large_counter():
    token = ping_token(StatusFlag.RELAY, (1 << 40) + 7, mesh=0xABCD)
    assert token == (16 << 44) + (0xABCD << 28) + 7
    assert (flags_in(token), mesh_in(token)) == (16, 0xABCD)


def test_mesh_digest_depends_on_members_but_not_their_order():
    first, second, third = (PeerId(bytes([number]) * 32) for number in range(3))
    assert mesh_digest([first, second]) == mesh_digest([second, first])
    assert mesh_digest([first, second]) != mesh_digest([first, third])


@pytest.mark.long
@pytest.mark.parametrize("offline_count", soak_except([0, 1, 3], 3))
def test_each_witness_receives_entry_once_even_if_some_are_offline(offline_count):
    cluster = witnesses(10, link=NEAR)
    for index in range(10 - offline_count, 10):
        cluster.crash(index)
    cluster.run_for(8)
    receipt = cluster.submit(0, limit())
    cluster.run_for(1)
    senders = [arrival.sender for arrival in cluster.arrivals(receipt) if arrival.peer != 0]
    assert senders == [0] * (9 - offline_count)
    assert cluster.copies(receipt) == ()


@pytest.mark.long
def test_each_witness_announces_an_entry_to_two_links_only():
    cluster = witnesses(10, link=NEAR)
    announced = Counter()
    cluster.on_message(lambda sent: announced.update([sent.sender] * (sent.kind == "News")))
    cluster.submit(0, limit())
    cluster.run_for(0.05)
    assert announced == {0: 9} | dict.fromkeys(range(1, 10), 2)


@pytest.mark.long
def test_witnesses_are_not_sent_the_seals_that_they_voted_on():
    cluster = witnesses(7)
    before = sent_bytes(cluster)
    trade(cluster, 30, at=range(7), per_s=10)
    sent = sent_bytes(cluster) - before
    assert sent["Seals"] < 0.05 * sent["Votes"]


def test_votes_in_excess_of_quorum_are_not_verified(monkeypatch):
    cluster = witnesses(7, link=NEAR)
    checks, is_good = [], Vote.is_good
    monkeypatch.setattr(Vote, "is_good", lambda *given: checks.append(1) or is_good(*given))
    cluster.submit(0, limit())
    cluster.run_for(0.5)
    assert cluster.peers[0].finality.complete
    assert len(checks) <= 7 * 2 * 5, "two voting rounds, and a quorum of five in each"


@pytest.mark.long
@pytest.mark.parametrize("minority", [2, 3])
def test_witness_bridging_a_partition_forwards_entries_at_once(minority):
    """Only peer 0 is linked to both sides. If the smaller side has two witnesses, the larger side
    and peer 0 form a quorum.
    """
    cluster = witnesses(7, link=NEAR)

    def links(sender, receiver):
        is_across = 0 not in (sender, receiver) and (sender > minority) != (receiver > minority)
        return DEAD if is_across else NEAR

    cluster.set_link(links)
    cluster.run_for(3.5)
    began, receipt = cluster.now, cluster.submit(6, limit())
    cluster.run_for(0.5)
    across = [arrival for arrival in cluster.arrivals(receipt) if 0 < arrival.peer <= minority]
    assert [arrival.sender for arrival in across] == [0] * minority
    assert max(arrival.at_s for arrival in across) - began < 0.05


def test_announced_entry_is_fetched_if_its_push_was_lost():
    cluster = witnesses(7, link=NEAR, config=gb.GossipConfig(compare_us=60_000_000))
    for peer in cluster.peers:
        peer.outgoing = lambda frame: frame[1] != NUMBERS[Votes]
    cluster.set_link(lambda sender, receiver: DEAD if (sender, receiver) == (0, 3) else NEAR)
    began, receipt = cluster.now, cluster.submit(0, limit())
    cluster.run_for(0.5)
    (arrival,) = [arrival for arrival in cluster.arrivals(receipt) if arrival.peer == 3]
    assert arrival.at_s - began < 0.13, "push, hint, a wait of one round trip, request and answer"


def test_witnesses_fetch_proposed_entries_that_only_the_leader_holds():
    cluster = witnesses(4, link=NEAR, config=gb.GossipConfig(compare_us=60_000_000))
    voting = cluster.peers[0].running.finality.consensus.voting
    (leader,) = [peer for peer in cluster.peers if peer.peer_id == voting.leader(0)]
    is_push = bytes([NUMBERS[News], 2])  # `News` with the flag "complete", which replies lack
    leader.outgoing = lambda frame: frame[1:3] != is_push
    receipt = cluster.submit(leader.index, limit())
    cluster.run_for(0.17)  # the minimum entry age, three vote delays, and one fetch round trip
    assert leader.is_final(receipt)


@pytest.mark.long
@pytest.mark.release
def test_orders_become_final_in_a_few_round_trips_at_20_percent_loss():
    cluster = cluster_of(10, witnesses=10, link=gb.Link(loss=0.2), settled_s=8)
    receipts, in_time = [], 0
    for number in range(100):
        receipts.append(cluster.submit(number % 10, limit(price=1 + number)))
        cluster.run_for(0.1)
        if number >= 5:
            in_time += cluster.peers[(number - 5) % 10].is_final(receipts[number - 5])
    assert in_time > 95 // 2, "the median is below 0.6 s"
