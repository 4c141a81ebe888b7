"""However a peer's block is left, its commands reach its links, or a warning names them."""

from contextlib import suppress

import pytest
import trio
from support.endings import ENDINGS, ended_by
from support.repetition import repeated
from support.scenario import GENESIS, limit
from support.trio_peers import at_address, keypair, raw_connection, until
from support.virtual_time import real_time, virtual_time

import gossipbook as gb
from gossipbook.peer.driver import DEPARTURE_S

pytestmark = virtual_time


def warnings_in(caplog):
    return [record.commands for record in caplog.records if hasattr(record, "commands")]


@pytest.mark.parametrize("ending", repeated(ENDINGS))
@pytest.mark.parametrize("is_push_lost", [False, True])
async def test_cancels_in_finally_reach_the_link(ending, is_push_lost, caplog):
    network = gb.MemoryNetwork()
    async with at_address(network, 1, "host") as host:
        with ended_by(ending) as end:
            async with at_address(network, 2, "bot", "host") as bot:
                try:
                    for _ in range(2):
                        await bot.submit([limit()] * 150)
                    await gb.wait_until_equal([host, bot])
                    await end()
                finally:
                    with trio.CancelScope(shield=True):
                        if is_push_lost:
                            network.partition([bot])
                        assert len(await bot.cancel_orders()) == 300
                        if is_push_lost:
                            await trio.sleep(0.1)
                            network.heal()
        assert host.depth("ONE") == ([], [])
    assert warnings_in(caplog) == []


@pytest.mark.parametrize("ending", ENDINGS[:3])
async def test_unconfirmed_commands_are_named_and_sent_at_the_next_start(ending, caplog):
    network, store = gb.MemoryNetwork(), gb.MemoryStore()
    async with at_address(network, 1, "host") as host:
        with ended_by(ending) as end:
            async with at_address(network, 2, "bot", "host", store=store) as bot:
                await bot.submit([limit()] * 2)
                await trio.sleep(3)
                network.partition([bot])
                await bot.cancel_orders()
                await bot.submit(gb.LimitOrder("TWO", "buy", price=1, quantity=1))
                stopped_s = trio.current_time()
                await end()
        assert trio.current_time() - stopped_s < DEPARTURE_S + 0.5
        assert warnings_in(caplog) == ["2 cancels in ONE, 1 order in TWO"]
        network.heal()
        async with at_address(network, 2, "bot", "host", store=store):
            await until(lambda: host.depth("ONE") == ([], []), "the cancels arrive")


async def test_peers_that_stop_one_after_another_do_not_warn(caplog):
    async with gb.open_peers(GENESIS, 3) as peers:
        for peer in peers:
            await peer.submit(limit())
        await gb.wait_until_equal(peers)
    assert warnings_in(caplog) == []


async def test_link_that_never_confirms_delays_the_stop_only_briefly(caplog):
    network = gb.MemoryNetwork()

    async def stay_silent():
        async with raw_connection(network, 2, dial="bot"):
            await trio.sleep(10)

    async with trio.open_nursery() as nursery:
        async with at_address(network, 1, "bot", alone=True) as bot:
            nursery.start_soon(stay_silent)
            await until(bot.peers, "it is linked")
            await bot.submit(limit())
            stopped_s = trio.current_time()
        assert trio.current_time() - stopped_s == pytest.approx(DEPARTURE_S, abs=0.1)
    assert warnings_in(caplog) == ["1 order in ONE"]


@pytest.mark.parametrize("market", [None, "ONE"])
async def test_cancel_orders_covers_stored_and_queued_orders_but_not_later_ones(market):
    async with (
        gb.open_peer(GENESIS, keypair(1), store=gb.MemoryStore(write_s=1)) as peer,
        trio.open_nursery() as nursery,
    ):
        for call, argument in (
            (peer.submit, limit(price=1)),
            (peer.submit, limit(price=2)),
            (peer.cancel_orders, market),
            (peer.submit, limit(price=3)),
        ):
            nursery.start_soon(call, argument)
            await trio.sleep(0.1)
    assert [order.price for order in peer.orders()] == [3]


async def test_cancel_orders_does_not_wait_for_the_backpressure_on_queued_orders():
    options = {"link": gb.Link(latency=(0.2, 0.2)), "config": gb.GossipConfig(backlog_bytes=0)}
    async with gb.open_peers(GENESIS, 2, witnesses=1, **options) as (_, peer):
        await trio.sleep(4)
        await peer.submit(limit())
        async with trio.open_nursery() as nursery:
            nursery.start_soon(peer.submit, limit())
            await trio.sleep(0.05)
            assert peer.statistics().queued_submits == 1
            with trio.fail_after(0.05):
                assert len(await peer.cancel_orders()) == 2


class UsersStore(gb.MemoryStore):
    """It might write through a task of its own."""


@pytest.mark.parametrize(
    ("new_store", "is_cancelled", "stored_count"),
    [(gb.MemoryStore, False, 1), (gb.MemoryStore, True, 0), (UsersStore, False, 0)],
)
@virtual_time
async def test_interrupted_peer_stores_what_it_has_shown_unless_that_could_hang(
    new_store, is_cancelled, stored_count
):
    """A cancellation also ends the tasks of a user's store, so a write could hang."""
    genesis = gb.Genesis("shop", [gb.Market("TEA")])
    network, store = gb.MemoryNetwork(), new_store()
    options = {"transport": network.transport(), "bootstrap": ["ann"], "store": store}
    async with gb.open_peer(
        genesis, gb.Keypair.generate(), transport=network.transport("ann")
    ) as ann:
        with trio.CancelScope() as scope, suppress(KeyboardInterrupt):
            async with gb.open_peer(genesis, gb.Keypair.generate(), **options) as bob:
                await trio.sleep(5)
                await ann.submit(gb.LimitOrder("TEA", "buy", price=1, quantity=1))
                await gb.wait_until_equal([ann, bob])
                assert len(store) == 0
                if not is_cancelled:
                    raise KeyboardInterrupt
                scope.cancel()
                await trio.sleep_forever()
    assert len(store) == stored_count


@pytest.mark.long
@real_time
async def test_interrupted_member_of_a_folder_stores_what_it_has_shown(tmp_path):
    async with gb.start_market(tmp_path / "ann", gb.Market("TEA"), listen="127.0.0.1:0") as ann:
        with suppress(KeyboardInterrupt):
            async with gb.join_market(ann.invite(), tmp_path / "bob") as bob:
                await trio.sleep(0.5)
                receipt = await ann.submit(gb.LimitOrder("TEA", "buy", price=1, quantity=1))
                while bob.order(receipt.order_id) is None:
                    await trio.sleep(0.005)
                raise KeyboardInterrupt
    async with gb.open_folder(tmp_path / "bob") as bob:
        assert bob.order(receipt.order_id)
