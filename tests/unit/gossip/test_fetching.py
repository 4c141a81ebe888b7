"""From which link, and in which ranges, missing entries are requested."""

import pytest
from reference.authors import TestAuthor
from support.protocol_driver import CONFIG, Peer, key, outputs_of, sent_messages

from gossipbook.gossip.anti_entropy import AllHeads
from gossipbook.gossip.fetching import GetEntries, News, ranges_backwards
from gossipbook.gossip.framework.interface import LinkDown, TimerFired, Verified, Verify
from gossipbook.gossip.overlay.flow_control import MIN_WINDOW_BYTES
from gossipbook.gossip.overlay.pings import Ping, Pong
from gossipbook.identity import PeerId
from gossipbook.log.author_log import MAX_WAITING
from gossipbook.log.entry import EntryId, encode_run
from gossipbook.log.frontier import Head

AUTHOR = PeerId(b"a" * 32)


@pytest.mark.parametrize(
    ("first", "end", "expected"),
    [
        (5, 5, []),
        (5, 15, [(14, 1), (12, 2), (8, 4), (5, 3)]),
        (0, 5_000, [(5_001 - 2 * 2**power, 2**power) for power in range(11)]),
    ],
)
def test_backward_ranges_double_without_gaps_up_to_1024_entries(first, end, expected):
    assert [*ranges_backwards(AUTHOR, first, end)] == [(AUTHOR, *span) for span in expected]


def announce(peer, link, author, length):
    peer.link(link, link + 1, b"peer%d" % link, dialled=True)
    heads = AllHeads((Head(author, length, EntryId(b"h" * 32)),))
    return peer.receive(link, heads) + peer.wait(1_000)


def test_request_on_a_lost_link_moves_to_another_link_at_once():
    peer, request = Peer(), GetEntries(((AUTHOR, 0, 3),))
    assert sent_messages(announce(peer, 1, AUTHOR, 3), GetEntries, 1) == [request]
    assert not sent_messages(announce(peer, 2, AUTHOR, 3), GetEntries)
    assert sent_messages(peer.handle(LinkDown(1)) + peer.wait(1_000), GetEntries, 2) == [request]


@pytest.mark.parametrize("author", [AUTHOR, key(2).peer_id], ids=["not linked", "linked"])
def test_announced_entry_is_fetched_only_after_the_next_gossip_round(author):
    peer = Peer()
    peer.link(1, 2, b"peer2", dialled=True)
    outputs = peer.receive(1, News((), heads=(Head(author, 1, EntryId(b"h" * 32)),)))
    assert not sent_messages(outputs + peer.wait(CONFIG.frame_gap_us - 1_000), GetEntries)
    assert sent_messages(peer.wait(2_000), GetEntries) == [GetEntries(((author, 0, 1),))]


def test_link_that_responds_faster_is_asked_for_more_entries():
    author = TestAuthor(9)
    response = News((encode_run([author.write() for _ in range(16)]),), reply=True)

    def requested_after(delay_us):
        peer = Peer()
        announce(peer, 1, author.author, 10_000)
        peer.now_us += delay_us
        (verify,) = outputs_of(peer.receive(1, response), Verify)
        outputs = peer.handle(Verified(verify.token, list(verify.entries))) + peer.wait(1_000)
        requests = sent_messages(outputs, GetEntries)
        return sum(count for request in requests for _, _, count in request.ranges)

    assert requested_after(1_000) > requested_after(100_000) > 0


def test_requests_for_one_log_fit_its_buffer_whichever_response_is_late():
    assert CONFIG.chunk_entries * (CONFIG.fetches_per_author - 1) <= MAX_WAITING


def test_link_that_never_delivers_is_asked_for_no_more_than_the_least_window():
    peer, author = Peer(), TestAuthor(9)
    peer.protocol.replica.add([entry := author.write()], local_ms=peer.protocol.local_ms)
    requests = sent_messages(announce(peer, 1, author.author, 10**6), GetEntries)
    count = sum(count for request in requests for _, _, count in request.ranges)
    assert count == 1 + MIN_WINDOW_BYTES // entry.size_bytes < CONFIG.chunk_entries


def with_report_and_greater_presumption():
    """Return a link that has reported 3 entries of a log, and is presumed to hold 5. We hold 1."""
    peer, author = Peer(), TestAuthor(9)
    peer.protocol.replica.add([author.write()], local_ms=peer.protocol.local_ms)
    announce(peer, 1, author.author, 3)
    (link,), fetching = peer.protocol.links, peer.protocol._fetching
    fetching.presume(link, author.author, 5)
    assert link.reported_length(author.author) == 3
    return peer, link, author.author


def test_equal_frontier_replaces_a_report_that_a_presumption_has_exceeded():
    peer, link, author = with_report_and_greater_presumption()
    peer.receive(1, peer.protocol._anti_entropy.comparison())
    assert not peer.protocol._fetching.claims_more(link, author)


def test_timeouts_discard_a_report_that_a_presumption_has_exceeded():
    peer, link, author = with_report_and_greater_presumption()
    for _ in range(120):
        peer.now_us += 100_000
        for ping in sent_messages(peer.protocol.handle(TimerFired(), peer.now()), Ping):
            peer.receive(1, Pong(ping.token, peer.now().wall_us))  # proves the request lost
    assert link.reported_length(author) == 1
    assert peer.protocol._fetching.claims_more(link, author)


def test_served_entries_are_presumed_to_arrive_but_not_reported():
    peer, author = Peer(), TestAuthor(9)
    peer.protocol.replica.add([author.write(), author.write()], local_ms=peer.protocol.local_ms)
    peer.link(1, 2, b"two", dialled=True)
    peer.receive(1, GetEntries(((author.author, 0, 2),)))
    (link,) = peer.protocol.links
    assert (link.reported_length(author.author), link.presumed_length(author.author)) == (0, 2)
