"""What dials, resets and queued frames meet when a host is silent or a link is bad."""

import pytest
from support.scenario import GENESIS

import gossipbook as gb
from gossipbook.gossip.framework.interface import DialFailed, LinkDown, LinkUp

TRIP_S = 0.1
LINK = gb.Link(latency=(TRIP_S, TRIP_S))
TIMEOUT_S = 3


def pair(link=LINK, seed=0):
    """Return two peers, of which peer 1 has just begun to dial peer 0."""
    return gb.sim.Cluster(GENESIS, peers=2, dialable=[0], link=link, seed=seed)


def time_until(cluster, index, kinds):
    """Return the first of these inputs at a peer, and the seconds until it arrives."""
    protocol, began_s, found = cluster.peers[index].running, cluster.now, []
    handle = protocol.handle

    def record(event, now):
        if isinstance(event, kinds):
            found.append(type(event))
        return handle(event, now)

    protocol.handle = record
    while not found and cluster.now < began_s + 60:
        cluster.step()
    protocol.handle = handle
    return found[0] if found else None, round(cluster.now - began_s, 3)


def dial_outcome(cluster):
    return time_until(cluster, 1, LinkUp | DialFailed)


FAULTS = {
    "leave": lambda cluster: cluster.leave(0),
    "crash": lambda cluster: cluster.crash(0),
    "leave, then crash": lambda cluster: (cluster.leave(0), cluster.crash(0)),
    "sleep": lambda cluster: cluster.sleep(0),
    "partition": lambda cluster: cluster.partition({0}),
    "NAT": lambda cluster: cluster.set_dialable(0, False),
}


@pytest.mark.parametrize("is_under_way", [True, False])
@pytest.mark.parametrize("fault", FAULTS)
def test_only_the_host_of_a_peer_that_has_left_refuses_a_dial(fault, is_under_way):
    cluster = pair()
    FAULTS[fault](cluster)
    if not is_under_way:
        cluster.leave(1)
        cluster.restart(1)
    assert dial_outcome(cluster) == (DialFailed, 0.3 if fault == "leave" else TIMEOUT_S)


def test_restarted_host_answers_again():
    cluster = pair()
    cluster.crash(0)
    cluster.restart(0)
    assert dial_outcome(cluster) == (LinkUp, 0.3)


def test_handshake_takes_the_latency_of_both_directions():
    slow = gb.Link(latency=(1, 1))
    cluster = pair(lambda sender, receiver: slow if sender == 0 else LINK)
    assert dial_outcome(cluster) == (LinkUp, 1.2)


@pytest.mark.parametrize("lossy_sender", [0, 1])
def test_no_dial_succeeds_if_one_direction_loses_everything(lossy_sender):
    dead = gb.Link(loss=1)
    cluster = pair(lambda sender, receiver: dead if sender == lossy_sender else LINK)
    assert time_until(cluster, 1, LinkUp)[0] is None


@pytest.mark.long
def test_lost_packets_of_a_handshake_cost_whole_seconds():
    lossy = gb.Link(latency=LINK.latency, loss=0.3)
    outcomes = {dial_outcome(pair(lossy, seed)) for seed in range(30)}
    assert outcomes == {(LinkUp, 0.3), (LinkUp, 1.3), (LinkUp, 2.3), (DialFailed, TIMEOUT_S)}


def restarted_unnoticed():
    """Return a pair in which peer 1 has just sent a frame on a connection that is forgotten."""
    cluster = pair()
    cluster.run_for(1)
    ((link, _),) = cluster.links_of(1)
    cluster.crash(0)
    cluster.restart(0)
    cluster.set_dialable(0, False)
    return cluster, link


def test_reset_takes_a_round_trip():
    cluster, link = restarted_unnoticed()
    cluster.send_raw(1, link, b"?")
    assert time_until(cluster, 1, LinkDown) == (LinkDown, 2 * TRIP_S)


def test_reset_does_not_cross_a_partition():
    cluster, link = restarted_unnoticed()
    cluster.partition({0}, one_way=True)
    cluster.send_raw(1, link, b"?")
    assert time_until(cluster, 1, LinkDown)[0] is None  # the failure detector closes the link


@pytest.mark.parametrize(("is_crashed", "arrived"), [(False, 8), (True, 2)])
def test_crash_loses_the_frames_that_still_wait_for_the_wire(is_crashed, arrived):
    cluster = pair()
    cluster.run_for(1)
    cluster.set_link(gb.Link(latency=LINK.latency, bandwidth=10_000))
    ((link, _),) = cluster.links_of(1)
    frame, received = bytes(2_000), []  # takes 0.2 s
    protocol = cluster.peers[0].running
    protocol.handle = lambda event, now: received.append(getattr(event, "data", None)) or []
    for _ in range(8):
        cluster.send_raw(1, link, frame)
    cluster.run_for(0.5)
    if is_crashed:
        cluster.crash(1)
    cluster.run_for(2)
    assert received.count(frame) == arrived
