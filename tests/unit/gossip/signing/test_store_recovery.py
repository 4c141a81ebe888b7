"""A store that was found lost stays so until its log is confirmed, and no longer."""

import sqlite3
from contextlib import closing
from itertools import count

import pytest
import trio
from support.protocol_driver import key
from support.repetition import repeated
from support.shop import ANN, BOB, ORDER, VISITOR, Shop, seconds_to_submit
from support.users_store import PickledStore
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.peer.offline.backup import back_up

pytestmark = pytest.mark.long

LISTED = {"members": [key(number).peer_id for number in range(1, 5)], "witnesses": []}


@pytest.fixture(params=["memory", "file", "user's"])
def store(request, tmp_path):
    path = tmp_path / "ann.db"
    return {"memory": gb.MemoryStore(), "file": path, "user's": PickledStore(path)}[request.param]


@pytest.fixture(params=[[], [key(8).peer_id, key(9).peer_id]], ids=["plain", "absent witnesses"])
def witnesses(request):
    return request.param


def backup_of(path):
    with back_up(path, path.parent / "saved"):
        return path.parent / "saved" / path.name


async def seconds_to_catch_up(opening):
    began = trio.current_time()
    async with opening as peer:
        await peer.wait_until_caught_up()
        return trio.current_time() - began


async def run_for(seconds, opening):
    """Cancel the peer, so that it writes nothing more. Return whether it could sign."""
    with trio.move_on_after(seconds):
        async with opening as peer:
            await peer.submit(ORDER, retry=True)
            return True
    return False


@pytest.mark.parametrize(("terms", "rest_s"), [({}, 39), (LISTED, 2.9)], ids=["open", "listed"])
@virtual_time
async def test_store_stays_lost_although_it_has_gathered_addresses(store, terms, rest_s):
    shop = Shop(**terms)
    async with shop.open(VISITOR):
        for _ in range(2):
            assert not await run_for(2, shop.open(ANN, VISITOR, store=store, rejoin=True))
        async with shop.open(ANN, VISITOR, store=store, rejoin=True) as ann:
            assert rest_s < await seconds_to_submit(ann) < rest_s + 2


@pytest.mark.parametrize(("terms", "wait_s"), [({}, 44), (LISTED, 6)], ids=["open", "listed"])
@pytest.mark.parametrize("run_s", repeated([0.7, 2.5], in_ci=1))
@virtual_time
async def test_runs_of_any_length_add_up(terms, wait_s, run_s):
    shop, store = Shop(**terms), gb.MemoryStore()
    async with shop.open(VISITOR):
        for runs in count(1):
            assert runs * run_s < 2 * wait_s
            if await run_for(run_s, shop.open(ANN, VISITOR, store=store, rejoin=True)):
                break
    assert runs * run_s > wait_s


@virtual_time
async def test_time_without_a_link_does_not_count(witnesses):
    shop, store = Shop(witnesses=witnesses), gb.MemoryStore()
    assert not await run_for(60, shop.open(ANN, VISITOR, store=store, rejoin=True))
    async with shop.open(VISITOR), shop.open(ANN, VISITOR, store=store, rejoin=True) as ann:
        assert await seconds_to_submit(ann) > 43


@virtual_time
async def test_store_that_has_regained_its_log_only_settles_again(store, witnesses):
    shop = Shop(witnesses=witnesses)
    async with shop.open(BOB, ANN) as bob:
        await shop.trade_and_leave(bob)
        assert not await run_for(2, shop.open(ANN, BOB, store=store, rejoin=True))
        async with shop.open(ANN, BOB, store=store, rejoin=True) as ann:
            assert 3 < await seconds_to_submit(ann) < 4


@virtual_time
async def test_entries_that_arrive_after_the_wait_make_the_store_lost_again():
    shop, store = Shop(**LISTED), gb.MemoryStore()
    async with shop.open(BOB, ANN) as bob, shop.open(VISITOR):
        await shop.trade_and_leave(bob)
        shop.network.partition([f"at-{BOB}"])
        async with shop.open(ANN, VISITOR, store=store, rejoin=True) as ann:
            await ann.wait_until_caught_up()
            shop.network.heal()
            ann.join(f"at-{BOB}")
            await gb.wait_until_equal([ann, bob])
            assert not ann.can_submit
        async with shop.open(ANN, store=store, rejoin=True) as ann:
            assert ann.running.is_store_lost


@pytest.mark.parametrize("witnesses", [[], [key(BOB).peer_id]], ids=["plain", "witness"])
@virtual_time
async def test_reader_recovers_only_once(store, witnesses):
    shop = Shop(witnesses=witnesses)
    async with shop.open(BOB, alone=True):
        assert await seconds_to_catch_up(shop.open(ANN, BOB, store=store, rejoin=True)) > 3
        assert await seconds_to_catch_up(shop.open(ANN, BOB, store=store, rejoin=True)) < 1


@virtual_time
async def test_restored_reader_recovers_only_once(tmp_path):
    shop = Shop()
    async with shop.open(BOB):
        await seconds_to_catch_up(shop.open(ANN, BOB, store=tmp_path / "ann.db"))
        store = backup_of(tmp_path / "ann.db")
        assert await seconds_to_catch_up(shop.open(ANN, BOB, store=store, rejoin=True)) > 43
        assert await seconds_to_catch_up(shop.open(ANN, BOB, store=store, rejoin=True)) < 1


@pytest.mark.parametrize("is_restarted", [False, True])
@virtual_time
async def test_backup_does_not_trust_the_echo_of_its_own_entry(is_restarted, tmp_path, witnesses):
    shop = Shop(witnesses=witnesses)
    assert await run_for(1, shop.open(ANN, store=tmp_path / "ann.db", alone=True))
    options = {"store": backup_of(tmp_path / "ann.db"), "rejoin": True}
    async with shop.open(VISITOR) as visitor:
        if is_restarted:
            assert not await run_for(2, shop.open(ANN, VISITOR, **options))
        async with shop.open(ANN, VISITOR, **options) as ann:
            await gb.wait_until_equal([ann, visitor])
            shop.network.partition([ann])
            async with shop.open(4, VISITOR) as other:
                await gb.wait_until_equal([other, visitor])
                shop.network.heal()
                ann.join("at-4")
                assert await seconds_to_submit(ann) > 35


@pytest.mark.parametrize("signs", [False, True])
@virtual_time
async def test_start_without_rejoin_clears_the_mark_only_by_signing(signs):
    """With witnesses, such a start resumes the recovery."""
    shop, store = Shop(), gb.MemoryStore()
    async with shop.open(VISITOR):
        assert not await run_for(2, shop.open(ANN, VISITOR, store=store, rejoin=True))
        async with shop.open(ANN, store=store) as ann:
            await (ann.submit(ORDER) if signs else ann.wait_until_caught_up())
        assert await run_for(2, shop.open(ANN, store=store, rejoin=True)) == signs


@virtual_time
async def test_start_without_rejoin_gives_up_a_recovery_that_has_met_nobody():
    shop, store = Shop(), gb.MemoryStore()
    assert not await run_for(20, shop.open(ANN, store=store, rejoin=True))
    assert await run_for(1, shop.open(ANN, store=store))


@virtual_time
async def test_repair_keeps_the_mark(tmp_path):
    shop, store = Shop(), tmp_path / "ann.db"
    async with shop.open(VISITOR) as visitor:
        await visitor.submit(ORDER)
        assert not await run_for(2, shop.open(ANN, VISITOR, store=store, rejoin=True))
        with closing(sqlite3.connect(store)) as file, file:
            file.execute("UPDATE entries SET hlc = hlc + 1")
        assert not await run_for(30, shop.open(ANN, store=store, rejoin=True))


@virtual_time
async def test_continuation_keeps_the_mark(tmp_path):
    shop, store = Shop(), gb.MemoryStore()
    async with shop.open(BOB, store=tmp_path / "bob.db"):
        assert not await run_for(2, shop.open(ANN, BOB, store=store, rejoin=True))
    terms = shop.genesis.changed(witnesses=[key(BOB).peer_id])
    shop.genesis = gb.continue_network(tmp_path / "bob.db", tmp_path / "next.network", terms)
    async with shop.open(ANN, store=store, rejoin=True) as ann:
        assert ann.running.is_store_lost


@pytest.mark.parametrize("looks_intact", [False, True])
@virtual_time
async def test_restart_remembers_an_entry_that_has_proven_a_longer_log(looks_intact):
    shop = Shop(**LISTED | {"witnesses": [key(3).peer_id, key(4).peer_id]})  # so no roll call
    options = {"store": gb.MemoryStore(), "rejoin": True}
    shop.network = gb.MemoryNetwork(seed=1, link=gb.Link(latency=0.02, bandwidth=20_000))
    async with shop.open(BOB) as bob:
        if looks_intact:
            await seconds_to_catch_up(shop.open(ANN, BOB, store=options["store"]))
        async with shop.open(ANN, BOB) as ann:
            for _ in range(700):
                await ann.submit(ORDER)
            await gb.wait_until_equal([ann, bob])
        async with shop.open(ANN, BOB, **options) as ann:
            while not any(log.waiting_count for log in ann.replica.logs.values()):
                assert ann.entry_count < 700
                await trio.sleep(0.005)
            shop.network.partition([bob])
        async with shop.open(VISITOR), shop.open(ANN, VISITOR, **options) as ann:
            await trio.sleep(60)
            assert "more entries, which no link holds" in ann.submit_obstacle
            assert "If none is left, see" in ann.submit_obstacle
            shop.network.heal()
            await ann.submit(ORDER, retry=True)
            assert ann.entry_count == 701


@virtual_time
async def test_pause_takes_back_only_the_time_of_its_own_run(witnesses):
    shop, options = Shop(witnesses=witnesses), {"store": gb.MemoryStore(), "rejoin": True}
    async with shop.open(VISITOR):
        assert not await run_for(30, shop.open(ANN, VISITOR, **options))
        async with shop.open(ANN, VISITOR, **options) as ann:
            await trio.sleep(10)
            ann.running.expect_pauses(True)
            trio.lowlevel.current_clock().jump(4.5)
            assert 14 < await seconds_to_submit(ann) < 20


@virtual_time
async def test_store_without_own_length_or_address_awaits_a_holder_and_no_more():
    shop, store = Shop(), gb.MemoryStore()
    async with shop.open(ANN, store=store, alone=True) as ann:
        await ann.submit(ORDER)
    async with shop.open(BOB) as bob, shop.open(VISITOR):
        async with shop.open(ANN, BOB, store=store.copy()) as ann:
            await gb.wait_until_equal([ann, bob])
        shop.network.partition([bob])
        assert not await run_for(2, shop.open(ANN, store=store, rejoin=True))
        async with shop.open(ANN, VISITOR, store=store, rejoin=True) as ann:
            await trio.sleep(2)
            assert not ann.can_submit
            shop.network.heal()
            ann.join(f"at-{BOB}")
            assert await seconds_to_submit(ann) < 5


@virtual_time
async def test_alone_cannot_vouch_for_a_backup_whose_votes_are_not_recovered(tmp_path):
    shop = Shop(witnesses=LISTED["members"])
    assert await run_for(1, shop.open(ANN, store=tmp_path / "ann.db", alone=True))
    store = backup_of(tmp_path / "ann.db")
    async with shop.open(BOB, alone=True), shop.open(ANN, BOB, store=store, rejoin=True) as ann:
        await trio.sleep(10)
        assert ann.can_submit
    async with shop.open(ANN, store=store, alone=True) as ann:
        assert ann.running.finality.vote_record.is_recovering
