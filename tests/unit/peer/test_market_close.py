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


async def test_only_witness_does_not_wait_for_absent_guests():
    genesis = gb.Genesis("close", [gb.Market("ONE", closes=gb.HALTED)], [keypair(1).peer_id])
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
@pytest.mark.parametrize("seed", repeated(range(3)))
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
