"""A log's packed entries read like the list that they replace."""

from itertools import product

import pytest
from reference.authors import GENESIS, TestAuthor, at, buy, fresh, naive_effective
from support.old_replicas import corrupt_page, counting_page_decodes

from gossipbook.log import pages
from gossipbook.log.author_log import AuthorLog
from gossipbook.log.entry import Run, encode_run
from gossipbook.log.pages import PackedPrefix

TIMES_MS = 10, 20, 20, 5, 50, 60, 70, 1, 90, 100
"""Some are backdated, so their effective timestamps depend on an earlier page."""
PACKED = 8


@pytest.fixture(autouse=True)
def pages_of_three(monkeypatch):
    monkeypatch.setattr(pages, "PAGE_ENTRIES", 3)


@pytest.fixture
def author():
    author = TestAuthor(1)
    for price, time_ms in enumerate(TIMES_MS, 1):
        author.write(buy(price), hlc=at(time_ms))
    return author


@pytest.fixture
def log(author):
    log = log_of(author)
    pack(log, PACKED)
    return log


def log_of(author, length=None):
    network = {"network_id": GENESIS.network_id, "start_ms": GENESIS.start_ms}
    log = AuthorLog(author.author, **network)
    for entry in author.entries[:length]:
        log.offer(fresh(entry))
    return log


def pack(log, limit):
    return log.pack(limit=limit, below_hlc=at(1_000), kept_bytes=1 << 30)


def ids(entries):
    return [entry.id for entry in entries]


def extents(log):
    return [(page.first, page.end) for page in log.entries.pages]


def test_every_range_has_the_signed_entries(log, author):
    for first, end in product(range(12), repeat=2):
        assert ids(log.between(first, end)) == ids(author.entries[first:end])
    assert encode_run(log.between(0, 10)) == encode_run(author.entries)
    assert [entry.effective_hlc for entry in log.entries] == naive_effective(author.entries)


def test_indices_count_from_both_ends(log, author):
    assert ids(log.entries[index] for index in range(-10, 10)) == ids(author.entries * 2)
    for index in (-11, 10):
        with pytest.raises(IndexError):
            log.entries[index]


def test_contents_have_payloads_and_effective_timestamps(log, author):
    expected = zip(author.entries, naive_effective(author.entries), strict=True)
    found = [(entry.seq, entry.payload, entry.effective_hlc) for entry in log.contents(2, 9)]
    assert found == [(entry.seq, entry.payload, hlc) for entry, hlc in expected][2:9]


def test_length_below_counts_effective_timestamps(log, author):
    effective = naive_effective(author.entries)
    for hlc in [hlc + offset for hlc in effective for offset in (-1, 0, 1)]:
        assert log.length_below(hlc) == len([other for other in effective if other < hlc])


def test_short_last_page_is_extended(author):
    log = log_of(author)
    for limit in range(1, PACKED + 1):
        assert [entry.seq for entry in pack(log, limit)] == [limit - 1]
    assert extents(log) == [(0, 3), (3, 6), (6, 8)]
    assert ids(log.entries) == ids(author.entries)


def test_page_ends_at_its_size_limit():
    author = TestAuthor(1)
    for _ in range(3):
        author.write(payload=bytes(pages.PAGE_BYTES // 2))
    log = log_of(author)
    pack(log, 3)
    assert extents(log) == [(0, 2), (2, 3)]


def test_recent_entries_stay_decoded_unless_they_are_too_many(author):
    log, last_two_bytes = log_of(author), sum(entry.size_bytes for entry in author.entries[8:])
    log.pack(limit=10, below_hlc=at(50), kept_bytes=1 << 30)
    assert log.packed_length == 4
    log.pack(limit=10, below_hlc=at(50), kept_bytes=last_two_bytes - 1)
    assert log.packed_length == 8


@pytest.mark.parametrize("seq", range(10))
def test_fork_cuts_the_log_in_any_page(log, author, seq):
    offered = log.offer(author.branch(seq).write(buy(99), hlc=at(200)))
    assert offered.proof.seq == log.length == offered.voided[0].seq == seq
    assert ids(log.entries) == ids(author.entries[:seq])
    assert log.size_from(0) == sum(entry.size_bytes for entry in author.entries[:seq])


def test_packed_entry_that_arrives_again_is_a_duplicate(log, author):
    assert all(log.offer(fresh(entry)).duplicate for entry in author.entries)


def test_wholly_packed_log_is_extended(author):
    log = log_of(author, 7)
    pack(log, 7)
    (added,) = log.offer(fresh(author.entries[7])).added
    assert added.effective_hlc == at(70) + 1


def test_only_the_pages_of_a_read_are_decoded_and_charged(log):
    with counting_page_decodes() as decode:
        log.between(PACKED, 10)
        assert decode.call_count == log.decoding_cost([range(PACKED, 10)]) == 0
        for seq in (3, 4, 5):
            log.id_at(seq)
        assert decode.call_count == 1
    assert log.decoding_cost([range(2, 4), range(5, 6)]) == 3 + 3, "each page counts once"


def test_corrupt_page_is_refused_instead_of_looking_like_a_fork(log, author):
    log.entries.pages[1] = corrupt_page(log.entries.pages[1])
    with pytest.raises(AssertionError, match="restart the peer from its store"):
        log.offer(fresh(author.entries[5]))
    assert log.proof is None


def test_prefix_ends_before_an_entry_that_is_dated_before_the_start(author):
    prefix = PackedPrefix()
    assert prefix.take(Run.of(author.entries[:5]), from_hlc=at(6), below_hlc=at(70)) == 3
    assert prefix.take(Run.of(author.entries[5:]), from_hlc=at(6), below_hlc=at(70)) == 0
    assert [(page.first, page.end) for page in prefix.pages] == [(0, 3)]


def test_prefix_takes_entries_until_the_first_recent_one(author):
    prefix, log = PackedPrefix(), log_of(author, 0)
    runs = [Run.of(author.entries[first : first + 4]) for first in (0, 4, 8)]
    taken = [prefix.take(run, from_hlc=0, below_hlc=at(70)) for run in runs]
    assert taken == [4, 2, 0], "a backdated entry after it is recent too"
    log.resume(prefix)
    assert ids(log.entries) == ids(author.entries[:6])
    assert log.size_from(2) == sum(entry.size_bytes for entry in author.entries[2:6])
