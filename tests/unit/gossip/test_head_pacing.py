"""A link carries no further heads while it is busy with the earlier ones."""

import pytest
from reference.authors import TestAuthor, at
from support.lies import ORDER, Club
from support.protocol_driver import Peer, sent_messages

import gossipbook as gb
from gossipbook.finality.sync.state_sync import Chunk
from gossipbook.gossip.anti_entropy import AllHeads, Compare, GetHeads
from gossipbook.gossip.fetching import News
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.overlay.pings import Ping, Pong
from gossipbook.log.frontier import Head

EVERY_PART = GetHeads(bytes(2_048))


def linked_peer(*, log_count=0):
    peer = Peer()
    entries = [TestAuthor(20 + number).write(hlc=at(10)) for number in range(log_count)]
    peer.protocol.replica.add(entries, local_ms=peer.protocol.local_ms)
    peer.link(1, 2, b"two", dialled=True)
    peer.link(2, 3, b"three", dialled=True)
    return peer


def claim(log_count, length):
    return AllHeads(tuple(Head(bytes([n]) * 32, length, b"h" * 32) for n in range(log_count)))


def answers(peer, link, author_count=100):
    outputs = peer.receive(link, Compare(b"z" * 32, author_count, 0, 0, 0, 0, ()))
    return bool(sent_messages(outputs, AllHeads | GetHeads, link))


@pytest.mark.parametrize(
    ("log_count", "length", "author_count", "is_held"),
    [(100, 1, 100, True), (1, 999, 33, True), (1, 999, 32, False), (3, 1, 100, False)],
)
def test_download_holds_back_many_heads_on_its_own_link(log_count, length, author_count, is_held):
    peer = linked_peer()
    peer.receive(1, claim(log_count, length))
    assert answers(peer, 1, author_count) != is_held
    assert answers(peer, 2, author_count)


def test_download_without_an_end_only_makes_exchanges_rare():
    peer = linked_peer()
    peer.receive(1, claim(100, 1))
    answered_s = []
    for second in range(40):
        if answers(peer, 1):
            answered_s.append(second)
        peer.now_us += 1_000_000
    assert answered_s == [16, 33]  # 8,000 bytes at 512 a second


def test_request_for_heads_is_answered_during_a_download():
    peer = linked_peer(log_count=40)
    peer.receive(1, claim(100, 1))
    assert sent_messages(peer.receive(1, EVERY_PART), AllHeads)


@pytest.mark.parametrize("has_pong", [True, False])
def test_large_batch_is_repeated_only_after_a_pong_or_its_time_on_the_slowest_line(has_pong):
    peer = linked_peer(log_count=103)
    assert sent_messages(peer.receive(1, EVERY_PART), AllHeads)
    peer.now_us += 500_000
    outputs = peer.receive(1, EVERY_PART) + peer.receive(1, AllHeads(()))
    assert not sent_messages(outputs, AllHeads | News) and not answers(peer, 1)
    if has_pong:
        peer.receive(1, Pong(*sent_messages(outputs, Ping, 1)[-1]))
    else:
        peer.now_us += 1_600_000
    assert sent_messages(peer.receive(1, EVERY_PART), AllHeads)


def test_large_frontier_is_requested_again_only_once_it_is_proven_lost():
    peer = linked_peer()
    assert answers(peer, 1, 2_000)
    outputs = peer.fire_timers(1_500_000)
    assert not sent_messages(outputs, Compare | GetHeads, 1) and not answers(peer, 1, 2_000)
    peer.receive(1, Pong(*sent_messages(outputs, Ping, 1)[-1]))
    assert answers(peer, 1, 2_000)


@pytest.mark.long
def test_downloading_peer_reports_its_seal_once_after_a_checkpoint():
    club = Club(2, witnesses=1, checkpoint_every=4, config=GossipConfig(small_frontier_limit=0))
    witness, guest = club.peers
    club.lie(0, Compare, lambda compare, _: Compare(b"z" * 32, 100, *compare[2:]))
    club.run_for(2)
    guest.running._fetching.is_downloading = lambda link: True
    reports = []
    club.lie(1, Compare, lambda compare, _: reports.append(compare.seal_number) or compare)
    club.run_for(3)
    assert reports == []
    witness.place([ORDER] * 4)
    club.run_for(5)
    assert reports == [witness.finality.seal]


def test_withdrawn_claims_leave_the_queue_and_end_the_hold():
    peer = linked_peer()
    peer.receive(1, claim(200, 1))
    peer.receive(1, AllHeads(()))
    assert answers(peer, 1)


@pytest.mark.long
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("earlier_count", [0, 5], ids=["pushed", "announced"])
def test_offline_cancel_does_not_wait_for_its_authors_state_sync(
    earlier_count, restarts, monkeypatch
):
    monkeypatch.setattr("gossipbook.gossip.head_pacing.HOLD_US_PER_HEAD", 10_000_000)
    config = GossipConfig(small_frontier_limit=0, push_entries=4)
    club = Club(2, witnesses=1, checkpoint_every=4, config=config)
    witness, guest = club.peers
    quote_id = guest.place(ORDER).order.order_id
    club.partition({0}, {1})
    club.run_for(15)
    for command in [ORDER] * earlier_count + [gb.CancelOrder(quote_id)]:
        club.submit(guest.index, command)
    for _ in range(4):
        witness.place([ORDER] * 4)
    club.run_for(5)
    club.withhold(witness.index, Chunk)
    if restarts:
        club.reboot(guest.index)
    club.heal()
    club.seconds_until(lambda: witness.peers(), at_most=30)
    club.run_for(0.3)
    assert witness.replica.head(guest.peer_id).length == earlier_count + 2
    assert guest.running.finality.state_sync.is_behind
