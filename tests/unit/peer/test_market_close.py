"""``wait_until_closed`` returns when the bill is complete, and ``now`` is the market's time."""

from datetime import UTC, datetime, timedelta

import pytest
import trio
from support.repetition import repeated
from support.scenario import limit
from support.trio_peers import at_address, keypair
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing
from gossipbook.finality.replica.closes import CloseWatch

pytestmark = virtual_time


def at(seconds):
    return datetime(2026, 1, 1, tzinfo=UTC) + timedelta(seconds=seconds)


def cluster_of(peers=3, witnesses=1, **options):
    genesis = gb.Genesis("close", [gb.Market("ONE", opens=at(2), closes=at(5))])
    return testing.open_cluster(genesis, peers, witnesses=witnesses, **options)


@pytest.mark.parametrize("is_book_empty", [False, True])
async def test_order_that_arrives_after_the_close_is_in_the_bill(is_book_empty):
    async with cluster_of() as cluster:
        _, ann, bob = cluster.peers
        await trio.sleep_until(3)
        if not is_book_empty:
            await ann.place([limit("sell")] * 2)
        await trio.sleep_until(4.8)
        cluster.partition([2])
        await bob.submit([limit("sell"), limit("buy")])
        await trio.sleep_until(5.3)
        cluster.heal()
        await ann.wait_until_closed("ONE")
        assert 7 < trio.current_time() < 8.2
        assert len(await ann.ledger("ONE")) == 1
        await ann.wait_until_closed("ONE")
        assert ann.entry_count == 2, "she signs an empty entry only if no order expires"


@pytest.mark.parametrize(("closes", "expected_s"), [(at(12), 14), (at(3), 5), (gb.HALTED, 1)])
async def test_wait_follows_changed_hours(closes, expected_s):
    async with cluster_of() as cluster:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.peers[1].wait_until_closed, "ONE")
            await trio.sleep_until(1)
            await cluster.peers[0].approve(gb.ListMarket(gb.Market("ONE", closes=closes)))
        assert expected_s < trio.current_time() < expected_s + 1.2


@pytest.mark.parametrize(("listed_s", "expected_s"), [(1, 14), (5.1, 5.1)])
async def test_next_round_ends_the_wait_but_a_postponement_does_not(listed_s, expected_s):
    async with cluster_of() as cluster:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.peers[1].wait_until_closed, "ONE")
            await trio.sleep_until(listed_s)
            later = gb.Market("ONE", opens=at(10), closes=at(12))
            await cluster.peers[0].approve(gb.ListMarket(later))
        assert expected_s < trio.current_time() < expected_s + 1.2


async def test_calls_await_the_listing_that_their_peer_has_just_approved():
    async with cluster_of(1) as cluster:
        (host,) = cluster.peers
        for closes_s in 4, 10:
            await host.approve(gb.ListMarket(gb.Market("JAM", closes=at(closes_s))))
            await host.wait_until_closed("JAM")
            assert trio.current_time() > closes_s + 2
        await host.approve(gb.ListMarket(gb.Market("HAM")))
        await host.place(gb.LimitOrder("HAM", "buy", price=1, quantity=1), client_id=1, retry=True)
        assert len(host.orders("HAM")) == 1


async def test_wait_ignores_an_unsealed_listing_of_another_market():
    async with cluster_of() as cluster:
        host = cluster.peers[0]
        await host.wait_until_closed("ONE")
        cluster.partition([0])
        await host.approve(gb.ListMarket(gb.Market("JAM")))
        with trio.fail_after(0.1):
            await host.wait_until_closed("ONE")


async def test_only_witness_does_not_wait_for_absent_guests():
    genesis = gb.Genesis(
        "close",
        [gb.Market("ONE", closes=gb.HALTED)],
        [keypair(1).peer_id],
        witnesses=[keypair(1).peer_id],
    )
    opening = at_address(gb.MemoryNetwork(), 1, "host", "guest", genesis=genesis, alone=True)
    async with opening as host:
        with trio.fail_after(5):
            await host.wait_until_closed("ONE")
        assert not host.caught_up


async def test_restarted_peer_does_not_report_a_close_that_was_revoked_in_its_absence():
    async with cluster_of() as cluster:
        await cluster.peers[1].wait_until_closed("ONE")
        await cluster.leave(1)
        await cluster.peers[0].approve(gb.ListMarket(gb.Market("ONE", closes=at(15))))
        await trio.sleep(1)
        await (await cluster.restart(1)).wait_until_closed("ONE")
        assert trio.current_time() > 17


async def test_wait_outlasts_a_stall_and_signs_only_once():
    async with cluster_of() as cluster:
        await cluster.crash(0)
        with trio.move_on_at(15) as stalled:
            await cluster.peers[1].wait_until_closed("ONE")
        assert stalled.cancelled_caught and cluster.peers[1].entry_count == 1
        await cluster.restart(0)
        with trio.fail_after(10):
            await cluster.peers[1].wait_until_closed("ONE")


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(3), in_ci=1))
async def test_guests_see_the_close_although_their_host_stops_at_once(seed):
    async with cluster_of(9, dialable=[0], seed=seed) as cluster:
        with trio.fail_after(10):
            async with trio.open_nursery() as nursery:
                for guest in cluster.peers[1:]:
                    nursery.start_soon(guest.wait_until_closed, "ONE")
                await cluster.peers[0].wait_until_closed("ONE")
                await cluster.leave(0)


@pytest.mark.parametrize(("witnesses", "error"), [(0, gb.NoFinality), (1, gb.UnknownMarket)])
async def test_wait_that_cannot_end_is_refused(witnesses, error):
    async with cluster_of(1, witnesses) as cluster:
        with pytest.raises(error):
            await cluster.peers[0].wait_until_closed("HAM")


async def test_now_follows_virtual_time_and_corrects_the_machines_clock():
    async with cluster_of() as cluster:
        cluster.set_clock_offset(2, 20)
        assert cluster.peers[2].now() >= at(20), "until its links answer, this may be a sleep"
        for wait_s in 0.3, 15:
            await trio.sleep(wait_s)
            for peer in cluster.peers:
                assert abs(peer.now() - at(trio.current_time())) < timedelta(seconds=0.05)


async def relist(cluster, **terms):
    await cluster.peers[0].approve(gb.ListMarket(gb.Market("ONE", **terms)))
    await trio.sleep(0.5)


@pytest.mark.parametrize("is_pruned", [False, pytest.param(True, marks=pytest.mark.long)])
@pytest.mark.parametrize(
    ("event", "listed_s", "is_seen", "is_seen_after_sync"),
    [("halt", 3, True, True), ("postponement", 3, False, False), ("next round", 5.5, True, False)],
)
async def test_peer_that_was_cut_off_reads_the_close_from_history(
    event, listed_s, is_seen, is_seen_after_sync, is_pruned
):
    async with cluster_of(2) as cluster, trio.open_nursery() as nursery:
        host, bot = cluster.peers
        await host.place(limit())
        nursery.start_soon(bot.wait_until_closed, "ONE")
        await trio.sleep_until(2.5)
        cluster.partition([1])
        await trio.sleep_until(listed_s)
        if event == "halt":
            await relist(cluster, closes=gb.HALTED)
        await relist(cluster, opens=at(100), closes=at(110))
        for cap in range(1, 25 if is_pruned else 2):
            await relist(cluster, max_open_orders=cap)
        await trio.sleep_until(20)
        cluster.heal()
        await trio.sleep(15)
        assert bot.genesis.markets == host.genesis.markets
        assert (bot.replica.checkpoints[0].number > 5) == is_pruned
        assert (not nursery.child_tasks) == (is_seen_after_sync if is_pruned else is_seen)
        nursery.cancel_scope.cancel()


async def test_listing_of_other_terms_or_markets_does_not_end_the_wait_early():
    async with cluster_of(2) as cluster:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.peers[1].wait_until_closed, "ONE")
            await trio.sleep_until(5.1)
            await relist(cluster, max_open_orders=9)
            await cluster.peers[0].approve(gb.ListMarket(gb.Market("JAM", closes=gb.HALTED)))
        assert 7 < trio.current_time() < 8.2


async def test_far_close_is_awaited_without_polling(monkeypatch):
    looks, has_closed = [], CloseWatch.has_closed
    monkeypatch.setattr(
        CloseWatch, "has_closed", lambda watch: looks.append(1) or has_closed(watch)
    )
    genesis = gb.Genesis("close", [gb.Market("ONE", closes=at(60))])
    async with testing.open_cluster(genesis, 1, witnesses=1) as cluster:
        await cluster.peers[0].wait_until_closed("ONE")
        assert 62 < trio.current_time() < 63 and len(looks) < 15


@pytest.mark.parametrize("tick_size", [None, "0.5"], ids=["new market", "finer tick"])
async def test_order_waits_for_the_listing_that_its_witness_has_approved(tick_size):
    market = gb.Market("ONE", tick_size=tick_size) if tick_size else gb.Market("HAM")
    order = gb.LimitOrder(market.symbol, "buy", price=tick_size or 1, quantity=1)
    async with cluster_of(2, witnesses=2) as cluster:
        ann, bob = cluster.peers
        await ann.approve(gb.ListMarket(market))
        began_s = trio.current_time()
        with pytest.raises(gb.UnknownMarket):
            await ann.submit(gb.LimitOrder("EGG", "buy", price=1, quantity=1))
        assert trio.current_time() == began_s
        with pytest.raises(gb.UsageError, match="listing is still pending"):
            await ann.submit(order)
        assert 10 <= trio.current_time() - began_s < 11
        await bob.approve(gb.ListMarket(market))
        assert (await ann.submit(order)).order_id.market == market.symbol


async def test_wait_follows_overtime_and_covers_the_late_orders_of_the_old_close():
    async with cluster_of() as cluster:
        host, buyer, seller = cluster.peers
        await trio.sleep_until(3)
        await buyer.place(limit("buy"))
        await trio.sleep_until(4.3)
        cluster.partition([2])
        await seller.submit(limit("sell"))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(buyer.wait_until_closed, "ONE")
            await trio.sleep_until(5.1)
            await host.approve(gb.ListMarket(gb.Market("ONE", closes=at(9))), wait=True)
            await trio.sleep_until(5.5)
            cluster.heal()
        assert len(await buyer.ledger("ONE")) == 1
        assert 11 < trio.current_time() < 12.2


@pytest.mark.parametrize(("called_s", "has_returned"), [(3, True), (9, False)])
async def test_close_during_the_catch_up_counts_if_it_follows_the_call(called_s, has_returned):
    async with cluster_of(2) as cluster, trio.open_nursery() as nursery:
        await trio.sleep_until(2)
        await cluster.leave(1)
        cluster.partition([1])
        bot = await cluster.restart(1)

        async def wait():
            await trio.sleep_until(called_s)
            await bot.wait_until_closed("ONE")

        nursery.start_soon(wait)
        await trio.sleep_until(8)
        await relist(cluster, closes=at(100))
        await trio.sleep_until(10)
        cluster.heal()
        await trio.sleep(15)
        assert bot.caught_up and (not nursery.child_tasks) == has_returned
        nursery.cancel_scope.cancel()


async def test_wait_outlasts_an_own_listing_whose_write_fails():
    async with cluster_of(1, store_delay=(0.1, 0.1)) as cluster, trio.open_nursery() as nursery:
        (host,) = cluster.peers
        await trio.sleep_until(2)

        async def fail_to_list():
            cluster.set_store_failing(0, True)
            with pytest.raises(gb.WriteRolledBack):
                await host.approve(gb.ListMarket(gb.Market("JAM")))
            cluster.set_store_failing(0, False)

        nursery.start_soon(fail_to_list)
        await trio.testing.wait_all_tasks_blocked()
        with trio.fail_after(10):
            await host.wait_until_closed("ONE")


async def test_bill_after_a_sleep_has_the_trades_of_that_time():
    async with cluster_of(2) as cluster:
        host, guest = cluster.peers
        await trio.sleep_until(2.5)
        await guest.place(limit("buy"))
        cluster.sleep(1)
        await host.place(limit("sell"))
        await trio.sleep(60)
        cluster.wake(1)
        assert (await guest.bill("ONE")).quantity == 1


async def test_replacement_waits_for_the_finer_tick_that_its_witness_has_approved():
    genesis = gb.Genesis("ticks", [gb.Market("ONE")])
    async with testing.open_cluster(genesis, 1, witnesses=1) as cluster:
        (host,) = cluster.peers
        receipt = await host.submit(gb.LimitOrder("ONE", "buy", price=1, quantity=1))
        await host.approve(gb.ListMarket(gb.Market("ONE", tick_size="0.5")))
        await host.submit(gb.ReplaceOrder(receipt.order_id, price="1.5", quantity=1))
        assert host.genesis.market("ONE").tick_size == 0.5


@pytest.mark.parametrize("waiter", [0, 1], ids=["host", "guest"])
async def test_wait_returns_in_the_halt_although_an_order_rests(waiter):
    genesis = gb.Genesis("close", [gb.Market("ONE")])
    async with testing.open_cluster(genesis, 2, witnesses=1) as cluster:
        host, guest = cluster.peers
        await guest.place(limit("buy", 5))

        async def halt_and_reopen():
            await host.approve(gb.ListMarket(gb.Market("ONE", closes=gb.HALTED)), wait=True)
            await trio.sleep(0.5)
            await host.approve(gb.ListMarket(gb.Market("ONE"), clear="closes"))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(halt_and_reopen)
            await cluster.peers[waiter].wait_until_closed("ONE")
            assert cluster.peers[waiter].genesis.market("ONE").closes == gb.HALTED


async def test_halted_orders_have_ended_after_the_wait_although_the_clock_lags():
    def slow_from_the_host(sender, _):  # which makes a guest's clock lag
        latency_s = 0.02 if sender == "peer-0" else 0
        return gb.Link(latency=(latency_s, latency_s))

    genesis = gb.Genesis("close", [gb.Market("ONE")])
    async with testing.open_cluster(genesis, 2, witnesses=1, link=slow_from_the_host) as cluster:
        host, guest = cluster.peers
        await guest.place(limit("buy", 5))
        await trio.sleep(5)
        cluster.set_link(gb.Link(latency=(0, 0)))
        await host.approve(gb.ListMarket(gb.Market("ONE", closes=gb.HALTED)))
        await guest.wait_until_closed("ONE")
        assert guest.orders("ONE") == [] and guest.depth("ONE") == ([], [])


async def closing_time_s(*, rests, idle_s=0.0, stops_quorum=False):
    """Return how long the second of two witnesses takes to close, after a halt."""
    ids = [keypair(1).peer_id, keypair(2).peer_id]
    genesis = gb.Genesis("close", [gb.Market("ONE")], ids, witnesses=ids)
    network = gb.MemoryNetwork()
    async with gb.open_peer(genesis, keypair(1), transport=network.transport(), alone=True) as ann:
        options = {"transport": network.transport(), "bootstrap": [ann.address]}
        async with gb.open_peer(genesis, keypair(2), **options) as bob:
            if rests:
                await bob.place(limit("buy", 5))
            halt = gb.ListMarket(gb.Market("ONE", closes=gb.HALTED))
            await ann.approve(halt)
            await bob.approve(halt, wait=True)
            if stops_quorum:
                ann.running.own.guard.on_own_seal()  # she stays linked, and never votes again
            await trio.sleep(idle_s)
            began_s = trio.current_time()
        return trio.current_time() - began_s


async def test_closing_peer_awaits_only_the_expiry_of_a_recent_halt():
    assert 1.9 < await closing_time_s(rests=True) < 3
    assert await closing_time_s(rests=False) < 0.5
    assert await closing_time_s(rests=True, idle_s=3) < 0.5


async def test_closing_peer_gives_up_on_an_expiry_that_is_overdue():
    assert 5 < await closing_time_s(rests=True, stops_quorum=True) < 6
    assert await closing_time_s(rests=True, stops_quorum=True, idle_s=6) < 0.5


async def test_wait_does_not_await_an_own_listing_that_the_others_have_made():
    def slow_from_the_last(sender, _):
        latency_s = 3 if sender == "peer-3" else 0.01
        return gb.Link(latency=(latency_s, latency_s))

    async with cluster_of(4, witnesses=4) as cluster:
        *others, slow = cluster.peers
        await trio.sleep_until(2)
        cluster.set_link(slow_from_the_last)
        halt = gb.ListMarket(gb.Market("ONE", closes=gb.HALTED))
        for witness in (slow, *others):
            await witness.approve(halt)
        with trio.fail_after(2):
            await slow.wait_until_closed("ONE")


async def test_smaller_funds_can_be_listed_right_after_the_wait_for_a_halt():
    members = [keypair(1).peer_id, keypair(2).peer_id]
    genesis = gb.Genesis(
        "close", [gb.Market("ONE", funds=gb.Funds(10, 1_000))], members, witnesses=members
    )
    async with testing.open_cluster(genesis, 2, witnesses=1) as cluster:
        host, guest = cluster.peers
        await guest.place(limit("buy", 900))
        await host.approve(gb.ListMarket(gb.Market("ONE", closes=gb.HALTED)))
        await host.wait_until_closed("ONE")
        await host.approve(gb.ListMarket(gb.Market("ONE", funds=gb.Funds(10, 100))))
        await trio.sleep(1)
        assert guest.available("ONE").cash == 100
