"""A link pays for the old pages that its messages make us decode, and harms no other link."""

import pytest
from reference.authors import TestAuthor, at, buy, fresh
from support.old_replicas import counting_page_decodes
from support.protocol_driver import Peer, key, ping, sent_messages
from support.tiny_windows import tiny_windows

from gossipbook.gossip.fetching import GetEntries, News
from gossipbook.gossip.forks import GetIds, Ids
from gossipbook.gossip.signing.your_head import YourHead
from gossipbook.log.entry import encode_run
from gossipbook.log.frontier import Head

PAGE_ENTRIES, PAGES = 3, 20
AFFORDABLE_PAGES = 4
GREEDY, MODEST = 1, 2

REQUESTS = {
    "GetEntries": lambda entry: GetEntries(((entry.author, entry.seq, 1),)),
    "GetIds": lambda entry: GetIds(entry.author, (entry.seq,)),
    "old head": lambda entry: News((), (Head(entry.author, entry.seq + 1, entry.id),)),
    "YourHead": lambda entry: YourHead(Head(entry.author, entry.seq + 1, entry.id)),
    "duplicate": lambda entry: News((encode_run([entry]),)),
}


@pytest.fixture
def entries():
    """The log of the peer's own key, since only that can be the subject of every request."""
    author = TestAuthor(1)
    return [author.write(buy(1), hlc=at(seq)) for seq in range(PAGES * PAGE_ENTRIES)]


@pytest.fixture
def peer(entries, monkeypatch):
    """A peer with that log in pages, of which each of its two links can afford a few a second."""
    budget = AFFORDABLE_PAGES * PAGE_ENTRIES
    monkeypatch.setattr("gossipbook.gossip.overlay.link.DECODED_ENTRIES_PER_S", budget)
    with tiny_windows(PAGE_ENTRIES, recent_ms=0):
        peer = Peer()
        peer.protocol.replica.add(map(fresh, entries), local_ms=peer.protocol.local_ms)
        assert len(peer.protocol.replica.logs[key(1).peer_id].entries.pages) == PAGES
        for link in (GREEDY, MODEST):
            peer.link(link, 1 + link, b"", dialled=False)
            peer.receive(link, ping())
        yield peer


def is_answered(peer, link, entry):
    replies = sent_messages(peer.receive(link, REQUESTS["GetIds"](entry)), Ids, link)
    return replies == [Ids(entry.author, ((entry.seq, entry.id),))]


@pytest.mark.parametrize("kind", REQUESTS)
def test_link_that_asks_for_old_pages_runs_out_of_its_budget(kind, peer, entries):
    with counting_page_decodes() as decode:
        for entry in entries[1::PAGE_ENTRIES]:
            peer.receive(GREEDY, REQUESTS[kind](entry))
    assert 0 < decode.call_count <= AFFORDABLE_PAGES + 1  # the log's head is in a page too
    assert not is_answered(peer, GREEDY, entries[0])
    assert is_answered(peer, MODEST, entries[0])
    peer.now_us += 1_000_000
    assert is_answered(peer, GREEDY, entries[0])


def test_request_for_many_ranges_is_served_only_within_the_budget(peer, entries):
    ranges = [(entry.author, entry.seq, 1) for entry in entries[: 16 * PAGE_ENTRIES : PAGE_ENTRIES]]
    (reply,) = sent_messages(peer.receive(GREEDY, GetEntries(tuple(ranges))), News, GREEDY)
    assert len(reply.runs) == AFFORDABLE_PAGES


def test_request_for_many_ids_is_answered_whole_and_leaves_a_debt(peer, entries):
    seqs = tuple(range(0, 3 * AFFORDABLE_PAGES * PAGE_ENTRIES, PAGE_ENTRIES))
    (reply,) = sent_messages(peer.receive(GREEDY, GetIds(entries[0].author, seqs)), Ids, GREEDY)
    assert reply.ids == tuple((seq, entries[seq].id) for seq in seqs)
    peer.now_us += 2_000_000
    assert not is_answered(peer, GREEDY, entries[0])
    peer.now_us += 1_000_000
    assert is_answered(peer, GREEDY, entries[0])
