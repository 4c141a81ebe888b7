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


def comparison(root=b"z" * 32):
    """Return the comparison of a link with many logs."""
    return Compare(root, 100_000, 0, 0, 0, 0, ())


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


def test_link_is_not_behind_by_the_logs_whose_records_have_gone():
    """In a busy market, the two frontiers may never be equal at a comparison."""
    peer, authors = holder_of(12, whole_frontier_limit=4, unknown_authors_limit=4)
    replica, (link,) = peer.protocol.replica, peer.protocol.links
    peer.receive(1, AllHeads(tuple(map(replica.head, authors))))
    peer.receive(1, AllHeads((), parts=0))
    assert not link.logs and entries_ahead_and_behind(link, replica) == (0, 0)
    replica.add([TestAuthor(20).write(hlc=at(10))], local_ms=peer.protocol.local_ms)
    peer.receive(1, News((), (replica.head(authors[0])._replace(length=3),)))
    assert entries_ahead_and_behind(link, replica) == (2, 1)


def test_equal_frontier_confirms_many_logs_without_records():
    peer, _ = holder_of(12, whole_frontier_limit=4)
    replica, (link,) = peer.protocol.replica, peer.protocol.links
    assert entries_ahead_and_behind(link, replica) == (0, 12)
    peer.receive(1, comparison(replica.frontier.root()))
    assert entries_ahead_and_behind(link, replica) == (0, 0)


@pytest.mark.parametrize(("count", "kept_count"), [(7, 7), (12, 0)])
def test_equal_frontier_drops_the_records_only_if_there_are_many(count, kept_count):
    peer, authors = holder_of(count, whole_frontier_limit=4, unknown_authors_limit=4)
    replica, (link,) = peer.protocol.replica, peer.protocol.links
    peer.receive(1, AllHeads(tuple(map(replica.head, authors))))
    peer.receive(1, comparison(replica.frontier.root()))
    assert len(link.logs.keys() & authors) == kept_count


def test_records_of_a_shorter_log_and_of_a_discarded_claim_stay():
    peer, authors = holder_of(12, whole_frontier_limit=4, unknown_authors_limit=4)
    replica, (link,) = peer.protocol.replica, peer.protocol.links
    writer = TestAuthor(20)
    replica.add([writer.write(hlc=at(10))], local_ms=peer.protocol.local_ms)
    peer.receive(1, AllHeads(tuple(replica.frontier)))
    replica.add([writer.write(hlc=at(11))], local_ms=peer.protocol.local_ms)
    peer.protocol._fetching._discard_claim(link, authors[0])
    peer.receive(1, AllHeads((), parts=0))
    assert link.logs.keys() == {writer.author, authors[0]}


@pytest.mark.parametrize(
    "message",
    [
        AllHeads((), start=leaf(5), end=leaf(5)),
        AllHeads((), end=bytes(33)),
        GetHeads(NO_HASHES, start=bytes(33)),
        GetHeads(NO_HASHES, limit=0),
        GetHeads(NO_HASHES, limit=1_025),
    ],
    ids=["no progress", "long end", "long start", "empty page", "large page"],
)
def test_invalid_bound_or_size_of_a_page_closes_the_link(message):
    peer, _ = holder_of(0)
    peer.receive(1, message)
    assert not peer.protocol.links


def test_page_is_no_larger_than_the_limit_on_unknown_logs():
    peer, _ = holder_of(0, unknown_authors_limit=7)
    (request,) = sent_messages(peer.receive(1, comparison()), GetHeads)
    assert request.limit == 7


def test_page_costs_both_ends_a_token_for_each_64_heads():
    holder, _ = holder_of(128, requests_per_s=3)
    assert sent_messages(holder.receive(1, GetHeads(NO_HASHES)), AllHeads)
    assert not sent_messages(holder.receive(1, GetHeads(NO_HASHES, limit=1)), AllHeads)
    requester, _ = holder_of(0, requests_per_s=6)
    assert starts_requested(requester.receive(1, page(0, 128))) == []


def test_only_logs_within_the_bounds_of_a_page_are_announced():
    peer, authors = holder_of(5)
    outputs = peer.receive(1, AllHeads((), start=authors[1][:32], end=authors[3][:32]))
    assert [head.author for head in sent_messages(outputs, News)[0].heads] == authors[1:3]


@pytest.mark.parametrize("ending", ["last page", "equal frontier"])
def test_next_scan_begins_with_the_first_page(ending):
    peer, _ = holder_of(0)
    peer.receive(1, AllHeads((), end=leaf(5)))
    equal = comparison(peer.protocol.replica.frontier.root())
    peer.receive(1, AllHeads((), start=leaf(5)) if ending == "last page" else equal)
    assert starts_requested(peer.receive(1, comparison())) == [b""]


@pytest.mark.parametrize(("has_arrived", "after_s"), [(True, 0), (False, 21)])
def test_paused_scan_resumes_once_its_page_has_arrived_or_is_overdue(has_arrived, after_s):
    """The slowest line takes 20 s for one page, however many follow."""
    peer, _ = holder_of(0, requests_per_s=2)
    assert starts_requested(peer.receive(1, comparison())) == [b""]
    if has_arrived:
        assert starts_requested(peer.receive(1, AllHeads((), end=leaf(5)))) == []
    peer.now_us += 1_000_000 * (1 + after_s)
    assert len(starts_requested(peer.receive(1, comparison()))) == 1


def test_ignored_claims_are_awaited_until_pages_have_listed_them_all():
    peer, _ = holder_of(0, unknown_authors_limit=2)
    (link,) = peer.protocol.links
    reliability = peer.protocol._fetching.reliability[link]
    peer.receive(1, News((), page(10, 14).heads))
    peer.receive(1, AllHeads((), start=leaf(20)))
    assert reliability.first_ignored == leaf(12)
    assert starts_requested(peer.receive(1, AllHeads((), end=leaf(13)))) == [leaf(13)]
    assert reliability.first_ignored == leaf(13)
    peer.receive(1, AllHeads((), start=leaf(13)))
    assert reliability.first_ignored is None


def test_equal_frontier_leaves_no_ignored_claim():
    peer, _ = holder_of(0, unknown_authors_limit=2)
    (link,) = peer.protocol.links
    peer.receive(1, page(0, 4))
    peer.receive(1, comparison(peer.protocol.replica.frontier.root()))
    assert not peer.protocol._fetching.has_ignored_claims(link)
