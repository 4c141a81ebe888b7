"""Fork search: bisection for the first sequence number at which two logs differ."""

from weakref import WeakSet

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.protocol_driver import Peer, key

from gossipbook.gossip.fetching import News
from gossipbook.gossip.forks import Bisection, evenly_spread
from gossipbook.gossip.framework.interface import LinkDown
from gossipbook.identity import PeerId
from gossipbook.log.entry import EntryId
from gossipbook.log.frontier import Head

A = PeerId(bytes(32))


def entry_id(branch: str, seq: int) -> EntryId:
    return EntryId(f"{branch}{seq}".encode().ljust(32))


@pytest.mark.long
@settings(max_examples=300)
@given(st.integers(1, 10**7), st.data())
def test_bisection_finds_first_conflicting_entry_in_logarithmic_number_of_steps(
    length: int, data: st.DataObject
) -> None:
    least = data.draw(st.integers(0, length - 1))
    search = Bisection(A, 1, high=length - 1, deadline_us=0)
    steps = 0
    while seqs := search.next_seqs():
        assert len(seqs) <= 16 and all(search.low <= seq < search.high for seq in seqs)
        steps += 1
        theirs = tuple((seq, entry_id("b" if seq >= least else "a", seq)) for seq in seqs)
        assert search.narrow(theirs, lambda seq: entry_id("a", seq))
    assert search.high == least
    assert steps <= steps_allowed(length)


def steps_allowed(length: int) -> int:
    """Return ceil(log16(length)), computed in integers."""
    steps = 0
    while 16**steps < length:
        steps += 1
    return steps


def test_reply_that_omits_requested_ids_aborts_fork_search() -> None:
    search = Bisection(A, 1, high=100, deadline_us=0)
    seqs = search.next_seqs()
    answers = tuple((seq, entry_id("a", seq)) for seq in seqs)
    assert not search.narrow(answers[1:], lambda seq: entry_id("a", seq))
    assert not search.narrow((), lambda seq: entry_id("a", seq))


def test_fork_at_first_entry_is_located_without_requesting_ids() -> None:
    assert Bisection(A, 1, high=0, deadline_us=0).next_seqs() == ()


@given(st.integers(0, 10**6), st.integers(0, 10**6), st.integers(1, 20))
def test_evenly_spread_has_equal_gaps_and_ends_at_last_integer(
    low: int, size: int, count: int
) -> None:
    chosen = evenly_spread(low, low + size, count)
    assert len(chosen) == min(size, count)
    if chosen:
        assert chosen[-1] == low + size - 1 and chosen[0] >= low
        gaps = [b - a for a, b in zip((low - 1, *chosen), chosen, strict=False)]
        assert min(gaps) >= 1 and max(gaps) - min(gaps) <= 1


def test_evenly_spread_matches_worked_examples() -> None:
    assert evenly_spread(5, 5, 4) == ()
    assert evenly_spread(5, 8, 4) == (5, 6, 7)
    assert evenly_spread(0, 16, 4) == (3, 7, 11, 15)


def test_lost_link_frees_only_its_own_searches(monkeypatch: pytest.MonkeyPatch) -> None:
    alive = WeakSet()

    class TrackedBisection(Bisection):
        def __init__(self, *args, **kwargs) -> None:
            super().__init__(*args, **kwargs)
            alive.add(self)

    monkeypatch.setattr("gossipbook.gossip.forks.Bisection", TrackedBisection)
    peer = Peer()
    peer.submit(5)
    peer.submit(6)
    for link in 2, 3:
        peer.link(link, link, b"peer%d" % link, dialled=True)
        peer.receive(link, News((), (Head(key(1).peer_id, 2, entry_id("b", 1)),)))
    assert {search.link for search in alive} == {2, 3}
    peer.handle(LinkDown(2))
    assert {search.link for search in alive} == {3}
