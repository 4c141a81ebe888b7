"""Fetch scheduling: missing entries are requested only from links that claim to hold them, and
within the limits on requests in flight.
"""

from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.requests import BUSY_US, Range, Requests
from gossipbook.identity import PeerId
from gossipbook.randomness import SeededRandom

AUTHORS = [PeerId(bytes([n]) * 32) for n in range(4)]
A, B = AUTHORS[:2]
CONFIG = GossipConfig(chunk_entries=10, fetches_per_author=3, fetches_per_link=2)


class Harness:
    """A `Requests` planner, with the local log lengths, the log lengths that each link claims to
    hold, and the requests in flight.
    """

    def __init__(self) -> None:
        self.fetcher = Requests(CONFIG, SeededRandom(1))
        self.lengths = dict.fromkeys(AUTHORS, 0)
        self.claimed: dict[PeerId, dict[int, int]] = {author: {} for author in AUTHORS}
        self.requests: list[tuple[int, PeerId, int, int]] = []  # not yet answered

    def plan(self, now_us: int) -> list[tuple[int, PeerId, int, int]]:
        asks = self.fetcher.plan(
            now_us,
            have=lambda author: self.lengths[author],
            claims=lambda author: list(self.claimed[author].items()),
            next_missing=lambda _, seq: seq,
            timeout_us=lambda *_: CONFIG.fetch_timeout_us,
        )
        new = [(link, *request) for link, ranges in asks.items() for request in ranges]
        self.requests += new
        return new


def test_request_is_not_sent_before_it_is_due() -> None:
    harness = Harness()
    harness.claimed[A] = {1: 5}
    harness.fetcher.want(A, 100)
    assert harness.plan(99) == [] and harness.fetcher.wake_us == 100
    assert harness.plan(100) == [(1, A, 0, 5)]


def test_large_range_of_missing_entries_is_split_across_links() -> None:
    harness = Harness()
    harness.claimed[A] = {1: 100, 2: 100, 3: 100}
    harness.fetcher.want(A, 0)
    requests = sorted(harness.plan(0), key=lambda request: request[2])
    assert [request[2:] for request in requests] == [(0, 10), (10, 10), (20, 10)]
    assert len({request[0] for request in requests}) == 3  # one chunk per link and plan


def test_range_in_flight_is_not_requested_again() -> None:
    harness = Harness()
    harness.claimed[A] = {1: 5, 2: 5}
    harness.fetcher.want(A, 0)
    assert len(harness.plan(0)) == 1
    harness.fetcher.want(A, 1)
    assert harness.plan(1) == []


def test_unanswered_request_expires_and_moves_to_another_link() -> None:
    harness = Harness()
    harness.claimed[A] = {1: 5}
    harness.fetcher.want(A, 0)
    harness.plan(0)
    late_us = CONFIG.fetch_timeout_us
    assert list(harness.fetcher.expired(late_us - 1)) == []
    assert harness.fetcher.wake_us is not None and harness.fetcher.wake_us <= late_us
    assert list(harness.fetcher.expired(late_us)) == [(A, 1)]
    harness.claimed[A] = {2: 5}
    assert harness.plan(late_us) == [(2, A, 0, 5)]


@pytest.mark.parametrize(
    ("count", "entry_bytes", "is_small"), [(16, 256, True), (16, 257, False), (17, 10, False)]
)
def test_small_request_has_16_entries_and_4_kib(count, entry_bytes, is_small) -> None:
    request = Range(1, 0, count, 0, entry_bytes=entry_bytes)
    assert Harness().fetcher.is_small(request) == is_small


def test_request_for_entries_of_unknown_size_is_not_small() -> None:
    assert not Harness().fetcher.is_small(Range(1, 0, 16, 0, entry_bytes=1, is_probe=True))


@pytest.mark.parametrize(("count", "is_dropped"), [(4, True), (5, False)])
def test_only_a_small_request_is_repeated_while_its_response_may_arrive(count, is_dropped) -> None:
    harness = Harness()
    harness.fetcher = Requests(GossipConfig(quick_fetch_entries=4), SeededRandom(1))
    harness.claimed[A] = {1: count}
    harness.fetcher.want(A, 0)
    harness.plan(0)
    assert harness.fetcher.expired(CONFIG.fetch_timeout_us, lambda *_: True) == []
    harness.fetcher.drop_overdue(A, lambda _: True)
    assert (A not in harness.fetcher.in_flight) == is_dropped


def test_rest_of_a_partly_answered_request_expires_on_time() -> None:
    harness = Harness()
    harness.claimed[A] = {1: 3}
    harness.fetcher.want(A, 0)
    harness.plan(0)
    harness.fetcher.received(A, 1, 0, 1, 500_000)
    harness.plan(600_000)
    assert harness.fetcher.wake_us == 1_500_000
    harness.fetcher.arrived(A, 1, 0, 1, 700_000)
    assert harness.fetcher.wake_us == 1_000_000
    assert harness.fetcher.expired(1_000_000) == [(A, 1)]


def test_responses_extend_only_the_deadlines_of_requests_that_await_verification() -> None:
    harness = Harness()
    for author in AUTHORS[:3]:
        harness.claimed[author] = {1: 3}
        harness.fetcher.want(author, 0)
    harness.plan(0)
    verified, received, lost = AUTHORS[:3]
    harness.fetcher.received(verified, 1, 0, 3, 100_000)
    harness.fetcher.received(received, 1, 0, 3, 100_000)
    harness.fetcher.received(lost, 1, 1, 3, 100_000)  # its first entry is missing
    harness.fetcher.arrived(verified, 1, 0, 3, 900_000)
    assert harness.fetcher.expired(1_000_000) == [(lost, 1)]
    harness.fetcher.received(received, 1, 0, 3, 1_500_000)  # a repetition earns no time
    assert harness.fetcher.expired(1_899_999) == []
    assert harness.fetcher.expired(1_900_000) == [(received, 1)]


def test_request_is_moved_to_another_link_when_its_link_closes() -> None:
    harness = Harness()
    harness.claimed[A] = {1: 5}
    harness.fetcher.want(A, 0)
    harness.plan(0)
    harness.fetcher.remove_link(1, 7)
    harness.claimed[A] = {2: 5}
    assert harness.plan(7) == [(2, A, 0, 5)]


def test_next_range_is_requested_after_reply() -> None:
    harness = Harness()
    harness.claimed[A] = {1: 30}
    harness.fetcher.want(A, 0)
    assert harness.plan(0) == [(1, A, 0, 10)]
    harness.fetcher.arrived(A, 2, 0, 10, 0)  # from another link; link 1 has not replied yet
    harness.fetcher.arrived(A, 1, 0, 10, 0)
    harness.lengths[A] = 10
    harness.fetcher.want(A, 1)
    assert harness.plan(1) == [(1, A, 10, 10)]


def test_request_is_deferred_while_all_links_are_busy() -> None:
    harness = Harness()
    for author in AUTHORS:
        harness.claimed[author] = {1: 100}
        harness.fetcher.want(author, 0)
    assert sum(count for *_, count in harness.plan(0)) == 10  # one chunk at once
    assert harness.fetcher.wake_us == BUSY_US
    assert sum(count for *_, count in harness.plan(BUSY_US)) == 10  # and one more
    assert harness.plan(2 * BUSY_US) == []


@pytest.mark.long
@settings(max_examples=150)
@given(st.data())
def test_requests_respect_claims_and_limits_and_eventually_fetch_everything(
    data: st.DataObject,
) -> None:
    harness = Harness()
    fetcher = harness.fetcher
    now_us = 0
    for _ in range(data.draw(st.integers(1, 25))):
        now_us += data.draw(st.sampled_from([0, 1_000, 30_000, CONFIG.fetch_timeout_us]))
        action = data.draw(st.integers(0, 4))
        author = data.draw(st.sampled_from(AUTHORS))
        link = data.draw(st.integers(1, 3))
        if action <= 1:
            harness.claimed[author][link] = data.draw(st.integers(0, 60))
            fetcher.want(author, now_us)
        elif action == 2 and harness.requests:
            requests = harness.requests.pop(data.draw(st.integers(0, len(harness.requests) - 1)))
            answer(harness, requests, now_us)
        elif action == 3:
            fetcher.remove_link(link, now_us)
            harness.requests = [request for request in harness.requests if request[0] != link]
        for author, link in fetcher.expired(now_us):
            harness.requests = [
                request for request in harness.requests if request[:2] != (link, author)
            ]
        check_plan(harness, harness.plan(now_us))
    for _ in range(200):  # from now on every link answers
        now_us += BUSY_US
        for requests in harness.requests:
            answer(harness, requests, now_us)
        harness.requests = []
        list(fetcher.expired(now_us))
        for author in AUTHORS:
            if max(harness.claimed[author].values(), default=0) > harness.lengths[author]:
                fetcher.want(author, now_us)
        check_plan(harness, harness.plan(now_us))
    for author in AUTHORS:
        assert harness.lengths[author] >= max(harness.claimed[author].values(), default=0)


def answer(harness: Harness, requests: tuple[int, PeerId, int, int], now_us: int) -> None:
    link, author, first, count = requests
    harness.fetcher.arrived(author, link, first, first + count, 0)
    if first <= harness.lengths[author]:
        harness.lengths[author] = max(harness.lengths[author], first + count)
    harness.fetcher.want(author, now_us)


def check_plan(harness: Harness, requests: list[tuple[int, PeerId, int, int]]) -> None:
    for link, author, first, count in requests:
        assert 1 <= count <= CONFIG.chunk_entries
        assert first >= harness.lengths[author]
        assert first + count <= harness.claimed[author][link]
    for link in (1, 2, 3):
        in_flight = sum(count for at, _, _, count in harness.requests if at == link)
        assert in_flight <= CONFIG.chunk_entries * CONFIG.fetches_per_link
    for author in AUTHORS:
        ranges = sorted((first, count) for _, by, first, count in harness.requests if by == author)
        assert len(ranges) <= CONFIG.fetches_per_author
        assert all(a + n <= b for (a, n), (b, _) in pairwise(ranges))


def want_many(harness: Harness, numbers: range, links: list[int]) -> list[PeerId]:
    authors = [PeerId(number.to_bytes(32, "big")) for number in numbers]
    for author in authors:
        harness.lengths[author], harness.claimed[author] = 0, dict.fromkeys(links, 1)
        harness.fetcher.want(author, 0)
    return authors


def test_many_logs_are_each_visited_about_twice_even_behind_those_of_a_silent_link() -> None:
    visits = []

    class Counted(dict):
        def __getitem__(self, author):
            visits.append(author)
            return super().__getitem__(author)

    harness = Harness()
    harness.claimed = Counted()
    want_many(harness, range(500), [1])
    served = want_many(harness, range(500, 1_000), [2])
    for _ in range(50):  # a plan has one chunk of ten entries for each link
        now_us = harness.fetcher.wake_us
        harness.fetcher.expired(now_us, lambda *_: True)
        for link, author, _, _ in harness.plan(now_us):
            if link == 2:
                harness.fetcher.arrived(author, link, 0, 1, now_us)
                harness.lengths[author] = 1
    assert all(harness.lengths[author] for author in served)
    assert len(visits) < 2_000


def test_logs_in_the_queue_of_a_lost_link_move_to_another() -> None:
    harness = Harness()
    authors = want_many(harness, range(100), [1])
    harness.plan(0)
    harness.claimed = {author: {2: 1} for author in authors}
    harness.fetcher.remove_link(1, 0)
    assert len(harness.plan(0)) == 10 and sorted(harness.fetcher.authors) == authors
    assert harness.fetcher.has_queue(2) and not harness.fetcher.has_queue(1)
