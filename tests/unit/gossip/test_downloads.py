"""A deep replay waits for a download that makes progress, and for nothing else."""

import pytest
import trio
from reference.authors import TestAuthor, at, buy
from support.protocol_driver import Peer, outputs_of, ping
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.gossip.anti_entropy import AllHeads
from gossipbook.gossip.fetching import News
from gossipbook.gossip.framework.interface import DropLink, LinkDown, Verified, Verify
from gossipbook.log.entry import encode_run
from gossipbook.log.frontier import Head

SOURCE, OTHER = 1, 2


class Healing(Peer):
    """A watched peer with 1,500 orders, and two links. Each ``old`` entry sorts before them all."""

    def __init__(self):
        super().__init__()
        self.now_us = 100_000_000
        self.protocol.replica.watched = True
        self.old, self.neighbour = TestAuthor(8), TestAuthor(9)
        history = [self.neighbour.write(*[buy(5)] * 250, hlc=at(90_000 + n)) for n in range(6)]
        self.protocol.replica.add(history, local_ms=self.now().wall_us // 1_000)
        self.protocol.apply_now(self.now())
        for link in SOURCE, OTHER:
            self.link(link, link + 1, b"%d" % link, dialled=True)
            self.receive(link, ping())

    def claim(self, link, length):
        self.receive(link, News((), (Head(self.old.author, length, b"?" * 32, None),)))

    def send(self, author, count, *, time_ms=0):
        """Deliver new entries, each of which earns the link about 12 ms. Then let 10 ms pass."""
        entries = [author.write(hlc=at(time_ms, len(author.entries))) for _ in range(count)]
        for verify in outputs_of(self.receive(SOURCE, News((encode_run(entries),))), Verify):
            self.handle(Verified(verify.token, list(verify.entries)))
        self.fire_timers(10_000)

    @property
    def matched(self):
        return self.protocol.replica.market("AAA").engine.position - 1_500


@pytest.fixture
def peer():
    """A peer that has received 40 of the 80 entries which its link claims."""
    peer = Healing()
    peer.claim(SOURCE, 80)
    peer.send(peer.old, 40)
    peer.fire_timers(100_000)
    assert peer.matched == 0 and peer.protocol.replica.has_pending_work
    return peer


def test_replay_begins_with_the_last_chunk_whatever_another_link_claims(peer):
    peer.claim(OTHER, 10**6)
    peer.send(peer.old, 40)
    assert peer.matched == 80 and peer.protocol.replica.undone_count == 1_500


def test_entries_that_are_merely_late_do_not_make_a_peer_fall_behind():
    peer = Healing()
    for _ in range(5):
        peer.send(peer.old, 20)
        assert peer.protocol.caught_up
    assert peer.protocol.replica.has_pending_work


@pytest.mark.long
def test_peer_falls_behind_in_a_download_but_not_for_longer_than_its_link_has_earned(monkeypatch):
    monkeypatch.setattr("gossipbook.replica.deferrals.WAIT_PER_STEP_US", 10**6)
    monkeypatch.setattr("gossipbook.gossip.downloads.timeout_us", lambda _, at_us: at_us + 600_000)
    peer, caught_up = Healing(), []
    peer.claim(SOURCE, 10**6)
    for _ in range(20):
        peer.send(peer.old, 1)
        peer.receive(OTHER, ping())
        peer.receive(OTHER, AllHeads(()))
        peer.fire_timers(490_000)
        caught_up.append(peer.protocol.caught_up)
    assert not caught_up[6] and any(caught_up[6:])


def test_claim_alone_defers_nothing():
    peer = Healing()
    peer.claim(OTHER, 10**6)
    peer.send(peer.old, 40)
    assert peer.matched == 40


def test_replay_begins_when_the_download_stalls(peer):
    peer.fire_timers(800_000)
    assert peer.matched == 40


def test_replay_begins_when_the_source_is_lost(peer):
    peer.handle(LinkDown(SOURCE, "closed"))
    assert peer.matched == 40


def test_long_replay_waits_for_a_redial_with_the_chunks_of_a_lost_source(peer, monkeypatch):
    monkeypatch.setattr("gossipbook.replica.deferrals.LONG_REPLAY_STEPS", 1_500)
    monkeypatch.setattr("gossipbook.gossip.downloads.REDIAL_US", 800_000)
    chunk = encode_run([peer.old.write(hlc=at(1))])
    (verify,) = outputs_of(peer.receive(SOURCE, News((chunk,))), Verify)
    peer.handle(LinkDown(SOURCE, "closed"))
    peer.handle(Verified(verify.token, list(verify.entries)))
    peer.fire_timers(700_000)
    assert peer.matched == 0
    peer.fire_timers(200_000)
    assert peer.matched == 41


@pytest.mark.parametrize(
    ("claim", "is_awaited"),
    [("none", False), ("recent", False), ("old", True), ("discarded", True)],
)
def test_long_replay_awaits_only_a_lost_source_with_old_entries(claim, is_awaited, monkeypatch):
    monkeypatch.setattr("gossipbook.replica.deferrals.LONG_REPLAY_STEPS", 1_500)
    peer = Healing()
    peer.send(peer.old, 1)
    if claim == "recent":
        peer.send(peer.old, 1, time_ms=peer.now_us // 1_000)
    if claim != "none":
        peer.claim(SOURCE, 3)
    if claim == "discarded":
        source = peer.protocol._peering.links[SOURCE]
        peer.protocol._fetching._discard_claim(source, peer.old.author)
    peer.handle(LinkDown(SOURCE, "closed"))
    peer.protocol.replica.add([TestAuthor(7).write(hlc=at(0))], local_ms=peer.protocol.local_ms)
    peer.fire_timers(100_000)
    peer.protocol.apply_now(peer.now())
    assert peer.protocol.replica.has_pending_work == is_awaited


def test_steady_traffic_earns_no_time(peer):
    for _ in range(80):
        peer.send(peer.neighbour, 2, time_ms=peer.now_us // 1_000)
    assert peer.matched == 160 + 40


def test_download_ends_with_the_entries_from_before_it_began(peer):
    peer.send(peer.old, 1, time_ms=peer.now_us // 1_000)
    assert peer.matched == 41


def test_endless_download_defers_a_replay_for_a_millisecond_per_step_and_entry(peer):
    """The 1,500 steps, 40 entries and 12 more in each round of 0.1 s add up to 1.74 s."""
    for _ in range(17):
        assert peer.matched == 0
        peer.claim(SOURCE, 10**6)
        peer.send(peer.old, 12)
        peer.fire_timers(90_000)
    assert peer.matched > 0


def test_own_and_recent_orders_do_not_wait(peer):
    peer.submit(7)
    peer.send(peer.neighbour, 1, time_ms=99_000)
    assert peer.matched == 2 and peer.protocol.replica.undone_count == 1


def test_chunks_that_a_link_passes_on_share_a_replay_from_the_second_on():
    peer = Healing()
    for _ in range(5):
        peer.send(peer.old, 20)
        peer.fire_timers(100_000)
    peer.fire_timers(1_000_000)
    assert peer.matched == 100 and peer.protocol.replica.undone_count == 2 * 1_500


class BehindNeighbour(Healing):
    """A peer whose link passes on chunks, and never claims more than it has sent."""

    def pass_on(self, earned_s, gaps_s):
        """Before each gap, deliver a chunk that earns the link about this much time."""
        for gap_s in gaps_s:
            self.send(self.old, round(earned_s / 0.012))
            self.wait(gap_s)

    def wait(self, duration_s):
        for _ in range(round(duration_s * 10)):
            for link in SOURCE, OTHER:
                self.receive(link, ping())
            self.fire_timers(100_000)

    @property
    def is_waiting(self):
        return self.matched < len(self.old.entries)


@pytest.fixture
def behind(monkeypatch):
    """A peer behind a neighbour, which waits as long as it would with a large history."""
    monkeypatch.setattr("gossipbook.replica.deferrals.WAIT_PER_STEP_US", 10**6)
    return BehindNeighbour()


@pytest.mark.long
def test_chunks_from_a_slow_line_share_a_replay_while_the_peer_stays_caught_up(behind):
    behind.pass_on(2, [1.2, 1.2, 0.1, 1.8, 1.2])
    assert behind.is_waiting and behind.protocol.caught_up
    behind.wait(3)
    assert not behind.is_waiting and behind.protocol.replica.undone_count == 2 * 1_500


@pytest.mark.long
@pytest.mark.parametrize(
    ("earned_s", "gaps_s", "silence_s"),
    [
        pytest.param(2, [0.1, 0.1], 1, id="a second on a fast line"),
        pytest.param(2, [3, 6, 0.1], 1, id="a second once a slow line is forgotten"),
        pytest.param(2, [0.8, 0.8], 1.6, id="twice the gap"),
        pytest.param(0.5, [4], 0.5, id="what a liar has earned"),
        pytest.param(2, [4, 0, 0, 0], 5, id="the most that a liar can save up"),
    ],
)
def test_silence_after_the_last_chunk_lasts(behind, earned_s, gaps_s, silence_s):
    behind.pass_on(earned_s, [*gaps_s, silence_s - 0.2])
    assert behind.is_waiting
    behind.wait(0.4)
    assert not behind.is_waiting


@pytest.mark.long
def test_silence_ends_with_its_link(behind):
    behind.pass_on(2, [2, 0.1])
    assert behind.is_waiting
    behind.handle(LinkDown(SOURCE, "closed"))
    assert not behind.is_waiting


@pytest.mark.long
def test_endless_slow_chunks_defer_a_replay_for_a_minute(behind):
    behind.pass_on(2, [1.5] * 40)  # the first is applied at once
    assert behind.protocol.replica.undone_count == 1_500
    behind.pass_on(2, [1.5])
    assert not behind.is_waiting


def test_silent_links_get_a_limited_time_for_their_own_replay(peer, monkeypatch):
    monkeypatch.setattr("gossipbook.gossip.downloads.REPLAY_STEP_US", 10**6)
    peer.send(peer.old, 40)
    peer.receive(OTHER, ping())
    assert not outputs_of(peer.fire_timers(25_000_000), DropLink)
    assert OTHER in [drop.link for drop in outputs_of(peer.fire_timers(15_000_000), DropLink)]


@virtual_time
@pytest.mark.long
@pytest.mark.parametrize("ending", ["wait_until_caught_up", "wait_until_equal", "closing"])
async def test_books_are_applied_after(ending):
    network = gb.MemoryNetwork(link=gb.Link((0.02, 0.02), bandwidth=50_000))
    genesis = gb.Genesis("heal", [gb.Market("TEA")])
    async with gb.open_peers(genesis, 2, network=network) as (ann, bob):
        network.partition([ann], [bob])
        for author in [ann, bob] * 60:
            await author.submit([gb.LimitOrder("TEA", "buy", price=5, quantity=1)] * 40)
            await trio.sleep(0.015)
        assert len(ann.commands("TEA")) == 2_400
        network.heal()
        while ann.replica.entry_count == 60:
            await trio.sleep(0.001)
        assert len(ann.commands("TEA")) == 2_400
        if ending == "wait_until_caught_up":
            await ann.wait_until_caught_up()
            assert ann.caught_up
        elif ending == "wait_until_equal":
            await gb.wait_until_equal([ann, bob])
        assert ending == "closing" or len(ann.commands("TEA")) == 4_800
    assert len(ann.commands("TEA")) == 40 * ann.entry_count
