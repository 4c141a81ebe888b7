"""Corrupt memory in an old market is found, reported and repaired, wherever it lies. A subscriber
ends up with the events of a sound peer.
"""

from contextlib import asynccontextmanager
from typing import NamedTuple

import pytest
import trio
from support.old_peers import limit, open_named, replay_held_at, trade
from support.old_replicas import corrupt_segment, flipped, net_events
from support.tiny_windows import tiny_windows
from support.trio_peers import drain_events, until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.book.payload import SELL

pytestmark = [pytest.mark.long, virtual_time]

COMPARISON_S = 40
"""Enough time to compare books, to repair them, and to call a dispute unresolved."""


@pytest.fixture(autouse=True)
def counts():
    with tiny_windows() as counts:
        yield counts


class Town(NamedTuple):
    """Ann and Bob are linked. Cy has not dialled yet, and has a bid that precedes all orders."""

    ann: gb.Peer
    bob: gb.Peer
    cy: gb.Peer
    network: gb.MemoryNetwork
    healed: list[gb.Divergence]
    """Ann's repairs, once the block has ended."""


@asynccontextmanager
async def town_where_ann_is_repaired():
    """Yield a market with ten trades, and Bob's ask of 5 at 200. The block corrupts Ann's peer."""
    network = gb.MemoryNetwork()
    async with (
        open_named("ann", network) as ann,
        open_named("bob", network, bootstrap=["ann"]) as bob,
        open_named("cy", network) as cy,
        ann.subscribe("TEA", buffer=1_000) as updates,
        ann.events() as events,
    ):
        await cy.submit(limit("buy", 100))
        await trio.sleep(1)
        await bob.submit(limit("sell", 200, 5))
        await trade(bob, 10)
        yield (town := Town(ann, bob, cy, network, []))
        await trio.sleep(COMPARISON_S)
        divergences = await drain_events(events, gb.Divergence)
        assert "unresolved" not in [event.status for event in divergences]
        town.healed.extend(event for event in divergences if event.status == "healed")
        assert [event.market for event in town.healed] == ["TEA"]
        assert (ann.root, ann.history("TEA")) == (bob.root, bob.history("TEA"))
        assert net_events(await drain_events(updates)) == set(bob.history("TEA").events)
        assert (ann.replica.rebuilt_count, bob.replica.rebuilt_count) == (1, 0)


def shrink_ask(peer):
    engine = peer.replica.market("TEA").engine
    (order,) = engine._book.orders(SELL)
    order.level.resize(order, -1)
    engine._view = None


def segments_of(peer):
    return peer.replica.history("TEA").segments


async def test_corrupt_live_book_is_repaired():
    async with town_where_ann_is_repaired() as town:
        shrink_ask(town.ann)
    assert (town.healed[0].side, town.healed[0].price_ticks) == ("sell", 200)


async def test_corrupt_book_that_has_traded_and_was_packed_is_repaired():
    async with town_where_ann_is_repaired() as town:
        ann = town.ann
        town.network.partition(["ann"])
        shrink_ask(ann)
        wrong = await ann.submit(limit("buy", 200, 5))
        await trade(ann, 6, price=300)
        assert segments_of(ann).length_of(ann.peer_id) > wrong.order_id.seq + 1
        assert ann.order(wrong.order_id).filled == 4
        town.network.heal()
        await until(lambda: ann.order(wrong.order_id).filled == 5, "the repair", within_s=90)
    assert town.healed[0].peer_id == town.bob.peer_id


@pytest.mark.parametrize("field", ["commands", "results"])
async def test_read_that_finds_a_flipped_bit_in_a_segment_repairs_it(field):
    async with town_where_ann_is_repaired() as town:
        corrupt_segment(segments_of(town.ann).all[2], field)
        assert town.ann.commands("TEA") == town.bob.commands("TEA")
    assert "checksum" in town.healed[0].detail


@pytest.mark.parametrize("field", ["commands", "results", "snapshot"])
async def test_replay_that_finds_a_flipped_bit_in_a_segment_repairs_it(field):
    async with town_where_ann_is_repaired() as town:
        corrupt_segment(segments_of(town.ann).all[0], field)
        town.cy.join("ann")
    assert town.ann.trades("TEA")[0].maker.author == town.cy.peer_id


async def test_flipped_bit_in_the_packed_outcomes_is_repaired_from_the_logs():
    """They have no checksum, but the root covers them."""
    async with town_where_ann_is_repaired() as town:
        segments = segments_of(town.ann)
        segments._outcomes = flipped(segments._outcomes)
        await trade(town.bob, 4)
    assert (town.healed[0].peer_id, town.healed[0].side) == (town.bob.peer_id, None)


async def test_corrupt_book_is_repaired_although_its_snapshot_is_corrupt_too():
    async with town_where_ann_is_repaired() as town:
        live, segments = town.ann.replica.market("TEA"), segments_of(town.ann)
        segments.snapshot = flipped(segments.snapshot)
        live.unsealed_past = segments.as_past  # which shares these bytes
        shrink_ask(town.ann)


async def test_flipped_bit_in_a_backlog_loses_no_late_order():
    async with town_where_ann_is_repaired() as town:
        town.cy.join("ann")
        async with replay_held_at(town.ann):
            chunks = town.ann.replica.packer._markets[0].backlog.chunks
            chunks[0] = chunks[0]._replace(data=flipped(chunks[0].data))
    assert town.ann.trades("TEA")[0].maker.author == town.cy.peer_id
