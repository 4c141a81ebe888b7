"""Who gets the last seat, and that it then stays there."""

from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio
from support.club import club, place_promptly, seated
from support.repetition import repeated
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.finality.autopilot.ranking import Ranking
from gossipbook.gossip.framework.interface import PUBLIC

pytestmark = [virtual_time, pytest.mark.long]

LAPTOP, SERVER, BOT = 0, 1, 2


async def nap(cluster, index, seconds=30, **options):
    cluster.sleep(index, **options)
    await trio.sleep(seconds)
    cluster.wake(index)


async def pause(cluster, index):
    await nap(cluster, index, stops_clock=False)


async def reboot(cluster, index):
    await cluster.crash(index)
    await trio.sleep(30)
    await cluster.restart(index)


async def lose_wifi(cluster, index):
    cluster.partition([index])
    await trio.sleep(40)
    cluster.heal()


async def settled_seats(cluster):
    await trio.sleep(40)
    entry_count = cluster.peers[SERVER].entry_count
    await trio.sleep(40)
    assert cluster.peers[SERVER].entry_count == entry_count, "the seats oscillate"
    return seated(cluster, SERVER)


@asynccontextmanager
async def pair_with_a_reseated_founder():
    async with club(2) as cluster:
        for index in LAPTOP, SERVER:
            await cluster.leave(index)
            await cluster.restart(index)
            await trio.sleep(30)
        assert seated(cluster) == [LAPTOP]
        yield cluster


@pytest.mark.parametrize("be_away", repeated([nap, pause, reboot], in_ci=1))
async def test_founder_that_was_never_demoted_can_change_the_witnesses_after_an_absence(be_away):
    async with club(2) as cluster:
        await be_away(cluster, LAPTOP)
        assert await settled_seats(cluster) == [LAPTOP]
        founder, other = cluster.peers
        await founder.approve(gb.Admit(other.peer_id, witness=True))


async def test_founder_that_restarts_before_its_demotion_keeps_the_last_seat():
    async with club(3) as cluster:
        await cluster.crash(LAPTOP)
        await cluster.restart(LAPTOP)
        await trio.sleep(30)
        await cluster.leave(2)
        assert await settled_seats(cluster) == [LAPTOP]


@pytest.mark.parametrize("be_away", repeated([nap, pause, reboot], in_ci=1))
async def test_sole_witness_that_was_away_yields_to_the_one_that_stayed(be_away):
    async with pair_with_a_reseated_founder() as cluster:
        await be_away(cluster, LAPTOP)
        assert await settled_seats(cluster) == [SERVER]


@pytest.mark.parametrize("be_away", repeated([nap, lose_wifi], in_ci=1))
async def test_last_seat_goes_to_the_witness_that_was_never_away(be_away):
    async with club(3) as cluster:
        await be_away(cluster, LAPTOP)
        await trio.sleep(30)
        assert seated(cluster) == [0, 1, 2]
        await cluster.leave(2)
        await trio.sleep(10)
        cluster.sleep(LAPTOP)
        await place_promptly(cluster.peers[SERVER])


async def test_witness_that_was_surplus_keeps_its_tenure():
    async with club(5) as cluster:
        await cluster.leave(LAPTOP)
        await cluster.restart(LAPTOP)
        with trio.fail_after(10):
            while len(seated(cluster, SERVER)) > 3:
                await trio.sleep(0.05)
        kept = seated(cluster, SERVER)[0]
        await trio.sleep(20)
        await cluster.leave(kept)
        await trio.sleep(10)
        assert LAPTOP not in seated(cluster)


async def test_server_that_has_only_dialled_is_dialled_back(monkeypatch):
    async with pair_with_a_reseated_founder() as cluster:
        book = cluster.peers[LAPTOP].running.address_book
        monkeypatch.setattr(book, "candidates", lambda *_, **__: [])  # the server is always faster
        await nap(cluster, LAPTOP)
        assert await settled_seats(cluster) == [SERVER]


async def test_two_that_each_take_the_other_for_the_senior_do_not_oscillate():
    async with pair_with_a_reseated_founder() as cluster, trio.open_nursery() as nursery:
        nursery.start_soon(reboot, cluster, SERVER)
        await reboot(cluster, LAPTOP)
        assert len(await settled_seats(cluster)) == 1


@pytest.mark.parametrize(("seconds", "stops_clock"), repeated([(600, True), (12, False)], in_ci=1))
async def test_two_that_have_slept_together_do_not_oscillate(seconds, stops_clock):
    async with pair_with_a_reseated_founder() as cluster:
        for _ in range(3):
            async with trio.open_nursery() as nursery:
                for index in LAPTOP, SERVER:
                    nursery.start_soon(
                        partial(nap, cluster, index, seconds, stops_clock=stops_clock)
                    )
            assert len(await settled_seats(cluster)) == 1


async def test_peer_that_wakes_without_its_links_does_not_count_itself_dialable():
    async with pair_with_a_reseated_founder() as cluster:
        laptop = cluster.peers[LAPTOP]
        assert laptop.running.finality.autopilot.ranking.is_dialable(laptop.peer_id)
        cluster.partition([LAPTOP])
        await nap(cluster, LAPTOP)
        await trio.sleep(20)
        assert not laptop.running.finality.autopilot.ranking.is_dialable(laptop.peer_id)


async def test_laptop_that_wakes_behind_a_router_yields_although_its_bot_is_still_linked():
    async with pair_with_a_reseated_founder() as cluster:
        cluster._options["autopilot"] = False
        await cluster.join()
        cluster._options["autopilot"] = True
        await trio.sleep(30)
        for index in LAPTOP, BOT:
            cluster.sleep(index)
        await trio.sleep(30)
        await cluster.leave(SERVER)
        for index in LAPTOP, BOT:
            cluster.set_dialable(index, False)
            cluster.wake(index)
        await trio.sleep(60)
        await cluster.restart(SERVER)
        await trio.sleep(30)
        assert await settled_seats(cluster) == [SERVER]


def itself_last(ranking, keys):
    return tuple(sorted(keys, key=lambda key: key == ranking._own_id))


@pytest.mark.parametrize("other_backs_off", [True, False])  # release 0.12 does not
async def test_two_that_always_rank_each_other_first_back_off(monkeypatch, other_backs_off):
    async with club(2) as cluster:
        monkeypatch.setattr(Ranking, "ordered", itself_last)
        if not other_backs_off:
            cluster.peers[SERVER].running.finality.autopilot.ranking.next_yield_us = lambda _: 0
        await place_promptly(cluster.peers[LAPTOP])
        yielded_minutes, before = [], [LAPTOP]
        for second in range(600):
            if before == [LAPTOP] != seated(cluster):
                yielded_minutes.append(second // 60)
            before = seated(cluster)
            await trio.sleep(1)
        assert yielded_minutes == [0, 1, 3, 7]


async def test_server_gets_the_seat_back_at_once_after_each_restart():
    async with club(2, dialable=[0]) as cluster:
        for _ in range(3):
            await cluster.leave(0)
            await cluster.restart(0)
            await trio.sleep(25)
            assert seated(cluster) == [0]


async def test_open_port_outranks_a_longer_tenure():
    async with club(2, dialable=[LAPTOP]) as cluster:
        await cluster.leave(LAPTOP)
        assert seated(cluster, SERVER) == [SERVER]
        await cluster.restart(LAPTOP)
        assert await settled_seats(cluster) == [LAPTOP]


async def test_sole_witness_behind_a_router_lets_the_seats_fill_again():
    async with club(3, dialable=[0]) as cluster:
        for index in 2, 0:
            await cluster.leave(index)
        for index in 0, 2:
            await cluster.restart(index)
        assert await settled_seats(cluster) == [0, 1, 2]


async def test_founder_behind_a_router_fills_the_seats_and_keeps_its_own():
    async with club(3, dialable=[SERVER]) as cluster:
        assert await settled_seats(cluster) == [0, 1, 2]
        await cluster.leave(2)
        assert await settled_seats(cluster) == [0]


async def test_sole_witness_keeps_its_seat_through_a_short_pause():
    async with pair_with_a_reseated_founder() as cluster:
        await nap(cluster, LAPTOP, 5, stops_clock=False)
        assert await settled_seats(cluster) == [LAPTOP]


async def test_guest_does_not_outrank_the_witness_that_has_just_woken_to_admit_it():
    async with club(2) as cluster:
        await cluster.leave(LAPTOP)
        await nap(cluster, SERVER)
        await cluster.join()
        assert await settled_seats(cluster) == [SERVER]


@pytest.mark.parametrize(("scope", "is_dialable"), [("private", True), (PUBLIC, False)])
async def test_dial_in_a_private_network_counts_only_without_public_links(scope, is_dialable):
    async with club(2) as cluster:
        protocol = cluster.peers[0].running
        [link], ranking = protocol.links, protocol.finality.autopilot.ranking
        link.scope, ranking._own.dialled_from = scope, {"private"}
        assert ranking.is_dialable(protocol.own_id) == is_dialable
