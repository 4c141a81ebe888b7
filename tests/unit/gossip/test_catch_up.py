"""What a peer waits for before it reports that it has caught up."""

import pytest
from reference.authors import TestAuthor, at, buy
from support.lies import ORDER, Club
from support.protocol_driver import Peer, key, ping

from gossipbook.finality.messages import Chunk
from gossipbook.gossip import catch_up as progress
from gossipbook.gossip.anti_entropy import AllHeads, Compare
from gossipbook.gossip.fetching import News
from gossipbook.gossip.framework.interface import LinkDown
from gossipbook.gossip.overlay.pings import Ping
from gossipbook.gossip.overlay.status_flags import fetch_flags, ping_token
from gossipbook.log.clock import hlc_at
from gossipbook.log.entry import encode_run
from gossipbook.log.frontier import Head


@pytest.mark.parametrize(("ahead_ms", "is_caught_up"), [(0, False), (5_000, True)])
def test_slow_peer_falls_behind_only_for_entries_that_are_due_at_others(ahead_ms, is_caught_up):
    club = Club(3, witnesses=0)
    slow = club.peers[2]
    club.set_clock_offset(slow.index, -100)
    club.run_for(3)
    entry = TestAuthor(1, club.genesis).write(hlc=hlc_at(club.peers[0].running.local_ms + ahead_ms))
    club.send(0, News((encode_run([entry]),)))
    club.run_for(2)
    assert slow.replica.delivery.held_count == 1
    assert slow.caught_up == is_caught_up


def test_link_that_timed_out_during_state_sync_gets_another_five_seconds():
    club = Club(3, witnesses=1, checkpoint_every=4)
    witness, silent, newcomer = club.peers
    club.crash(newcomer.index)
    club.run_for(2)
    for _ in range(4):
        witness.place([ORDER] * 4)
    club.withhold(silent.index, News, AllHeads, Compare)
    club.withhold(witness.index, Chunk)
    club._start(newcomer, [witness.index, silent.index])
    club.run_for(6)
    club.lie(witness.index, Chunk, lambda chunk, _: chunk)
    assert club.seconds_until(lambda: newcomer.finality.seal > 0, at_most=6)
    assert club.seconds_until(lambda: newcomer.caught_up, at_most=6) == pytest.approx(5, abs=0.5)


@pytest.mark.parametrize("is_withheld_for_good", [False, True])
def test_peer_waits_up_to_five_seconds_for_a_links_seal_number(is_withheld_for_good):
    club = Club(2, witnesses=1)
    witness, guest = club.peers
    club.crash(guest.index)
    club.withhold(witness.index, Compare)
    club.restart(guest.index)
    club.run_for(2)
    assert not guest.caught_up
    if not is_withheld_for_good:
        club.lie(witness.index, Compare, lambda compare, _: compare)
    waited_s = club.seconds_until(lambda: guest.caught_up, at_most=4)
    assert guest.caught_up and (waited_s > 2.9) == is_withheld_for_good


def test_seal_number_of_one_link_does_not_end_the_wait_for_that_of_another():
    club = Club(3, witnesses=1)
    witness, _, guest = club.peers
    club.crash(guest.index)
    club.withhold(witness.index, Compare)
    club.restart(guest.index)
    club.run_for(2)
    assert len(guest.links()) == 2 and not guest.caught_up
    assert club.seconds_until(lambda: guest.caught_up, at_most=4) > 2.9


def test_only_the_latest_defaults_of_the_latest_peers_are_remembered(monkeypatch):
    monkeypatch.setattr(progress, "MAX_DEFAULTERS", 2)
    peer = Peer(b"contact", alone=False)
    for link, number in enumerate([2, 2, 3, 2, 4]):
        peer.link(link, number, b"other", dialled=False)
        peer.handle(LinkDown(link))
    defaults_us = peer.protocol._catch_up._defaults_us
    assert defaults_us == {key(2).peer_id: [peer.now_us] * 2, key(4).peer_id: [peer.now_us]}


@pytest.mark.parametrize(
    ("dialled", "is_awaited"),
    [([True, False, None, True, False], True), ([False, False, False], False)],
    ids=["simultaneous dials", "the same end dials again"],
)
def test_only_the_loser_of_a_simultaneous_dial_may_be_replaced_without_a_default(
    dialled, is_awaited
):
    peer = Peer(b"contact")
    for link, is_ours in enumerate(dialled):
        if is_ours is None:
            peer.handle(LinkDown(link - 1))
        else:
            peer.link(link, 2, b"other", dialled=is_ours)
    peer.link(9, 3, b"third", dialled=False)
    peer.receive(9, ping())
    peer.receive(9, AllHeads(()))
    peer.fire_timers(1_500_000)
    assert len(peer.protocol.links) == 2
    assert peer.protocol.caught_up != is_awaited


def fetching(distance=1):
    return Ping(ping_token(fetch_flags(distance), 1), 0)


def with_fetching_contact(distance=1):
    """Return a peer whose link 1 has sent its empty frontier, and is fetching."""
    peer = Peer(b"contact")
    peer.link(1, 2, b"contact", dialled=True)
    peer.receive(1, fetching(distance))
    peer.receive(1, AllHeads(()))
    peer.fire_timers(500_000)
    assert not peer.protocol.caught_up
    return peer


def announced_distances(peer):
    links = list(peer.protocol.links)
    distances = peer.protocol._catch_up._fetch_distances_for(links)
    return {link.id: distance for link, distance in zip(links, distances, strict=True)}


def test_hold_ends_with_the_frontier_that_follows_it_and_is_not_repeated():
    peer = with_fetching_contact()
    peer.receive(1, ping())
    peer.fire_timers(100_000)
    peer.receive(1, fetching())
    peer.fire_timers(100_000)
    assert not peer.protocol.caught_up
    peer.receive(1, AllHeads(()))
    peer.fire_timers(10_000)
    assert peer.protocol.caught_up


@pytest.mark.parametrize(("distance", "passed_on"), [(1, 2), (2, 3), (3, 0)])
def test_distance_grows_with_each_link_and_never_returns_to_its_sender(distance, passed_on):
    peer = with_fetching_contact(distance)
    peer.link(2, 3, b"other", dialled=False)
    assert announced_distances(peer) == {1: 0, 2: passed_on}


def test_fetching_is_announced_only_to_links_that_lack_the_awaited_entries():
    peer, head = Peer(b"contact"), Head(key(9).peer_id, 3, bytes([1] * 32), None)
    for link, heads in enumerate([(head,), (head,), ()], 1):
        peer.link(link, link + 1, b"other", dialled=False)
        peer.receive(link, AllHeads(heads))
    assert announced_distances(peer) == {1: 0, 2: 0, 3: 1}


def test_link_that_closes_after_its_hold_defaults():
    peer = with_fetching_contact()
    peer.link(2, 3, b"other", dialled=False)
    peer.receive(1, ping())
    peer.fire_timers(100_000)
    peer.receive(1, AllHeads(()))
    peer.fire_timers(100_000)
    peer.handle(LinkDown(1))
    assert list(peer.protocol._catch_up._defaults_us) == [key(2).peer_id]


def claim_to_be_fetching(club, index):
    club.lie(index, Ping, lambda ping, _: ping._replace(token=ping.token | fetching().token & ~1))


@pytest.mark.parametrize("peer_count", [2, 3])
def test_link_that_always_claims_to_be_fetching_holds_a_peer_once_for_five_seconds(peer_count):
    club = Club(peer_count, witnesses=0)
    liar, victim, *_ = club.peers
    club.run_for(2)
    club.crash(victim.index)
    claim_to_be_fetching(club, liar.index)
    club.restart(victim.index)
    assert club.seconds_until(lambda: victim.caught_up, at_most=7) == pytest.approx(5, abs=0.6)
    assert club.seconds_until(lambda: not victim.caught_up, at_most=7) is None


def test_one_fetching_link_among_others_does_not_make_a_peer_fall_behind():
    club = Club(3, witnesses=0)
    club.run_for(2)
    claim_to_be_fetching(club, 0)
    club.send(0, fetching())
    assert club.seconds_until(lambda: not club.peers[1].caught_up, at_most=3) is None


class AwaitingReplay(Peer):
    """A peer that has its link's backlog, but not yet the replay for it."""

    def __init__(self):
        super().__init__()
        self.visitor = TestAuthor(8)
        regular = TestAuthor(9)
        self.add(*[regular.write(*[buy(5)] * 250, hlc=at(500)) for _ in range(5)])
        self.protocol.replica.market("AAA").extend_pause(self.now_us + 60_000_000)
        self.backdate()
        self.meet(1)
        self.fall_behind()
        self.fire_timers(500_000)
        assert not self.protocol.caught_up

    def add(self, *entries):
        self.protocol.replica.add(entries, local_ms=self.protocol.local_ms)
        self.protocol.apply_now(self.now())

    def fall_behind(self):
        self.protocol._catch_up._fall_behind("a test")
        self.receive(1, ping())

    def backdate(self):
        self.add(self.visitor.write(hlc=at(0)))

    def meet(self, link, *heads):
        self.link(link, link + 1, b"%d" % link, dialled=False)
        self.receive(link, ping())
        self.receive(link, AllHeads(heads))

    def replay(self):
        """Run the awaited replay, and begin a long pause."""
        self.protocol.apply_now(self.now(), at_once=True)
        self.protocol.replica.market("AAA").extend_pause(self.now_us + 60_000_000)


@pytest.mark.parametrize("backlog_of", [None, "new link", "old link", "next catch-up"])
def test_later_replay_delays_catching_up_only_if_a_backlog_needs_it(backlog_of):
    peer = AwaitingReplay()
    head = Head(peer.visitor.author, 2, b"?" * 32)
    if backlog_of == "new link":
        peer.meet(2, head)
    elif backlog_of == "old link":
        peer.receive(1, News((), (head,)))
        peer.fire_timers(1_000_000)
    peer.replay()
    if backlog_of == "next catch-up":
        peer.fire_timers(300_000)
        peer.fall_behind()
    peer.backdate()
    peer.fire_timers(500_000)
    assert peer.protocol.replica.has_pending_work
    assert peer.protocol.caught_up == (backlog_of is None)
