"""``Peer.ledger`` on running peers: pages, restarts, retention and missed trades."""

from datetime import timedelta

import pytest
import trio
from support.geneses import with_witness_terms
from support.scenario import limit
from support.trio_peers import at_address, keypair
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = virtual_time

GENESIS = with_witness_terms(gb.Genesis("club", [gb.Market("ONE")]), checkpoint_every=16)
KEY = keypair(1)
ALONE = GENESIS.changed(witnesses=[KEY.peer_id])
BATCH = [limit("sell", 5), limit("buy", 5)] * 8


async def trade(peer, batches, pause_s=0):
    """Trade for this many batches, each of which ends with a checkpoint, and return the trades."""
    trades = []
    for _ in range(batches):
        await peer.place(BATCH)
        trades += peer.trades("ONE", 8)
        await trio.sleep(pause_s)
    return trades


async def test_ledger_returns_pruned_and_recent_trades_after_a_restart(tmp_path):
    async with gb.open_peer(ALONE, KEY, store=tmp_path / "a.db", alone=True) as peer:
        trades = await trade(peer, 6)
        await peer.place(BATCH[:2])
        trades += peer.trades("ONE", 1)
        await peer.submit(BATCH[:2])
        assert await peer.ledger("ONE") == trades, "the tentative trade is left out"
        await trio.sleep(1)
        trades += peer.trades("ONE", 1)
    async with gb.open_peer(ALONE, KEY, store=tmp_path / "a.db") as peer:
        assert len(peer.trades("ONE")) < len(trades)
        read, start = [], None
        while page := await peer.ledger("ONE", start, limit=7):
            read, start = read + page, page.next
        assert read == trades and all(trade.final for trade in read)
        assert (page.next, page.first, page.begins) == (50, 0, None)
    with pytest.raises(gb.PeerClosed):
        await peer.ledger("ONE")


async def test_ledger_needs_witnesses_and_a_known_market():
    async with gb.open_peer(GENESIS, KEY) as peer:
        with pytest.raises(gb.NoFinality):
            await peer.ledger("ONE")
    async with gb.open_peer(ALONE, KEY) as peer:
        assert await peer.ledger("ONE") == []
        with pytest.raises(gb.UnknownMarket):
            await peer.ledger("TWO")


async def test_ledger_accepts_a_cursor_into_pruned_history():
    async with gb.open_peer(ALONE, KEY) as peer:
        await peer.place(BATCH[:2])
        cursor = peer.final_position("ONE")
        trades = await trade(peer, 4)
        with pytest.raises(gb.HistoryForgotten, match=r"ledger\(since=\.\.\.\)"):
            peer.fills("ONE", since=cursor)
        assert await peer.ledger("ONE", since=cursor) == trades


async def test_retention_drops_old_trades_and_reports_the_gap():
    async with gb.open_peer(ALONE, KEY, keep_trades=timedelta(seconds=25)) as peer:
        trades = await trade(peer, 9, pause_s=10)
        with pytest.raises(gb.RETRYABLE_ERRORS, match="lacks trades 0 to 31"):
            await peer.ledger("ONE")
        assert (
            await peer.ledger("ONE", after=trades[-1].time - timedelta(seconds=25)) == trades[48:]
        )


@pytest.mark.parametrize("keep_trades", [30, timedelta(days=-1)])
async def test_invalid_retention_is_refused(keep_trades):
    with pytest.raises(gb.UsageError, match="invalid keep_trades="):
        async with gb.open_peer(ALONE, KEY, keep_trades=keep_trades):
            pass


async def test_ledger_has_the_trades_that_a_subscriber_missed_in_state_sync():
    network, read = gb.MemoryNetwork(), []
    async with (
        gb.open_peers(GENESIS, 2, witnesses=1, network=network) as (witness, member),
        member.subscribe(final=True) as updates,
    ):
        trades = await trade(witness, 1, pause_s=1)
        network.partition([member])
        await witness.approve(gb.ListMarket(gb.Market("NEW")))
        trades += await trade(witness, 5)
        await witness.place([limit("sell", market="NEW"), limit("buy", market="NEW")])
        trades += await trade(witness, 3)
        network.heal()
        with trio.move_on_after(10):
            async for update in updates:
                if update.forgotten is not None:
                    missed = update.forgotten.trades
                    read += await member.ledger(update.market, missed.start, limit=len(missed))
                read += [event for event in update.events if isinstance(event, gb.Trade)]
        assert [trade for trade in read if trade.market == "ONE"] == trades
        assert len(read) == len(trades) + 1


async def test_place_returns_the_outcome_of_an_order_sealed_during_a_partition():
    network = gb.MemoryNetwork(link=gb.Link(latency=(0.01, 0.01)))

    async def fill_and_prune():
        while not witness.book("ONE").orders:
            await trio.sleep(0.001)
        network.partition([member])
        await witness.place(limit("sell", 9, 2))
        await trade(witness, 4)
        network.heal()

    async with (
        gb.open_peers(GENESIS, 2, witnesses=1, network=network) as (witness, member),
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(fill_and_prune)
        result = await member.place(limit("buy", 9, 2))
        assert (result.state, result.filled) == ("filled", 2)


async def test_fill_missed_while_offline_is_recovered_despite_zero_retention():
    network, options = gb.MemoryNetwork(), {"store": gb.MemoryStore(), "keep_trades": timedelta(0)}
    async with at_address(network, 1, "w", genesis=ALONE) as witness:
        async with at_address(network, 2, "m", "w", genesis=ALONE, **options) as member:
            order_id = (await member.place(limit("buy", 9))).order.order_id
        await witness.place(limit("sell", 9))
        await trade(witness, 5, pause_s=10)
        async with at_address(network, 2, "m", "w", genesis=ALONE, **options) as member:
            await trio.sleep(5)
            assert member.order(order_id).state == "filled"
