"""An old market without witnesses, on real peers with tiny windows: packing changes nothing that a
program sees, and a deep replay hides no entry that the peer has reported.
"""

from contextlib import asynccontextmanager
from itertools import permutations

import pytest
import trio
from reference.authors import TestAuthor, sell
from support.old_peers import (
    GENESIS,
    PACE_S,
    is_replaying,
    key_of,
    limit,
    open_named,
    replay_held_at,
    segment_count,
    trade,
)
from support.old_replicas import counting_block_decodes, counting_page_decodes
from support.store_files import folder_in_memory
from support.tiny_windows import tiny_windows
from support.trio_peers import drain_events, until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.cli.prompt.session import Session
from gossipbook.log.clock import hlc_at
from gossipbook.peer.causes import Causes
from gossipbook.services import metrics
from gossipbook.services.web import subjects

pytestmark = virtual_time

TRADES = 15
WHILE_S = 1
"""Enough time for whatever does not wait for a held replay."""


@pytest.fixture(autouse=True)
def counts():
    with tiny_windows() as counts:
        yield counts
    assert counts["packings"] or counts["swaps"], "the market has stayed young"


@pytest.fixture
def folder():
    with folder_in_memory() as folder:
        yield folder


@asynccontextmanager
async def late_order_on_its_way():
    """Yield Ann's peer, Bob's, and Bob's ask. That precedes her history, and takes her first buy,
    so that her own ask at 500 reopens. His peer has just begun to dial hers.
    """
    network = gb.MemoryNetwork()
    async with open_named("ann", network) as ann, open_named("bob", network) as bob:
        late = await bob.submit(limit("sell", 500))
        await trio.sleep(1)
        await trade(ann, 1, price=500)
        await trade(ann, TRADES)
        bob.join("ann")
        yield ann, bob, late


# ---------------------------------------------------------------- one rule for reads


def triple_of(peer, order=("root", "frontier_root", "entry_count")):
    return {name: getattr(peer, name) for name in order}


@pytest.mark.parametrize("order", [*permutations(["root", "frontier_root", "entry_count"])])
async def test_roots_and_count_describe_the_same_entries_in_any_order_of_reading(order):
    async with late_order_on_its_way() as (ann, bob, _):
        before = triple_of(ann)
        async with replay_held_at(ann):
            assert triple_of(ann, order) == before and is_replaying(ann)
        await gb.wait_until_equal([ann, bob])
        after = triple_of(ann, order)
        assert after == triple_of(bob) and after["entry_count"] == TRADES + 2
        assert all(after[name] != before[name] for name in order)


async def test_entry_that_becomes_due_between_two_reads_waits_for_the_next_step():
    async with open_named("ann") as ann:
        await trade(ann, TRADES)
        hlc = hlc_at(ann.running.local_ms + 40_000)
        entry = TestAuthor(2, ann.genesis).write(sell(500), hlc=hlc)
        ann.replica.add([entry], local_ms=ann.running.local_ms)
        before = triple_of(ann)
        assert (before["entry_count"], ann.statistics().held_back_entries) == (TRADES, 1)
        trio.lowlevel.current_clock().jump(60)
        assert triple_of(ann) == before
        await trio.sleep(1)
        assert ann.entry_count == TRADES + 1 and ann.root != before["root"]


async def test_links_proofs_and_statistics_never_complete_a_replay():
    async with late_order_on_its_way() as (ann, _, _), replay_held_at(ann):
        assert (len(ann.links()), ann.proofs(), ann.statistics().entries) == (1, [], TRADES + 1)
        assert is_replaying(ann)


@pytest.mark.parametrize("command", ["wait equal", f"wait entries {TRADES + 2}"])
async def test_prompt_waits_for_a_replay(command):
    async def wait_and_read():
        await Session(ann).answer(command)
        states.append(ann.order(late.order_id).state)

    states = []
    async with (
        late_order_on_its_way() as (ann, _, late),
        trio.open_nursery() as nursery,
        replay_held_at(ann),
    ):
        nursery.start_soon(wait_and_read)
        await trio.sleep(WHILE_S)
        assert is_replaying(ann) and not states
    assert states == ["filled"]


async def test_reads_of_the_books_never_complete_a_replay():
    async with late_order_on_its_way() as (ann, _, late):
        before = books_of(ann)
        async with replay_held_at(ann):
            assert books_of(ann) == before
            assert ann.order(late.order_id) is ann.outcome(late.command_id) is None
            assert is_replaying(ann)


def books_of(peer):
    reads = peer.depth, peer.trades, peer.fills, peer.commands, peer.history, peer.position
    return peer.root, peer.book("TEA").orders, peer.orders(), [read("TEA") for read in reads]


async def test_page_metrics_and_prompt_never_complete_a_replay():
    async with late_order_on_its_way() as (ann, _, _), replay_held_at(ann):
        assert subjects.describe(ann)["entries"] == TRADES + 1
        subjects.describe_market(ann, "TEA")
        assert [*metrics.families(metrics.read(ann))]
        assert (await Session(ann).answer("status")).lines
        assert is_replaying(ann)


async def test_wait_for_a_replay_is_not_blamed_on_the_links():
    async with (
        late_order_on_its_way() as (ann, _, _),
        replay_held_at(ann),
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(ann.wait_until_caught_up)
        await trio.sleep(1)
        assert "matched again" in Causes(ann).of_waits().text
        nursery.cancel_scope.cancel()


async def test_own_order_trades_during_a_replay_without_completing_it():
    async with late_order_on_its_way() as (ann, _, _), replay_held_at(ann):
        _, bid = await ann.submit([limit("sell", 90), limit("buy", 90)])
        assert ann.order(bid.order_id).state == "filled"
        assert is_replaying(ann)


@asynccontextmanager
async def order_overtaken_during_its_write():
    """Yield Ann's peer and a function that submits a bid. While her store writes that, Bob's newer
    trades arrive, and she packs them.
    """

    async def submit():
        nursery.start_soon(trade, bob, TRADES)
        return await ann.submit(limit("buy", 1))

    network, store = gb.MemoryNetwork(), gb.MemoryStore(write_s=TRADES + 5)
    async with (
        open_named("ann", network, store=store) as ann,
        open_named("bob", network, bootstrap=["ann"]) as bob,
        trio.open_nursery() as nursery,
    ):
        await gb.wait_until_equal([ann, bob])
        yield ann, submit


async def test_submit_waits_for_the_steps_of_a_replay_that_its_order_needs():
    async def submit_and_read():
        states.append(ann.order((await submit()).order_id).state)

    states = []
    async with order_overtaken_during_its_write() as (ann, submit), trio.open_nursery() as nursery:
        nursery.start_soon(submit_and_read)
        async with replay_held_at(ann):
            await trio.sleep(WHILE_S)
            assert is_replaying(ann) and not states
    assert states == ["open"]


async def test_submit_that_is_cancelled_during_that_replay_returns_its_receipt():
    async def submit_until_cancelled():
        with scope:
            receipts.append(await submit())

    receipts, scope = [], trio.CancelScope()
    async with order_overtaken_during_its_write() as (ann, submit), trio.open_nursery() as nursery:
        nursery.start_soon(submit_until_cancelled)
        async with replay_held_at(ann):
            scope.cancel()
            await trio.sleep(WHILE_S)
            assert is_replaying(ann) and len(receipts) == 1


async def test_receipts_after_a_lost_store_wait_until_reads_show_their_orders():
    async def look_up_and_read():
        (receipt,) = await ann.receipts(7)
        found.append(ann.order(receipt.order_id))

    network, found = gb.MemoryNetwork(), []
    async with open_named("bob", network) as bob:
        async with open_named("ann", network, bootstrap=["bob"]) as ann:
            await trade(ann, TRADES)
            await ann.submit(limit("buy", 1), client_id=7)
            await gb.wait_until_equal([ann, bob])
        async with (
            open_named("ann", network, bootstrap=["bob"], alone=False) as ann,
            trio.open_nursery() as nursery,
        ):
            nursery.start_soon(look_up_and_read)
            async with replay_held_at(ann):
                await until(lambda: ann.replica.deferrals.writer, "her log is recovered")
                await trio.sleep(WHILE_S)
                assert is_replaying(ann) and not found
    assert found[0].state == "open"


WAITS = {
    "cancel_orders": lambda ann, bob: ann.cancel_orders(),
    "wait_until_caught_up": lambda ann, bob: ann.wait_until_caught_up(),
    "wait_until_equal": lambda ann, bob: gb.wait_until_equal([ann, bob]),
}


@pytest.mark.parametrize("wait", WAITS)
async def test_wait_ends_after_a_running_replay_without_forcing_it(wait):
    async def wait_and_read():
        await WAITS[wait](ann, bob)
        states.append(ann.order(late.order_id).state)

    states = []
    async with (
        late_order_on_its_way() as (ann, bob, late),
        trio.open_nursery() as nursery,
        replay_held_at(ann),
    ):
        nursery.start_soon(wait_and_read)
        await trio.sleep(WHILE_S)
        assert is_replaying(ann) and not states
    assert states == ["filled"]


async def test_cancel_orders_covers_an_order_that_the_running_replay_reopens():
    async with late_order_on_its_way() as (ann, _, _):
        async with replay_held_at(ann):
            assert not ann.orders()
        (cancel,) = await ann.cancel_orders()
        assert ann.outcome(cancel.command_id).price == 500
        assert ann.depth("TEA") == ([], [])


async def test_fork_is_announced_once_the_books_lack_its_void_orders():
    network = gb.MemoryNetwork()
    async with open_named("ann", network) as ann, ann.events() as events:
        async with open_named("bob", network, bootstrap=["ann"]) as bob:
            void = await bob.submit(limit("buy", 1))
            await gb.wait_until_equal([ann, bob])
        await trade(ann, TRADES)
        async with open_named("bob", network) as bob_without_store:
            await bob_without_store.submit(limit("buy", 2))
            bob_without_store.join("ann")
            async with replay_held_at(ann):
                with trio.move_on_after(WHILE_S):
                    async for event in events:
                        assert not isinstance(event, gb.ForkProven)
                assert ann.order(void.order_id).state == "open"
                assert (ann.proofs(), ann.entry_count) == ([], TRADES + 1)
                with_void_order = ann.frontier_root
            while not isinstance(await anext(events), gb.ForkProven):
                pass
            assert ann.order(void.order_id) is None
            assert (len(ann.proofs()), ann.entry_count) == (1, TRADES)
            assert ann.frontier_root != with_void_order


async def test_joiner_has_the_whole_history_once_it_is_caught_up():
    network = gb.MemoryNetwork()
    async with open_named("ann", network) as ann:
        await trade(ann, TRADES)
        async with open_named("bob", network, bootstrap=["ann"], alone=None) as bob:
            await bob.wait_until_caught_up()
            assert bob.trades("TEA") == ann.trades("TEA") and len(bob.trades("TEA")) == TRADES
            assert segment_count(bob) > 0


async def test_subscriber_and_both_peers_agree_after_a_late_order(counts):
    async with (
        late_order_on_its_way() as (ann, bob, late),
        ann.subscribe("TEA", history=False) as updates,
        ann.events() as events,
    ):
        update = await anext(updates)
        (busted,) = [event for event in update.undone if isinstance(event, gb.Trade)]
        assert (busted.price, update.reasons) == (500, {busted.id: "late-order"})
        assert ann.trades("TEA")[0].maker == late.order_id
        await trio.sleep(10)
        assert ann.root == bob.root and not await drain_events(events, gb.Divergence)
    assert counts["swaps"] >= 2


# ---------------------------------------------------------------- one's own old orders


@pytest.mark.long
async def test_small_reads_of_an_occasional_trader_decode_only_its_blocks():
    network, receipts = gb.MemoryNetwork(), []
    with tiny_windows(per_kept=8):
        async with open_named("ann", network) as bot, open_named("bob", network) as bob:
            bob.join("ann")
            await gb.wait_until_equal([bot, bob])
            for price in (101, 102, 103):
                await bot.submit(limit("sell", price))
                await trio.sleep(PACE_S)
                receipts.append(await bob.submit(limit("buy", price)))
                await trade(bot, 8)
            assert bob.replica.history("TEA").segments.length_of(bob.peer_id) == 3
            with counting_block_decodes() as decode:
                assert [fill.price for fill in bob.fills("TEA", last=10)] == [101, 102, 103]
                assert len(bob.trades("TEA", last=10, own=True)) == 3
                assert len(bob.orders(closed=True)) == 3
                for receipt in receipts:
                    assert bob.order(receipt.order_id).state == "filled"
                    assert isinstance(bob.outcome(receipt.command_id), gb.Accepted)
            assert decode.call_count == 3


@pytest.mark.long
async def test_first_client_id_decodes_no_page(folder):
    async with open_named("ann", store=folder / "ann") as ann:
        await trade(ann, TRADES)
        with counting_page_decodes() as decode:
            await ann.submit(limit("buy", 1), client_id=1)
        assert decode.call_count == 0
        await trade(ann, 3)
    async with open_named("ann", store=folder / "ann") as ann:
        await trade(ann, 1)  # a new entry needs the id of its predecessor, which may be packed
        with counting_page_decodes() as decode:
            await ann.submit(limit("buy", 2), client_id=2)
        assert decode.call_count == 0
        assert ann.replica.logs[ann.peer_id].packed_length > TRADES


@pytest.mark.parametrize("client_ids", [(1, 2, 3), (30, 10, 20)], ids=["rising", "unordered"])
async def test_retries_of_packed_client_ids_place_nothing(client_ids, folder):
    async def submit_all(peer):
        orders = {number: [limit("buy", number), limit("buy", 50)] for number in client_ids}
        calls = [await peer.submit(orders[number], client_id=number) for number in client_ids]
        return [receipt.order_id for receipts in calls for receipt in receipts]

    async with open_named("ann", store=folder / "ann") as ann:
        placed = await submit_all(ann)
        await trade(ann, 8)
        assert ann.replica.logs[ann.peer_id].packed_length > len(client_ids)
        assert await submit_all(ann) == placed
    async with open_named("ann", store=folder / "ann") as ann:
        assert await submit_all(ann) == placed
        assert [receipt.order_id for receipt in await ann.receipts(client_ids[1])] == placed[2:4]
        assert len(ann.orders()) == len(placed) and ann.entry_count == len(client_ids) + 8


# ---------------------------------------------------------------- continuing


def holdings_at(peer):
    book = [(order.order_id, order.price, order.quantity) for order in peer.book("TEA").orders]
    return book, [tuple(peer.position("TEA", key_of(name).peer_id)) for name in ("ann", "bob")]


@asynccontextmanager
async def ann_and_bob(genesis, folder):
    """Open both peers on their stores. Bob trusts Ann's checkpoint, if she has one."""
    network = gb.MemoryNetwork()
    async with open_named("ann", network, genesis=genesis, store=folder / "ann") as ann:
        options = {"bootstrap": ["ann"], "checkpoint": ann.checkpoint}
        async with open_named(
            "bob", network, genesis=genesis, store=folder / "bob", **options
        ) as bob:
            await bob.wait_until_caught_up()
            yield ann, bob


@pytest.mark.long
@pytest.mark.parametrize(("lots", "resting"), [(1, 0), (2, 5)], ids=["empty book", "open orders"])
async def test_adding_a_witness_keeps_positions_and_orders(lots, resting, folder):
    async with ann_and_bob(GENESIS, folder) as (ann, bob):
        for _ in range(10):
            await ann.submit(limit("sell", 7, lots))
            await trio.sleep(PACE_S)
            await bob.submit(limit("buy", 7))
        await gb.wait_until_equal([ann, bob])
        book, positions = holdings_at(ann)
        assert positions == [(0, 10, 0, 70), (10, 0, 70, 0)] and len(book) == resting
        assert segment_count(ann) > 0 and segment_count(bob) > 0
    terms = gb.Genesis("old", GENESIS.markets, witnesses=[ann.peer_id])
    continued = gb.continue_network(folder / "ann", folder / "next.network", terms)
    async with ann_and_bob(continued, folder) as (ann, bob):
        assert holdings_at(ann) == holdings_at(bob) == (book, positions)
