"""A peer that has slept or was paused is caught up only after fresh answers."""

import pytest
import trio
from support.lies import ORDER, Club, trade_at
from support.virtual_time import virtual_hours, virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.finality.messages import Seals
from gossipbook.gossip.anti_entropy import AllHeads, Compare
from gossipbook.gossip.fetching import News
from gossipbook.gossip.overlay.pings import Pong

GENESIS = gb.Genesis("standstill", [gb.Market("TEA")])
LINK = gb.Link(latency=(0.02, 0.02))
HOST, SLEEPER, OTHER = 0, 1, 2

either_clock = pytest.mark.parametrize("stops_clock", [True, False], ids=["sleep", "pause"])


def club_of(peers, **options):
    club = Club(peers, witnesses=1, link=LINK, **options)
    club.run_for(2)
    assert all(peer.caught_up for peer in club.peers)
    return club


def pause(club, seconds, *indices):
    for index in indices:
        club.sleep(index, stops_clock=False)
    club.run_for(seconds)
    for index in indices:
        club.wake(index)


def run_until_caught_up(club, peer):
    """Stop at the very step in which the peer catches up."""
    deadline_s = club.now + 10
    while not peer.caught_up:
        assert club.now < deadline_s
        club._driver.step()


@either_clock
def test_frames_that_waited_in_the_socket_are_no_answer(stops_clock):
    club = club_of(2)
    sleeper = club.peers[SLEEPER]
    club.sleep(SLEEPER, stops_clock=stops_clock)
    club.send(HOST, AllHeads(()))
    club.run_for(2.5 if stops_clock else 3.3)
    club.partition({SLEEPER})
    club.submit(HOST, ORDER)
    club.run_for(0.1)
    club.heal()
    club.withhold(HOST, News, AllHeads, Compare, Seals)  # so the pong is the only fresh frame
    club.wake(SLEEPER)
    assert not sleeper.caught_up
    assert club.seconds_until(lambda: sleeper.caught_up, at_most=1) is None


@either_clock
def test_peer_catches_up_in_one_round_trip_with_the_seals_that_it_missed(stops_clock):
    club = club_of(2)
    host, sleeper = club.peers
    host.place(ORDER)
    club.withhold(HOST, Seals, Compare)
    host.place(trade_at(7))
    club.run_for(0.1)
    club.sleep(SLEEPER, stops_clock=stops_clock)
    club.run_for(3.3)
    club.lie(HOST, Seals, lambda seals, _: seals)
    assert sleeper.finality.seal < host.finality.seal
    club.wake(SLEEPER)
    woken_s = club.now
    run_until_caught_up(club, sleeper)
    assert sleeper.finality.seal == host.finality.seal
    assert club.now - woken_s == pytest.approx(0.04, abs=0.01)


def test_lost_ping_is_repeated_and_signing_does_not_wait():
    club = club_of(2)
    sleeper = club.peers[SLEEPER]
    pause(club, 60, HOST, SLEEPER)
    club.withhold(HOST, Pong)
    pending = club.submit_nowait(SLEEPER, ORDER)
    club.run_for(0.1)
    assert pending.receipts and not sleeper.caught_up
    club.lie(HOST, Pong, lambda pong, _: pong)
    assert club.seconds_until(lambda: sleeper.caught_up, at_most=0.4) is not None


def test_short_pause_changes_nothing():
    club = club_of(2)
    sleeper = club.peers[SLEEPER]
    pause(club, 2, SLEEPER)
    club.run_for(1)
    assert not any(isinstance(event, gb.FellBehind) for event in sleeper.events)


def test_lone_founder_stays_caught_up():
    club = Club(1, witnesses=1)
    pause(club, 60, HOST)
    assert club.peers[HOST].caught_up
    club.peers[HOST].place(ORDER)
    assert club.peers[HOST].caught_up


@pytest.mark.parametrize("withheld", [Pong, News])
def test_liar_gains_no_time_from_repeated_pauses(withheld):
    club = club_of(3)
    sleeper = club.peers[SLEEPER]
    club.withhold(OTHER, News, withheld)
    club.submit(OTHER, ORDER)  # which it announces, and never delivers
    for _ in range(3):  # 6 s of running time, of which the liar is owed 5
        pause(club, 3.5, HOST, SLEEPER, OTHER)
        club.run_for(2)
    assert sleeper.caught_up


def test_links_that_timed_the_peer_out_have_not_defaulted():
    club = club_of(2)
    sleeper = club.peers[SLEEPER]
    pause(club, 20, SLEEPER)
    run_until_caught_up(club, sleeper)
    assert not sleeper.running._catch_up._defaults_us


def test_pong_that_waited_through_a_pause_is_no_sample():
    club = club_of(2)
    (link,) = club.peers[SLEEPER].running.links
    club.peers[SLEEPER].running._peering.pings.send(link)
    club.settle(SLEEPER)
    sent_us, samples = link.trips.sent_us, [*link.trips._samples]
    pause(club, 3.3, SLEEPER)
    club.run_for(0)
    assert link.trips.answered_sent_us == sent_us, "it still shows what the host has read"
    assert link.trips._samples == samples


@either_clock
def test_catching_up_outlasts_standstills_and_holds_as_of_its_ping(stops_clock):
    club = club_of(2)
    host, sleeper = club.peers
    freshness = sleeper.running.freshness

    def stand_still():
        club.sleep(SLEEPER, stops_clock=stops_clock)
        club.run_for(3.3)
        club.wake(SLEEPER)
        club.run_for(0.005)  # far less than a round trip

    stand_still()
    called_us = sleeper.now(club.now_us).monotonic_us - 5_000
    assert not freshness.has_entries(called_us)
    stand_still()
    assert freshness.has_entries(called_us)
    assert not freshness.has_entries(sleeper.running.now_us) and not sleeper.caught_up
    assert host.peers() == [sleeper.peer_id]


def test_sole_witness_has_the_seals_after_a_pause_but_not_the_entries():
    club = club_of(2)
    host = club.peers[HOST]
    pause(club, 3.3, HOST)
    host.book("TEA")
    freshness, now_us = host.running.freshness, host.running.now_us
    assert freshness.has_seals(now_us) and not freshness.has_entries(now_us)


# ---------------------------------------------------------------- real peers


@either_clock
@pytest.mark.parametrize("call", ["caught_up", "wait_until_caught_up", "bill"])
@virtual_time
async def test_program_that_runs_first_sees_no_stale_state(stops_clock, call):
    async with testing.open_cluster(GENESIS, 2, witnesses=1) as cluster:
        host, guest = cluster.peers
        sell, buy = trade_at(7)
        await guest.place(buy)
        cluster.sleep(1, stops_clock=stops_clock)
        await trio.sleep(20)
        await host.place(sell)
        cluster.wake(1)
        if call == "caught_up":
            assert not guest.caught_up
        elif call == "bill":
            assert (await guest.bill("TEA")).quantity == 1
        else:
            await guest.wait_until_caught_up()
            assert guest.position("TEA").quantity == 1


@virtual_time
async def test_wait_that_is_checked_first_notices_the_pause():
    async with testing.open_cluster(GENESIS, 2, witnesses=1) as cluster:
        driver = cluster.peers[1]._driver
        cluster.sleep(1, stops_clock=False)
        await trio.sleep(4)
        cluster.wake(1)
        with trio.testing.assert_checkpoints():
            await driver.waits.until(lambda: driver.protocol.caught_up)


@virtual_hours
async def test_jump_of_a_mock_clock_is_no_pause():
    async with testing.open_cluster(GENESIS, 2, witnesses=1) as cluster:
        trio.lowlevel.current_clock().jump(3_600)
        assert all(peer.caught_up for peer in cluster.peers)


@virtual_time
async def test_reads_do_not_hide_a_pause():
    clock = trio.lowlevel.current_clock()
    async with testing.open_cluster(GENESIS, 2, witnesses=1) as cluster:
        guest = cluster.peers[1]
        guest.running.expect_pauses(True)
        for _ in range(4):
            guest.book("TEA")
            clock.jump(1)  # a step of a computation
        assert not guest.caught_up


@pytest.mark.parametrize("index", [0, 1], ids=["host", "guest"])
@pytest.mark.parametrize("runs_s", [0.005, 0.1], ids=["at once", "after a round trip"])
@virtual_time
async def test_program_that_keeps_pausing_gets_its_answers(index, runs_s):
    async with testing.open_cluster(GENESIS, 2, witnesses=1, link=LINK) as cluster:
        peer, other = cluster.peers[index], cluster.peers[1 - index]
        await peer.place(trade_at(7)[1])
        machine, answers = cluster._host(index), []

        async def ask():
            await peer.wait_until_caught_up()
            await peer.wait_until_closed("TEA")
            answers.append(await peer.bill("TEA"))

        await other.place(trade_at(7)[0])
        await cluster.peers[0].approve(gb.ListMarket(gb.Market("TEA", closes=gb.HALTED)), wait=True)
        async with trio.open_nursery() as nursery:
            for count in range(12):
                machine.sleep(stops_clock=False)  # its sockets go on receiving
                await trio.sleep(3.3)
                machine.wake()
                if count == 0:
                    nursery.start_soon(ask)
                await trio.sleep(runs_s)
                if answers:
                    break
            nursery.cancel_scope.cancel()
        assert [bill.quantity for bill in answers] == [1]
