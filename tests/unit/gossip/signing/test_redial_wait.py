"""After a lost store in an open network, a stranger's answer does not let a peer sign."""

from functools import partial

import pytest
import trio
from support.protocol_driver import key
from support.repetition import distinct
from support.shop import ANN, BOB, ORDER, VISITOR, Shop, seconds_to_submit
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = pytest.mark.long

PATIENT = gb.GossipConfig(rejoin_times_out=False)
WITNESSED = {"witnesses": [key(9).peer_id]}
"""Only a network with witnesses has a wait without a limit. This one's witness is away."""


@pytest.mark.parametrize("is_restarted", [False, True])
@virtual_time
async def test_submit_beside_a_visitor_waits_for_the_peer_that_holds_the_log(is_restarted, caplog):
    shop, store = Shop(), gb.MemoryStore()
    async with shop.open(4, BOB), shop.open(BOB, ANN) as bob:
        await shop.trade_and_leave(bob)
        shop.network.partition([f"at-{ANN}", f"at-{VISITOR}"])
        if is_restarted:
            async with shop.open(ANN, rejoin=True, store=store), shop.open(VISITOR, ANN):
                await trio.sleep(2)
        async with (
            shop.open(ANN, rejoin=True, store=store) as ann,
            shop.open(VISITOR, ANN),
            trio.open_nursery() as nursery,
        ):
            nursery.start_soon(ann.submit, ORDER)
            await trio.sleep(15)
            assert "waits up to 44 s" in ann.submit_obstacle and not ann.caught_up
            shop.network.heal()
            await trio.sleep(25)
            assert bob.depth("TEA")[0][0].quantity == 2 and not bob.proofs()
    assert caplog.text.count("waits up to 44 s") == 1


@virtual_time
async def test_wait_ends_although_the_only_visitor_has_left():
    shop = Shop()
    async with shop.open(ANN, rejoin=True) as ann:
        async with shop.open(VISITOR, ANN):
            await trio.sleep(1)
        assert 42 < await seconds_to_submit(ann) < 44


@pytest.mark.release
@pytest.mark.parametrize("has_waited_before", distinct([False, True], in_ci=1))
@virtual_time
async def test_wait_without_a_limit_lasts_until_the_log_returns(has_waited_before, caplog):
    shop, store = Shop(**WITNESSED), gb.MemoryStore()
    lost = {"rejoin": True, "store": store}
    async with shop.open(BOB, ANN) as bob:
        await shop.trade_and_leave(bob)
        shop.network.partition([f"at-{ANN}", f"at-{VISITOR}"])
        if has_waited_before:
            async with shop.open(ANN, **lost), shop.open(VISITOR, ANN):
                await trio.sleep(43)
        async with (
            shop.open(ANN, config=PATIENT, **lost) as ann,
            shop.open(VISITOR, ANN),
            trio.open_nursery() as nursery,
        ):
            with trio.fail_after(6), pytest.raises(gb.OwnHeadUnconfirmed, match="take a new name"):
                await ann.submit(ORDER)
            nursery.start_soon(partial(ann.submit, ORDER, retry=True))
            await trio.sleep(600)
            assert not ann.entry_count and "take a new name" in ann.submit_obstacle
            shop.network.heal()
            await trio.sleep(60)
            assert bob.depth("TEA")[0][0].quantity == 2 and not bob.proofs()
    notices = [text for text in caplog.messages if text.startswith("this key has lost its store")]
    assert len(notices) == 1


@virtual_time
async def test_wait_without_a_limit_is_announced_once_although_nobody_is_linked(caplog):
    shop = Shop(**WITNESSED)
    async with shop.open(ANN, rejoin=True, config=PATIENT):
        await trio.sleep(4)
        assert "take a new name" in caplog.text
        async with shop.open(VISITOR, ANN):
            await trio.sleep(10)
    assert caplog.text.count("take a new name") == 1


@virtual_time
async def test_accepted_loss_gives_a_wait_without_a_limit_its_end(tmp_path):
    shop = Shop(**WITNESSED)
    files = {"key_path": tmp_path / "ann.key", "store": gb.MemoryStore(), "config": PATIENT}
    key(ANN).save(files["key_path"])
    async with shop.open(VISITOR, ANN), shop.open(ANN, VISITOR, **files) as ann:
        await trio.sleep(100)
        assert "type `rejoin accept-loss`" in ann.submit_obstacle
        ann.rejoin(accept_loss=True)
        assert await seconds_to_submit(ann) < 45


@virtual_time
async def test_alone_ends_a_wait_without_a_limit_for_good(tmp_path):
    shop = Shop(**WITNESSED)
    files = {"key_path": tmp_path / "ann.key", "store": gb.MemoryStore(), "config": PATIENT}
    key(ANN).save(files["key_path"])
    async with shop.open(VISITOR, ANN):
        async with shop.open(ANN, VISITOR, **files) as ann:
            await trio.sleep(100)
            assert "signs nothing until a peer returns its log" in ann.submit_obstacle
        async with shop.open(ANN, VISITOR, alone=True, **files) as ann:
            assert await seconds_to_submit(ann) < 1
            await trio.sleep(1)
        async with shop.open(ANN, VISITOR, **files) as ann:
            assert await seconds_to_submit(ann) < 5


@virtual_time
async def test_further_visitors_do_not_prolong_the_wait():
    shop = Shop()
    async with shop.open(ANN, rejoin=True) as ann:
        for number in range(10, 19):
            assert not ann.can_submit
            async with shop.open(number, ANN):
                await trio.sleep(5)
        assert ann.can_submit


@virtual_time
async def test_named_peer_that_holds_the_log_shortens_the_wait():
    shop = Shop()
    async with shop.open(BOB, ANN) as bob:
        await shop.trade_and_leave(bob)
        async with shop.open(ANN, BOB, rejoin=True) as ann:
            assert 3 < await seconds_to_submit(ann) < 4


@pytest.mark.parametrize(
    ("terms", "rejoin", "limit_s"),
    [
        ({}, False, 1),
        ({"members": [key(ANN).peer_id, key(BOB).peer_id], "witnesses": []}, True, 1),
        ({"witnesses": [key(BOB).peer_id]}, True, 5),
    ],
    ids=["no rejoin", "listed members", "a witness answers"],
)
@virtual_time
async def test_other_starts_with_an_empty_store_await_no_redials(terms, rejoin, limit_s):
    shop = Shop(**terms)
    async with shop.open(BOB, alone=True), shop.open(ANN, BOB, rejoin=rejoin) as ann:
        assert await seconds_to_submit(ann) < limit_s


@pytest.mark.parametrize("has_traded", [False, True])
@virtual_time
async def test_intact_store_does_not_wait(has_traded):
    shop, store = Shop(), gb.MemoryStore()
    async with shop.open(BOB, alone=True):
        async with shop.open(ANN, BOB, store=store, rejoin=True) as ann:
            await (ann.submit(ORDER) if has_traded else ann.wait_until_caught_up())
        async with shop.open(ANN, store=store, rejoin=True) as ann:
            assert await seconds_to_submit(ann) < 1


@virtual_time
async def test_second_process_that_keeps_signing_is_reported_in_the_usual_time():
    shop = Shop()

    async def keep_signing(peer):
        while True:
            await peer.submit(ORDER)
            await trio.sleep(1)

    options = {"transport": shop.network.transport(), "bootstrap": [f"at-{BOB}"], "rejoin": True}
    async with shop.open(BOB), shop.open(ANN, BOB) as first, trio.open_nursery() as nursery:
        nursery.start_soon(keep_signing, first)
        await trio.sleep(5)
        async with gb.open_peer(shop.genesis, key(ANN), **options) as second:
            with trio.fail_after(7), pytest.raises(gb.OwnHeadUnconfirmed, match="another process"):
                await second.submit(ORDER)
        nursery.cancel_scope.cancel()


@virtual_time
async def test_sole_witness_beside_a_visitor_makes_no_seal_until_the_wait_is_over():
    shop = Shop(witnesses=[key(ANN).peer_id])
    async with shop.open(ANN, rejoin=True), shop.open(VISITOR, ANN) as visitor:
        began = trio.current_time()
        await visitor.place(ORDER)
        assert 43 < trio.current_time() - began < 46


@virtual_time
async def test_run_that_stops_during_the_wait_remembers_its_bootstrap_peer():
    shop, store = Shop(), gb.MemoryStore()
    async with shop.open(BOB, alone=True) as bob:
        async with shop.open(ANN, BOB, store=store, rejoin=True):
            await trio.sleep(10)
        async with shop.open(ANN, store=store) as ann:
            await trio.sleep(1)
            assert ann.peers() == [bob.peer_id]
