"""What a peer does with verified entries: when it forwards them, and in which frames."""

import pytest
from reference.authors import GENESIS, TestAuthor, at
from support.protocol_driver import Peer, key, outputs_of, sent_messages

from gossipbook.gossip.fetching import News
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.interface import Send, Verified, Verify
from gossipbook.gossip.push import SAVED_ROUNDS
from gossipbook.log.entry import decode_run, encode_run

SOURCE, TARGET = 1, 2


def forwarder(**settings):
    peer = Peer(config=GossipConfig(**settings))
    peer.link(SOURCE, 2, b"two", dialled=True)
    peer.link(TARGET, 3, b"three", dialled=True)
    return peer


def deliver(peer, *entries):
    news = News(tuple(encode_run([entry]) for entry in entries))
    (verify,) = outputs_of(peer.receive(SOURCE, news), Verify)
    return peer.handle(Verified(verify.token, list(verify.entries)))


def pushed_authors(outputs):
    runs = [run for news in sent_messages(outputs, News, TARGET) for run in news.runs]
    return [decode_run(run, GENESIS.network_id)[0].author for run in runs]


def test_push_is_droppable_and_skips_the_link_that_delivered_the_entry():
    sends = outputs_of(deliver(forwarder(), TestAuthor(9).write()), Send)
    assert [(send.link, send.droppable) for send in sends] == [(TARGET, True)]


@pytest.mark.parametrize(("spare_bytes", "runs_and_heads"), [(0, (2, 0)), (-1, (1, 1))])
def test_run_that_would_overfill_the_frame_is_only_announced(spare_bytes, runs_and_heads):
    entries = [TestAuthor(number).write() for number in (8, 9)]
    size_bytes = sum(len(encode_run([entry])) for entry in entries)
    peer = forwarder(chunk_bytes=size_bytes + spare_bytes)
    (news,) = sent_messages(deliver(peer, *entries), News)
    assert (len(news.runs), len(news.heads)) == runs_and_heads


def test_own_entry_overtakes_entries_that_wait_for_the_next_gossip_round():
    peer, other = forwarder(frame_gap_us=10_000), TestAuthor(9)
    peer.wait(30_000)
    for _ in range(1 + SAVED_ROUNDS):
        assert pushed_authors(deliver(peer, other.write())) == [other.author]
    assert not pushed_authors(deliver(peer, other.write()))
    assert pushed_authors(peer.submit(5) + peer.wait(9_999)) == [key(1).peer_id]
    assert pushed_authors(peer.wait(1)) == [other.author]


def test_future_dated_entry_is_applied_when_due_without_further_input():
    peer = forwarder()
    replica = peer.protocol.replica
    replica.watched = True
    deliver(peer, TestAuthor(9).write(hlc=at(1_270)))  # 20 ms beyond the clock tolerance
    peer.wait(15_000)
    assert replica.applied_count == 0
    peer.wait(10_000)
    assert replica.applied_count == 1


def test_link_with_too_many_unverified_bytes_is_throttled_until_they_are_verified():
    first, second, third = (
        News((encode_run([TestAuthor(number).write()]),)) for number in (7, 8, 9)
    )
    peer = forwarder(verifying_bytes_limit=len(first.runs[0]))
    (verify,) = outputs_of(peer.receive(SOURCE, first), Verify)
    assert outputs_of(peer.receive(SOURCE, second), Verify)
    assert not outputs_of(peer.receive(SOURCE, third), Verify)
    peer.handle(Verified(verify.token, list(verify.entries)))
    assert outputs_of(peer.receive(SOURCE, third), Verify)
