"""``Peer.fills`` and ``Peer.trades(own=True)``, with their filters: newest, cursor and final."""

from decimal import Decimal

import pytest
import trio
from support.scenario import limit
from support.trio_peers import keypair, linked_peers, until
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = virtual_time


def network_of(checkpoint_every: int) -> gb.Genesis:
    witnesses = [keypair(1).peer_id]
    return gb.Genesis(
        "fills", [gb.Market("ONE")], witnesses=witnesses, checkpoint_every=checkpoint_every
    )


async def sell(maker: gb.Peer, taker: gb.Peer, *lots: int) -> None:
    """Make one trade from maker to taker for each of these quantities."""
    for quantity in lots:
        await maker.submit(limit("sell", 10, quantity))
        await gb.wait_until_equal([maker, taker])
        await taker.submit(limit("buy", 10, quantity))
        await gb.wait_until_equal([maker, taker])


def lots(fills: list[gb.Fill] | list[gb.Trade]) -> list[Decimal]:
    return [fill.quantity for fill in fills]


async def test_fills_can_be_filtered_by_count_cursor_and_finality() -> None:
    async with linked_peers(2, genesis=network_of(16_384)) as (alice, bob):
        await sell(alice, bob, 1, 2)
        await sell(bob, alice, 3)
        await trio.sleep(1)
        position = alice.final_position("ONE")
        assert position == alice.history("ONE").final_position
        await sell(alice, bob, 4, 5)
        assert lots(alice.fills("ONE")) == [1, 2, 3, 4, 5]
        assert [fill.side for fill in alice.fills("ONE", 3)] == ["buy", "sell", "sell"]
        assert lots(alice.fills("ONE", since=position)) == [4, 5]
        assert lots(alice.fills("ONE", 1, since=position)) == [5]
        assert lots(alice.fills("ONE", 0)) == []
        await alice.submit([limit("sell", 10, 6), limit("buy", 10, 6)])  # a self-trade
        assert lots(alice.fills("ONE", 3)) == [5, 6, 6]
        assert len(alice.fills("ONE", final=True)) < 7
        await trio.sleep(1)
        assert alice.fills("ONE", final=True) == alice.fills("ONE")


async def test_checkpoint_preserves_fills_but_invalidates_a_pruned_cursor() -> None:
    async with linked_peers(1, genesis=network_of(20)) as (peer,):
        made = 0
        while not peer.replica.history("ONE")._retired:
            made += 1
            await peer.submit([limit("sell", 10, made), limit("buy", 10, made)])
            await trio.sleep(0.5)
        before = peer.history("ONE").final_position
        await peer.submit([limit("sell", 10, 99), limit("buy", 10, 99)])
        expected = [quantity for quantity in (*range(1, made + 1), 99) for _ in "ab"]
        assert lots(peer.fills("ONE")) == expected
        assert lots(peer.fills("ONE", 5)) == expected[-5:]
        assert lots(peer.fills("ONE", since=2)) == expected[2:]
        assert lots(peer.fills("ONE", since=before)) == [99, 99]
        while not peer.replica.history("ONE").retained.pruned_count:
            await peer.submit(limit("sell", 20))
            await trio.sleep(0.5)
        with pytest.raises(gb.HistoryForgotten, match="new cursor"):
            peer.fills("ONE", since=2)
        with pytest.raises(gb.UsageError, match="final_position"):
            peer.fills("ONE", since=-1)


async def test_tentative_fill_makes_a_final_order_non_final() -> None:
    """An order counts as final only if everything in its status is final."""
    async with linked_peers(2, genesis=network_of(16_384)) as (alice, bob):
        offer = await alice.submit(limit("sell", 10, 5))
        await alice.wait_until_final(offer)
        assert alice.is_final(offer)
        await bob.submit(limit("buy", 10, 2))
        await until(lambda: len(alice.trades("ONE")) == 1, "it is filled in part")
        order = alice.order(offer.order_id)
        assert order is not None and order.filled == 2
        assert not order.final and not alice.is_final(offer)
        with trio.fail_after(0.1):
            status = await alice.wait_until_final(offer)  # the placement is already final
        assert status is not None and (status.filled, status.final) == (0, True)
        await until(lambda: alice.is_final(offer), "the fill is final, too")
        order = alice.order(offer.order_id)
        assert order is not None and order.final


async def test_own_trades_omit_those_of_others_and_count_a_self_trade_once() -> None:
    async with linked_peers(2, genesis=network_of(16_384)) as (alice, bob):
        await sell(alice, bob, 1)
        await sell(bob, alice, 2)
        await sell(alice, alice, 3, 4)
        await gb.wait_until_equal([alice, bob])
        await sell(bob, bob, 5)
        newest = [lots(alice.trades("ONE", last, own=True)) for last in (None, 0, 1, 2, 3, 9)]
        assert newest == [[1, 2, 3, 4], [], [4], [3, 4], [2, 3, 4], [1, 2, 3, 4]]
        assert [(trade.buyer, trade.seller) for trade in bob.trades("ONE", own=True)] == [
            (bob.peer_id, alice.peer_id),
            (alice.peer_id, bob.peer_id),
            (bob.peer_id, bob.peer_id),
        ]
        await trio.sleep(1)
        await bob.submit([limit("sell", 10, 6), limit("buy", 10, 6)])
        assert lots(bob.trades("ONE", 2, own=True)) == [5, 6]
        assert lots(bob.trades("ONE", 2, own=True, final=True)) == [2, 5]


async def test_own_trades_span_checkpoints_and_end_where_history_is_pruned() -> None:
    async with linked_peers(2, genesis=network_of(20)) as (alice, bob):
        made = 0
        while not alice.replica.history("ONE").retained.pruned_count:
            made += 1
            await sell(alice, bob, made)
            await sell(bob, bob, 99)
            await trio.sleep(0.5)
        assert alice.replica.history("ONE")._retired
        expected = [quantity for quantity in lots(alice.trades("ONE")) if quantity != 99]
        assert 1 < len(expected) < made
        assert lots(alice.trades("ONE", own=True)) == expected
        for last in range(1, made):
            assert lots(alice.trades("ONE", last, own=True)) == expected[-last:]


async def test_fills_raise_if_some_that_were_asked_for_are_pruned() -> None:
    async with linked_peers(2, genesis=network_of(20)) as (peer, other):
        await peer.place([limit("sell", 10, 7), limit("buy", 10, 7)])
        while not all(each.trades("ONE") == [] for each in (peer, other)):
            await peer.submit([limit("sell", 20)] * 10)
            await trio.sleep(0.5)
        await peer.place([limit("sell", 10, 3), limit("buy", 10, 3)])
        for last in (None, 3):
            with pytest.raises(gb.HistoryForgotten, match=r"newest 2 fills.*ledger.*own=True"):
                peer.fills("ONE", last)
        assert lots(peer.fills("ONE", 2)) == [3, 3]
        assert other.fills("ONE") == [], "it knows that none of the pruned trades was its own"
