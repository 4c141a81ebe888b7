"""Requests for entries whose responses are late: loss probes, retries and their back-off."""

from itertools import pairwise

import pytest
from support.protocol_driver import Peer, key, outputs_of, sent_messages

from gossipbook.finality.messages import decode_message
from gossipbook.gossip.anti_entropy import AllHeads
from gossipbook.gossip.fetching import GetEntries
from gossipbook.gossip.framework.interface import Send, TimerFired
from gossipbook.gossip.overlay.pings import Ping, Pong
from gossipbook.log.entry import EntryId
from gossipbook.log.frontier import Head


def linked_peer():
    """Return a peer with one link, whose round trip is 10 ms. Its first timeout is 140 ms."""
    peer = Peer()
    (ping,) = sent_messages(peer.link(1, 2, b"two", dialled=True), Ping)
    peer.now_us += 10_000
    peer.receive(1, Pong(ping.token, peer.now().wall_us))
    return peer


def announce(peer, numbers, length):
    """Announce a log of this length for each key."""
    heads = [Head(key(number).peer_id, length, EntryId(b"h" * 32)) for number in numbers]
    return peer.receive(1, AllHeads(tuple(sorted(heads))))


def withhold(peer, numbers, length, duration_ms):
    """Keep announcing logs and answering pings, but send no entries. Return the outputs of each
    step of 10 ms.
    """
    steps, pings = [], []
    for _ in range(duration_ms // 10):
        outputs = announce(peer, numbers, length) + peer.wait(10_000)
        for ping in pings:
            outputs += peer.receive(1, Pong(ping.token, peer.now().wall_us))
        pings = sent_messages(outputs, Ping)
        steps.append(outputs)
    return steps


def test_late_large_request_is_probed_with_pings_and_repeated_once_proven_lost():
    peer = linked_peer()
    assert sent_messages(announce(peer, [9], 100) + peer.wait(1_000), GetEntries)
    outputs = peer.wait(1_000_000)
    assert not sent_messages(outputs, GetEntries), "the response may be queued"
    pings = sent_messages(outputs, Ping)
    assert 8 <= len(pings) <= 11
    peer.receive(1, Pong(pings[-1].token, peer.now().wall_us))
    assert sent_messages(peer.wait(100_000), GetEntries)


@pytest.mark.long
def test_timeout_doubles_per_retry_however_many_requests_are_lost():
    steps = withhold(linked_peer(), range(10, 18), 1, 2_500)
    asked_ms = [
        10 * at
        for at, outputs in enumerate(steps)
        for request in sent_messages(outputs, GetEntries)
        if (key(17).peer_id, 0, 1) in request.ranges
    ]
    pauses_ms = [later - earlier for earlier, later in pairwise(asked_ms)]
    # Each pause is the timeout, plus up to 100 ms until the pong that proves the loss is noticed.
    assert pauses_ms == pytest.approx([240, 240, 340, 580, 1_020], rel=0.1)


def seconds_until_repeated(peer, links):
    """Keep these links alive, but send no entries, and no pongs on link 1. Return the time until
    the next request on any link.
    """
    for seconds in range(1, 100):
        outputs = []
        for _ in range(10):
            peer.now_us += 100_000
            outputs += peer.handle(TimerFired())
        for link in links:
            outputs += peer.receive(link, Pong(0, 0))
        for send in outputs_of(outputs, Send):
            message = decode_message(send.data, max_size=len(send.data))
            if send.link != 1 and isinstance(message, Ping):
                peer.receive(send.link, Pong(message.token, peer.now().wall_us))
        if sent_messages(outputs, GetEntries):
            return seconds
    return None


@pytest.mark.long
def test_request_that_is_not_proven_lost_waits_a_minute_if_no_other_link_has_the_entries():
    peer = linked_peer()
    assert sent_messages(announce(peer, [9], 100) + peer.wait(1_000), GetEntries)
    assert seconds_until_repeated(peer, [1]) == 60


@pytest.mark.parametrize("length", [1, 10, 100])
def test_request_of_any_size_is_soon_overdue_if_another_link_has_it(length):
    """The limit is 4 s, plus two round trips."""
    peer = linked_peer()
    assert sent_messages(announce(peer, [9], length) + peer.wait(1_000), GetEntries)
    (ping,) = sent_messages(peer.link(2, 3, b"three", dialled=True), Ping)
    peer.receive(2, Pong(ping.token, peer.now().wall_us))
    peer.receive(2, AllHeads((Head(key(9).peer_id, length, EntryId(b"h" * 32)),)))
    assert seconds_until_repeated(peer, [1, 2]) == 5
