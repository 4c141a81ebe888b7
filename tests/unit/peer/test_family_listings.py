"""Witnesses list, revise and halt families. No two listings that overlap take effect."""

from datetime import timedelta

import pytest
import trio
from support.club import club
from support.levels import install_current_rules, starting_at_level_1
from support.scenario import limit
from support.trio_peers import drain_events
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.replica.approval_payload import decode_approval, encode_listing, level_of

pytestmark = [virtual_time, pytest.mark.long]

GENESIS = gb.Genesis("club", [gb.Market("TEA")])
ITEMS, AXE = gb.Market("ITEM/*", family=True), gb.Market("ITEM/axe")
HOUR = timedelta(hours=1)
SLOTS = gb.Market("CPU/*", every=HOUR, ahead=3, offset=timedelta(minutes=5))


async def outcomes(*approvals):
    """Make all (peer, market) approvals at once, and return whether each has taken effect."""
    results = [True] * len(approvals)

    async def approve(place, peer, market):
        try:
            await peer.approve(gb.ListMarket(market), wait=True)
        except gb.GossipbookError:
            results[place] = False

    with trio.fail_after(120):
        async with trio.open_nursery() as nursery:
            for place, approval in enumerate(approvals):
                nursery.start_soon(approve, place, *approval)
    return results


async def test_answers_to_requests_list_revise_and_halt_a_family():
    async with gb.open_peers(GENESIS, 3, witnesses=3) as (ann, *others):

        async def answer(peer):
            async with peer.events() as events:
                async for event in events:
                    if isinstance(event, gb.ApprovalRequested):
                        await peer.approve(event.change)

        async with trio.open_nursery() as nursery:
            for peer in others:
                nursery.start_soon(answer, peer)
            assert await outcomes((ann, SLOTS)) == [True]
            slot = SLOTS.slot(ann.now(), 2)
            offer = await ann.place(limit("sell", market=slot))
            capped, halted = (
                gb.Market("CPU/*", max_open_orders=9),
                gb.Market("CPU/*", closes=gb.HALTED),
            )
            assert await outcomes((ann, capped), (ann, halted)) == [True, True]  # one is renewed
            nursery.cancel_scope.cancel()
        with trio.fail_after(10):
            await others[0].wait_until_closed(slot)
        listed = ann.genesis.market("CPU/*")
        assert (listed.every, listed.ahead, listed.offset) == (HOUR, 3, timedelta(minutes=5))
        assert (listed.max_open_orders, listed.closes) == (9, gb.HALTED)
        await trio.sleep(5)
        assert ann.order(offer.receipt.order_id).reason == "expired"


async def test_order_waits_for_its_witnesses_own_listing_of_the_family():
    async with gb.open_peers(GENESIS, 2, witnesses=2) as (ann, ben):
        await ann.approve(gb.ListMarket(ITEMS))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ann.place, limit(market="ITEM/axe"))
            await trio.sleep(1)
            await ben.approve(gb.ListMarket(ITEMS))
        assert ann.symbols("ITEM/*") == ["ITEM/axe"]


@pytest.mark.parametrize(
    ("market", "refusal"),
    [
        (gb.Market("ITEM/*", every=HOUR), "cannot change"),
        (gb.Market("CPU/*", every=2 * HOUR), "cannot change"),
        (gb.Market("CPU/*", tick_size="0.5"), "sizes cannot change"),
        (gb.Market("OLD/*", family=True), "cannot change"),
        (gb.Market("ITEM/*", patient=True), "cannot be patient"),
        (gb.Market("*", family=True), "TEA would be both listed and in the family"),
        (AXE, "ITEM/axe would be both listed and in the family"),
    ],
)
async def test_listing_cannot_change_a_family_or_overlap_it(market, refusal):
    genesis = GENESIS.changed(markets=[*GENESIS.markets, ITEMS, SLOTS, gb.Market("OLD/*")])
    async with gb.open_peers(genesis, 1, witnesses=1) as (host,):
        with pytest.raises(gb.UsageError, match=refusal):
            await host.approve(gb.ListMarket(market), force=True)
        await host._driver.submit((), encode_listing(gb.Market("ITEM/*"), host.genesis))
        await trio.sleep(2)
        assert host.genesis.markets == genesis.markets


@pytest.mark.parametrize(("first", "second"), [(ITEMS, AXE), (AXE, ITEMS)])
async def test_of_overlapping_listings_in_one_seal_only_the_first_takes_effect(first, second):
    async with gb.open_peers(GENESIS, 2, witnesses=2) as peers:
        for peer in peers:
            for market in (first, second):
                await peer._driver.submit((), encode_listing(market, peer.genesis))
        await trio.sleep(5)
        assert [peer.genesis.markets[1:] for peer in peers] == [(first,), (first,)]


@pytest.mark.parametrize(("first", "second"), [(ITEMS, AXE), (AXE, ITEMS)])
async def test_witness_withdraws_a_listing_before_it_approves_one_that_overlaps(first, second):
    async with gb.open_peers(GENESIS, 2, witnesses=2) as (ann, ben):
        await ann.approve(gb.ListMarket(first))
        with pytest.raises(gb.UsageError, match=r"it overlaps .* first `withdraw`"):
            await ann.approve(gb.ListMarket(second))
        await ann.withdraw_approvals(first.symbol)
        await trio.sleep(2)
        assert await outcomes((ann, second), (ben, second)) == [True, True]


@pytest.mark.parametrize(
    ("winner", "loser"),
    [
        (ITEMS, AXE),
        (AXE, ITEMS),
        (gb.Market("ITEM/*"), ITEMS),
        (gb.Market("CPU/*", every=HOUR), SLOTS),
    ],
)
async def test_wait_for_a_listing_fails_once_a_rival_has_taken_its_symbols(winner, loser):
    async with gb.open_peers(GENESIS, 4, witnesses=4) as (ann, *others), ann.events() as events:
        approvals = [(ann, loser), *[(peer, winner) for peer in others]]
        assert await outcomes(*approvals) == [False, True, True, True]
        assert ann.genesis.markets[1:] == (winner,)
        (overruled,) = await drain_events(events, gb.ListingOverruled)
        assert overruled.market == loser
        await ann.withdraw_approvals(loser.symbol)
        await trio.sleep(2)
        assert ann.listings == []


@pytest.mark.parametrize("size", [2, 4])
async def test_autopilot_lists_one_of_two_overlapping_requests_and_revises_it(size):
    async with club(size) as cluster:
        witnesses = cluster.peers[0].membership.witnesses
        seated = next(peer for peer in cluster.peers if peer.peer_id in witnesses)
        member = next(peer for peer in cluster.peers if peer.peer_id not in witnesses)
        assert await outcomes((seated, ITEMS), (member, AXE)) == [True, False]
        assert await outcomes((member, SLOTS)) == [True]
        assert await outcomes((member, gb.Market("CPU/*", closes=gb.HALTED))) == [True]
        listed = member.genesis.market("CPU/*")
        assert (listed.every, listed.closes) == (HOUR, gb.HALTED)


async def test_stored_listing_of_a_family_below_level_3_has_no_effect():
    assert level_of(decode_approval(encode_listing(ITEMS, GENESIS))) == 3
    with starting_at_level_1():
        async with gb.open_peers(GENESIS, 1, witnesses=1) as (host,):
            await host.place(limit(market="TEA"))
            await host._driver.submit((), encode_listing(ITEMS, host.genesis))
            await trio.sleep(2)
            install_current_rules()
            await host.place(limit(market="TEA"))
            assert (host.protocol_level, host.listings) == (3, [])
            assert not host.genesis.lists("ITEM/*")
            assert await outcomes((host, ITEMS)) == [True]
