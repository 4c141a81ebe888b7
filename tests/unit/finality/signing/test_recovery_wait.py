"""A recovering sole witness waits one full time, and claims nothing meanwhile."""

import logging
from functools import partial

import pytest
import trio
from support.classroom import classroom, recover
from support.lies import ORDER, Club, trade_at
from support.recoveries import (
    EARLY,
    HOST,
    LATE,
    STRANGER,
    club_that_misses_a_known_member,
    club_that_misses_an_unknown_member,
    recovering_club,
    recovering_pair,
    votes,
)
from support.scenario import limit
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.finality.signing.recovery_wait import AWAITS_MEMBERS

pytestmark = pytest.mark.long


@pytest.mark.parametrize("rejoin", [True, False], ids=["told to rejoin", "sent her own seals"])
def test_entries_votes_and_catching_up_wait_one_time_although_all_members_are_linked(rejoin):
    club = recovering_club(rejoin=rejoin)
    host = club.peers[HOST]
    club.run_for(19.5)
    assert not (club.can_sign(HOST) or votes(club) or host.caught_up)
    assert host.submit_obstacle == AWAITS_MEMBERS
    club.run_for(1)
    assert club.can_sign(HOST) and votes(club) and host.caught_up
    assert host.events.count(gb.FellBehind(AWAITS_MEMBERS)) == 1


@virtual_time
async def test_exposure_is_unknown_until_the_recovery_has_ended():
    genesis = gb.Genesis("club", [gb.Market(ORDER.market)])
    async with testing.open_cluster(genesis, 2, witnesses=1) as cluster:
        await cluster.peers[HOST].place(gb.LimitOrder(ORDER.market, "buy", price=1, quantity=3))
        await trio.sleep(1)
        await cluster.crash(HOST)
        await cluster.restart(HOST, "lost")
        await trio.sleep(10)
        with pytest.raises(gb.PositionUnknown, match="wait_until_caught_up"):
            cluster.peers[HOST].exposure(ORDER.market)
        await cluster.peers[HOST].wait_until_caught_up()
        assert cluster.peers[HOST].exposure(ORDER.market) == {"buy": 3, "sell": 0}


@virtual_time
@pytest.mark.parametrize("store", ["lost", "stale"])
async def test_she_catches_up_although_her_only_guest_leaves_during_the_time(store):
    async with recovering_pair(store) as cluster:
        with trio.fail_after(25):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(cluster.peers[HOST].wait_until_caught_up)
                await trio.sleep(10)
                await cluster.leave(EARLY)
            await cluster.peers[HOST].wait_until_caught_up()
            await cluster.wait_until_converged()
        assert trio.current_time() > 22


def test_she_is_caught_up_alone_until_a_later_link_closes():
    club = recovering_club()
    host = club.peers[HOST]
    club.run_for(5)
    club.leave(EARLY)
    host.events.clear()
    club.run_for(14)
    assert not host.caught_up
    club.run_for(30)
    assert host.caught_up and host.events.count(gb.CaughtUp()) == 1
    visit(club, 5)
    assert not host.caught_up


def test_order_outlasts_a_pause_across_the_end_of_the_time():
    club = recovering_club()
    pending = club.submit_nowait(HOST, ORDER)
    for _ in range(8):
        club.run_for(1)
        club.sleep(HOST, stops_clock=False)
        club.run_for(8)
        club.wake(HOST)
        club.submit_nowait(HOST, ORDER)  # an input that precedes her timers
    club.run_for(5)
    assert pending.error is None and len(club.peers[HOST].orders("TEA")) == 9


@virtual_time
async def test_deadline_of_the_test_kit_leaves_out_the_time():
    async with recovering_pair("lost") as cluster:
        await cluster.wait_until_converged(deadline=5)
        assert trio.current_time() > 22


def test_deadline_of_the_simulator_leaves_out_the_time():
    club = recovering_club()
    club.propose(gb.ListMarket(gb.Market("NEW")))
    club.run_until_converged(deadline=5)
    assert len(club.peers[EARLY].genesis.markets) == 2


@pytest.mark.parametrize("one_way", [False, True])
def test_own_outage_loses_no_trade_of_a_known_member_without_rejoin(one_way):
    club = club_that_misses_a_known_member()
    club.crash(HOST)
    club.restart(HOST, store="lost", rejoin=False)
    club.restart(EARLY)
    club.run_for(8)
    club.partition({HOST}, one_way=one_way)
    club.run_for(30)
    assert not votes(club)
    club.restart(LATE)
    club.heal()
    club.peers[EARLY].place(trade_at(3))
    assert [trade.price for trade in club.peers[HOST].ledger("TEA")] == [1, 2, 3]


@virtual_time
async def test_host_with_an_old_plain_store_trades_although_her_guests_have_left():
    members = [gb.Keypair.generate().peer_id for _ in range(3)]
    genesis = gb.Genesis("club", [gb.Market(ORDER.market)], members, witnesses=members)
    async with testing.open_cluster(genesis, 3, witnesses=1) as cluster:
        await cluster.peers[HOST].place(ORDER)
        await trio.sleep(2)
        await cluster.crash(HOST)
        await cluster.restart(HOST, "stale")
        await trio.sleep(10)
        await cluster.leave(LATE)
        await cluster.leave(EARLY)
        with trio.fail_after(15):
            await cluster.peers[HOST].place(ORDER)
        assert len(cluster.peers[HOST].orders()) == 2


def test_deadline_of_a_simulated_guest_leaves_out_the_time():
    club = recovering_club()
    began_s = club.now
    club.peers[EARLY].place(ORDER, deadline=5)
    assert 19 < club.now - began_s < 22


def test_unknown_member_that_returns_after_the_time_does_not_disable_her_key():
    club = club_that_misses_an_unknown_member()
    club.leave(EARLY)
    club.run_for(30)
    club.peers[HOST].place(ORDER)
    club.restart(LATE)
    club.run_for(30)
    assert club.can_sign(HOST)
    (split,) = (event for event in club.peers[HOST].events if isinstance(event, gb.Divergence))
    assert split.peer_id == club.peers[LATE].peer_id and "another chain" in split.detail


def test_member_that_she_does_not_know_returns_its_final_trades():
    club = club_that_misses_an_unknown_member()
    club.restart(LATE)
    club.peers[EARLY].place(trade_at(3))
    assert [trade.price for trade in club.peers[HOST].ledger("TEA")] == [1, 2, 3]


def visit(club, seconds):
    club.restart(EARLY)
    club.run_for(seconds)
    club.leave(EARLY)
    club.run_for(30)


@pytest.mark.parametrize("first_visit_s", [1, 8])
def test_time_without_a_link_shuts_out_no_known_member(first_visit_s):
    club = club_that_misses_a_known_member()
    visit(club, first_visit_s)
    club.restart(EARLY)
    club.run_for(10)
    assert not votes(club)
    club.restart(LATE)
    club.peers[EARLY].place(trade_at(3))
    assert [trade.price for trade in club.peers[HOST].ledger("TEA")] == [1, 2, 3]


def test_restart_without_rejoin_begins_the_time_anew():
    club = club_that_misses_a_known_member()
    club.restart(EARLY)
    club.run_for(5)
    club.reboot(HOST, rejoin=False)
    club.run_for(18)
    assert not (club.can_sign(HOST) or votes(club))
    club.restart(LATE)
    club.peers[EARLY].place(trade_at(3))
    assert [trade.price for trade in club.peers[HOST].ledger("TEA")] == [1, 2, 3]


def test_first_start_with_an_empty_store_does_not_wait():
    club = Club(2, witnesses=1)
    club.run_for(3)
    assert club.can_sign(HOST) and votes(club)


@pytest.mark.parametrize("short_pauses", [0, 3])
def test_long_pause_does_not_count(short_pauses):
    club = recovering_club()
    for _ in range(short_pauses):
        club.sleep(HOST, stops_clock=False)
        club.run_for(3.3)
        club.wake(HOST)
        club.run_for(0.1)
    club.run_for(1)
    club.sleep(HOST, stops_clock=False)
    club.run_for(30)
    club.wake(HOST)
    club.run_for(15)
    assert not (club.can_sign(HOST) or votes(club))
    club.run_for(6)
    assert club.can_sign(HOST) and votes(club)


def test_program_that_keeps_pausing_does_not_prolong_the_wait_without_limit():
    club = recovering_club()
    for _ in range(10):
        club.sleep(HOST, stops_clock=False)
        club.run_for(3.3)
        club.wake(HOST)
        club.run_for(0.1)
    assert club.can_sign(HOST) and votes(club)


def test_simulated_submit_runs_through_the_wait():
    club = recovering_club()
    club.run_for(2)
    began_s = club.now
    club.submit(HOST, ORDER)
    assert club.now - began_s == pytest.approx(18, abs=0.5)


def test_timetable_that_the_wait_has_overtaken_goes_on():
    club = recovering_club()
    began_s = club.now
    for second in 5, 6, 30:
        club.run_for(began_s + second - club.now)
        club.submit(HOST, ORDER)
    assert club.now == pytest.approx(began_s + 30)
    with pytest.raises(gb.UsageError, match="negative"):
        club.run_for(-20)


def test_simulated_submits_of_several_callbacks_all_wait_and_keep_their_order():
    club = recovering_club()
    for second in 1, 2, 3:
        order = gb.LimitOrder("TEA", "buy", price=second, quantity=1)
        club.call_at(second, partial(club.submit, HOST, order))
    club.run_for(4)
    orders = sorted(club.peers[HOST].orders("TEA"), key=lambda order: order.order_id.seq)
    assert [order.price for order in orders] == [1, 2, 3]


# ---------------------------------------------------------------- real peers


@pytest.mark.parametrize("guest_leaves", [False, True])
@virtual_time
async def test_call_without_retry_waits_through_the_time(guest_leaves):
    async with classroom("ann", "bob", "cat") as (room, *_), trio.open_nursery() as nursery:
        await room.trade("bob", 3, 10)
        ann = await recover(room)
        began_s = trio.current_time()

        async def leave():
            await trio.sleep(8)
            await room.close("bob")
            await room.close("cat")

        if guest_leaves:
            nursery.start_soon(leave)
        await ann.place(limit("sell", 50))
        assert 20 <= trio.current_time() - began_s < 21


@pytest.mark.parametrize(("seconds", "warns"), [(8, True), (22, False)])
@virtual_time
async def test_closing_during_the_time_warns(caplog, seconds, warns):
    async with classroom("ann", "bob") as (room, *_):
        await room.trade("bob", 3, 10)
        await recover(room)
        await trio.sleep(seconds)
        await room.close("ann")
    assert ("closing before its recovery" in caplog.text) == warns
    assert ("wait_until_caught_up() without a timeout" in caplog.text) == warns


@virtual_time
async def test_call_raises_as_usual_while_no_member_has_linked():
    async with classroom("ann", "bob") as (room, *_):
        await room.trade("bob", 3, 10)
        await room.close("bob")
        ann = await recover(room)
        with trio.fail_after(6), pytest.raises(gb.OwnHeadUnconfirmed):
            await ann.submit(limit())


@virtual_time
async def test_no_wait_bill_or_read_claims_to_be_complete(caplog):
    async with classroom("ann", "bob") as (room, *_):
        await room.trade("bob", 3, 10)
        await room.set_close()
        ann = await recover(room)
        halt = gb.ListMarket(gb.Market("ONE", closes=gb.HALTED))
        calls = (
            ann.wait_until_caught_up,
            lambda: ann.wait_until_closed("ONE"),
            lambda: ann.bill("ONE"),
            lambda: ann.bill("ONE", member="bob"),
            lambda: ann.approve(halt, wait=True),
        )
        began_s, waited_s = trio.current_time(), []

        async def time(call):
            await call()
            waited_s.append(trio.current_time() - began_s)

        async with trio.open_nursery() as nursery:
            for call in calls:
                nursery.start_soon(time, call)
            await trio.sleep(10)
            await ann.ledger("ONE")
        assert all(20 <= seconds < 21 for seconds in waited_s), waited_s
    assert "may lack the newest final trades" in caplog.text
    notices = [record for record in caplog.records if AWAITS_MEMBERS in record.message]
    assert [record.levelno for record in notices] == [logging.WARNING]


@virtual_time
async def test_new_address_does_not_take_the_seals_of_a_recovered_witness_away():
    async with classroom("ann", "bob") as (room, *_):
        await room.trade("bob", 3, 10)
        ann = await recover(room)
        await ann.wait_until_caught_up()
        await room.close("bob")
        ann.join("cat")
        with trio.fail_after(1):
            assert (await ann.bill("ONE", member="bob")).quantity == 3


def test_recovery_whose_only_link_leaves_early_counts_its_time_and_then_awaits_the_rest():
    club = club_that_misses_a_known_member()
    host = club.peers[HOST]
    club.run_for(30)
    assert not host.events.count(gb.FellBehind(AWAITS_MEMBERS)), "the time needs a link"
    club.restart(EARLY)
    club.run_for(3)
    club.leave(EARLY)
    assert host.events.count(gb.FellBehind(AWAITS_MEMBERS)) == 1
    club.run_for(20)
    assert "until it has heard from" in host.submit_obstacle and not votes(club)
    club.restart(LATE)
    club.run_for(5)
    assert club.can_sign(HOST) and votes(club)


@pytest.mark.parametrize("paused", [HOST, LATE])
@virtual_time
async def test_order_of_a_newcomer_waits_for_its_admission(paused):
    async with recovering_pair("lost") as cluster:
        await trio.sleep(3)
        assert await cluster.join() == LATE
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.peers[LATE].place, ORDER)
            await trio.sleep(3)
            cluster.sleep(paused, stops_clock=False)
            await trio.sleep(25)
            cluster.wake(paused)
        assert cluster.peers[LATE].orders()
        assert trio.current_time() < 52  # the wait, the pause and a few seconds


def test_newcomer_waits_only_a_minute_longer_if_no_member_comes():
    club = club_that_misses_a_known_member(strangers=1)
    club.reboot(STRANGER)
    pending = club.submit_nowait(STRANGER, ORDER)
    assert 60 < club.seconds_until(lambda: pending.error, at_most=80) < 68


@pytest.mark.parametrize("index", [HOST, EARLY])
def test_unknown_keys_are_refused_as_soon_as_she_votes(index):
    club = club_that_misses_an_unknown_member()
    access = club.peers[index].running._peering._access
    may_link = partial(access.may_link, club.peers[LATE].peer_id, dialled=False)
    while not votes(club):
        assert may_link() and club.now < 60
        club.run_for(0.005)
    club.run_for(0.08)
    assert not may_link()
