"""The newest trades for display, when listings have pruned them from the retained history."""

from datetime import timedelta

import pytest
import trio
from support.co_op import CO_OP, FINER_TEA, pass_live_checkpoints, tea, with_families
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.peer.final import inspection as final_inspection
from gossipbook.services import recent_trades
from gossipbook.services.recent_trades import read_recent

pytestmark = virtual_time


async def trade(peer: gb.Peer, *quantities: int) -> list[gb.Trade]:
    """Make a final trade of each quantity, a second apart."""
    for quantity in quantities:
        await trio.sleep(1)
        await peer.place([tea("sell", "10.00", quantity), tea("buy", "10.00", quantity)])
    return peer.trades("TEA", len(quantities))


async def quantities(peer: gb.Peer, count: int) -> list[int]:
    return [trade.quantity for trade in (await read_recent(peer, "TEA", count)).trades]


async def test_pruned_trades_precede_retained_and_tentative_ones() -> None:
    network = gb.MemoryNetwork()
    async with gb.open_peers(CO_OP, 2, witnesses=1, network=network) as (witness, member):
        await trade(member, 1, 2)
        await witness.approve(gb.ListMarket(FINER_TEA))
        await pass_live_checkpoints(witness)
        await trade(member, 3)
        network.partition([member])
        await member.submit([tea("sell", "10.00", 4), tea("buy", "10.00", 4)])
        assert [trade.quantity for trade in member.trades("TEA")] == [3, 4]
        trades, omitted_until = await read_recent(member, "TEA", 10)
        assert [(trade.quantity, trade.final) for trade in trades] == [
            *[(1, True), (2, True), (3, True), (4, False)]
        ]
        assert omitted_until is None
        for count in (1, 2, 3):
            assert await quantities(member, count) == [1, 2, 3, 4][-count:]
        assert (await read_recent(member, "TEA", 3)).omitted_until == trades[0].time


async def test_one_item_has_its_pruned_trades_and_no_bound_from_those_of_others() -> None:
    genesis = with_families(gb.Market("ITEM/*", family=True))
    async with gb.open_peers(genesis, 1, witnesses=1) as (peer,):

        async def trade_in(symbol: str, quantity: int) -> None:
            sides = "sell", "buy"
            await peer.place([gb.LimitOrder(symbol, s, price=1, quantity=quantity) for s in sides])

        await trade_in("ITEM/old", 1)
        await trade_in("ITEM/other", 2)
        await pass_live_checkpoints(peer)
        await trade_in("ITEM/new", 3)
        assert [trade.quantity for trade in peer.trades("ITEM/*")] == [3]
        for symbol, expected in ("ITEM/old", [1]), ("ITEM/new", [3]), ("ITEM/*", [1, 2, 3]):
            trades, omitted_until = await recent_trades.read_charted(peer, symbol, 10)
            assert ([trade.quantity for trade in trades], omitted_until) == (expected, None)


@pytest.mark.long
async def test_bound_lies_between_the_omitted_trades_and_the_others() -> None:
    async with gb.open_peers(CO_OP, 1, witnesses=1) as (peer,):
        trades = []
        for _ in range(3):
            trades += await trade(peer, 1, 2, 3)
            await pass_live_checkpoints(peer)
        for count in range(1, 9):
            newest, omitted_until = await read_recent(peer, "TEA", count)
            assert newest == trades[-count:]
            assert trades[-count - 1].time <= omitted_until < newest[0].time


async def test_at_most_so_many_trades_are_read_from_the_ledger(monkeypatch) -> None:
    monkeypatch.setattr(recent_trades, "MAX_FROM_LEDGER", 2)
    async with gb.open_peers(CO_OP, 1, witnesses=1) as (peer,):
        await trade(peer, 1, 2, 3)
        await pass_live_checkpoints(peer)
        assert await quantities(peer, 10) == [2, 3]


@pytest.mark.long
@pytest.mark.parametrize(("fault", "wait_s"), [("missing", 0), ("late", 2), ("closed", 0)])
async def test_trades_end_at_a_block_that_is_unavailable(monkeypatch, fault, wait_s) -> None:
    load_block = final_inspection.load_block

    async def load(peer, reference):
        if reference.span.end > 1:
            return await load_block(peer, reference)
        if fault == "closed":
            raise gb.PeerClosed("closed")
        return await trio.sleep(20 if fault == "late" else 0)

    async with gb.open_peers(CO_OP, 1, witnesses=1) as (peer,):
        (lost,) = await trade(peer, 1)
        await pass_live_checkpoints(peer)
        kept = await trade(peer, 2)
        await pass_live_checkpoints(peer)
        monkeypatch.setattr(final_inspection, "load_block", load)
        began = peer.now()
        trades, omitted_until = await read_recent(peer, "TEA", 10)
        assert trades == kept and lost.time <= omitted_until < kept[0].time
        assert peer.now() - began == timedelta(seconds=wait_s)


async def test_ledger_is_not_read_if_the_retained_trades_suffice(monkeypatch) -> None:
    monkeypatch.delattr(final_inspection, "ledger_snapshots")
    async with gb.open_peers(CO_OP, 1, witnesses=1) as (peer,):
        await trade(peer, 1)
        assert await quantities(peer, 10) == [1]
        await pass_live_checkpoints(peer)
        await trade(peer, 2)
        assert await quantities(peer, 1) == [2]
