"""When a comparison of frontiers leads to an exchange of heads, and how its pages go."""

from itertools import pairwise

import pytest
from reference.authors import TestAuthor, at
from support.protocol_driver import Peer, sent_messages

from gossipbook.gossip.anti_entropy import AllHeads, Compare, GetHeads
from gossipbook.gossip.fetching import News
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.log.frontier import Head
from gossipbook.peer.core.status import entries_ahead_and_behind

NO_HASHES = bytes(2_048)


def test_only_every_eighth_comparison_exchanges_heads_while_recent_cuts_agree():
    peer = Peer(config=GossipConfig(small_frontier_limit=0))
    peer.now_us += 10_000_000
    peer.link(1, 2, b"two", dialled=True)
    cuts = peer.protocol.replica.cuts.recent(local_ms=peer.protocol.local_ms, count=1)
    theirs = Compare(b"z" * 32, 2, 0, 0, 0, 0, tuple(cuts))
    exchanges = [len(sent_messages(peer.receive(1, theirs), AllHeads)) for _ in range(16)]
    assert exchanges == 2 * [0, 0, 0, 0, 0, 0, 0, 1]


def test_different_frontiers_with_equally_many_authors_exchange_heads():
    peer = Peer()
    peer.link(1, 2, b"two", dialled=True)
    theirs = Compare(b"z" * 32, len(peer.protocol.replica.frontier), 0, 0, 0, 0, ())
    assert len(sent_messages(peer.receive(1, theirs), AllHeads)) == 1


# ---------------------------------------------------------------- pages


def holder_of(count, *, part=None, **config):
    """Return a linked peer with this many logs of one key, and their ids in order."""
    peer, key = Peer(config=GossipConfig(**config)), TestAuthor(2)
    authors = [*map(key.further, range(count))]
    for number, author in enumerate(authors if part is not None else ()):
        author.author = bytes([part]) + number.to_bytes(2) + author.author[3:]
    entries = [author.write(hlc=at(10)) for author in authors]
    peer.protocol.replica.add(entries, local_ms=peer.protocol.local_ms)
    peer.link(1, 3, b"three", dialled=True)
    return peer, sorted(author.author for author in authors)


def leaf(number):
    return number.to_bytes(32)


def page(first, end, *, is_last=False):
    """Return a page with the invented logs in ``range(first, end)``."""
    heads = tuple(Head(leaf(number), 1, b"h" * 32) for number in range(first, end))
    return AllHeads(heads, start=leaf(first) if first else b"", end=b"" if is_last else leaf(end))


def starts_requested(outputs):
    return [request.start for request in sent_messages(outputs, GetHeads)]


@pytest.mark.parametrize("part", [None, 7], ids=["spread", "all in one part"])
def test_each_request_gets_one_page_and_the_pages_list_every_log_once(part):
    peer, authors = holder_of(300, part=part)
    pages, start = [], b""
    for version in range(3):
        request = GetHeads(NO_HASHES, start, limit=120, version=version)
        (answer,) = sent_messages(peer.receive(1, request), AllHeads)
        assert (answer.start, answer.version) == (start, version)
        pages.append([head.author for head in answer.heads])
        start = answer.end
    assert pages == [authors[:120], authors[120:240], authors[240:]] and start == b""


def test_page_in_transit_is_not_sent_again():
    peer, authors = holder_of(250)
    request = GetHeads(NO_HASHES, authors[100][:32], limit=120)
    assert [len(sent_messages(peer.receive(1, request), AllHeads)) for _ in range(2)] == [1, 0]


def test_link_without_logs_is_told_of_one_page_of_them(monkeypatch):
    monkeypatch.setattr("gossipbook.gossip.anti_entropy.MAX_HEADS", 60)
    peer, authors = holder_of(100)
    (news,) = sent_messages(peer.receive(1, AllHeads(())), News)
    assert [head.author for head in news.heads] == authors[:60]


def test_frontier_is_known_only_after_the_last_page_and_copies_start_no_second_scan():
    peer, _ = holder_of(0)
    (link,) = peer.protocol.links
    assert starts_requested(peer.receive(1, page(0, 5))) == [leaf(5)]
    assert starts_requested(peer.receive(1, page(0, 5))) == []
    peer.receive(1, page(9, 12, is_last=True))  # the page before it is lost
    assert not link.has_sent_frontier
    assert starts_requested(peer.receive(1, page(5, 9))) == [leaf(9)]
    peer.receive(1, page(9, 12, is_last=True))
    assert link.has_sent_frontier and len(link.logs) == 12


def test_scan_ends_at_the_limit_on_unknown_logs_and_resumes_at_the_first_ignored_one():
    peer, _ = holder_of(0, unknown_authors_limit=7)
    (link,) = peer.protocol.links
    peer.receive(1, page(0, 5))
    assert starts_requested(peer.receive(1, page(5, 10))) == []
    assert link.has_sent_frontier and len(link.logs) == 7
    peer.protocol._anti_entropy.turn_page(link)
    outputs = peer.receive(1, Compare(b"z" * 32, 2_000, 0, 0, 0, 0, ()))
    assert starts_requested(outputs) == [leaf(7)] and not link.has_sent_frontier


def test_endless_pages_get_half_the_rate_limit_of_requests():
    peer, _ = holder_of(0)
    bounds = [b"", *map(leaf, range(1, 150))]
    pages = [AllHeads((), start=start, end=end) for start, end in pairwise(bounds)]
    assert sum(len(starts_requested(peer.receive(1, page))) for page in pages) == 99


def test_records_of_equal_logs_go_once_there_are_many_and_the_link_is_not_behind():
    peer, authors = holder_of(12, whole_frontier_limit=4, unknown_authors_limit=4)
    replica, (link,) = peer.protocol.replica, peer.protocol.links
    claimed = replica.head(authors[0])._replace(length=2)
    peer.receive(1, AllHeads((claimed, *map(replica.head, authors[1:]))))
    peer.receive(1, AllHeads((), parts=0))
    assert [*link.logs] == [authors[0]]
    peer.receive(1, Compare(replica.frontier.root(), 12, 0, 0, 0, 0, ()))
    assert entries_ahead_and_behind(link, replica)[1] == 0
