"""Listing a market on running peers does not disturb submissions, waits or subscriptions."""

import pickle
from pathlib import Path

import pytest
import trio
from support.scenario import limit
from support.trio_peers import drain_events, keypair, linked_peers, until
from support.users_store import PickledStore
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.gossip.framework.witness_events import markets_changed

pytestmark = virtual_time

KEYS = [keypair(number) for number in range(1, 6)]
IDS = [key.peer_id for key in KEYS]
TEA, SOL = gb.Market("TEA"), gb.Market("SOL", "0.01")
CLUB = gb.Genesis("club", [TEA], {f"p{n}": key for n, key in enumerate(IDS)}, witnesses=IDS[:4])


async def list_market(peers: list[gb.Peer], market: gb.Market) -> None:
    for peer in peers[:3]:
        await peer.approve(gb.ListMarket(market))


async def test_text_of_a_listing_names_only_the_markets_that_changed() -> None:
    rounds = [gb.Market(f"MUG-{number}") for number in range(9)]
    before = gb.Genesis("club", [TEA, SOL, *rounds[:3]])
    halted = gb.Market("MUG-2", closes=gb.HALTED)
    now = gb.Genesis("club", [TEA, gb.Market("SOL", "0.001"), *rounds[:2], halted, *rounds[3:]])
    event = markets_changed(before=before, now=now)
    assert str(event) == (
        "the markets of 'club' have changed: listed MUG-5, MUG-6, MUG-7, MUG-8 and 2 more; "
        "halted MUG-2; revised SOL"
    )
    assert event == gb.NetworkContinued(now)
    assert str(pickle.loads(pickle.dumps(event))) == str(event)


@pytest.mark.long
@pytest.mark.release
async def test_listing_does_not_interrupt_trading_or_subscriptions() -> None:
    trade_ids, waits = list[gb.CommandId](), list[float]()

    async def trade(peer: gb.Peer, end_s: float) -> None:
        while trio.current_time() < end_s:
            began_s = trio.current_time()
            await peer.place([limit("buy", 5, market="TEA"), limit("sell", 5, market="TEA")])
            waits.append(trio.current_time() - began_s)

    async def read(peer: gb.Peer) -> None:
        async with peer.subscribe("TEA", final=True) as updates:
            async for update in updates:
                trade_ids.extend(e.command_id for e in update.events if isinstance(e, gb.Trade))

    async with linked_peers(5, genesis=CLUB) as peers, trio.open_nursery() as nursery:
        nursery.start_soon(read, peers[4])
        async with peers[0].events() as events, trio.open_nursery() as bots:
            for peer in peers:
                bots.start_soon(trade, peer, trio.current_time() + 0.4)
            await trio.sleep(0.15)
            await list_market(peers, SOL)
        (continued,) = await drain_events(events, gb.NetworkContinued)
        await trio.sleep(1)
        assert continued.genesis == peers[4].genesis != CLUB
        assert peers[0].genesis.markets == (TEA, SOL) and peers[0].names == CLUB.names
        assert len(trade_ids) == len(set(trade_ids)) == peers[0].replica.trade_count() == len(waits)
        assert max(waits) < 1
        assert (await peers[4].place(limit("sell", 25, market="SOL"))).state == "open"
        nursery.cancel_scope.cancel()


@pytest.mark.long
async def test_listed_markets_survive_a_restart_with_the_original_network_file(
    tmp_path: Path,
) -> None:
    stores = [tmp_path / f"{index}.db" for index in range(5)]
    async with linked_peers(5, genesis=CLUB, stores=stores) as peers:
        await peers[4].place(limit("sell", 5, market="TEA"))
        for market in (SOL, gb.Market("ETH")):
            await list_market(peers, market)
            await until(lambda: all(market in peer.genesis.markets for peer in peers), "listed")  # noqa: B023
    async with linked_peers(5, genesis=CLUB, stores=stores, alone=None) as peers:
        assert [market.symbol for market in peers[4].genesis.markets] == ["TEA", "SOL", "ETH"]
        assert peers[4].names == CLUB.names
        (order,) = peers[4].orders()
        await peers[4].submit(gb.CancelOrder(order.order_id))
        assert (await peers[0].place(limit("sell", 25, market="SOL"))).state == "open"


async def test_custom_store_supports_a_market_listing_and_can_be_reopened(tmp_path: Path) -> None:
    stores = [None] * 4 + [PickledStore(tmp_path / "4")]
    async with linked_peers(5, genesis=CLUB, stores=stores) as peers:
        await list_market(peers, SOL)
        await until(lambda: SOL in peers[4].genesis.markets, "listed")
        result = await peers[4].place(limit("sell", 5, market="SOL"))
    async with gb.open_peer(CLUB, KEYS[4], store=stores[4]) as peer:
        assert peer.orders() == [result.order]


@pytest.mark.long
async def test_listing_a_market_preserves_links_cursors_and_the_network_id() -> None:
    async with linked_peers(5, genesis=CLUB) as peers, peers[4].events() as events:
        cursor = peers[4].final_position("TEA")
        await peers[4].place([limit("sell", 5, market="TEA"), limit("buy", 5, market="TEA")])
        for market in (SOL, gb.Market("TEA", "0.1"), gb.Market("TEA", "0.01")):
            await list_market(peers, market)
            await trio.sleep(1)
        genesis = peers[4].genesis
        assert genesis.markets == (gb.Market("TEA", "0.01"), SOL)
        assert (genesis.network_id, genesis.encode()) == (CLUB.network_id, CLUB.encode())
        assert genesis.continues is None
        assert len(peers[4].fills("TEA", since=cursor)) == 2
        assert not await drain_events(events, gb.PeerDown)


ALONE = gb.Genesis("club", [TEA], witnesses=IDS[:1])


@pytest.mark.parametrize("market", [SOL, gb.Market("TEA", "0.01")])
async def test_new_peer_can_trade_in_a_listed_market_before_catching_up(
    market: gb.Market, tmp_path: Path
) -> None:
    network = gb.MemoryNetwork(link=gb.Link(latency=(0.2, 0.2)))
    async with gb.open_peer(ALONE, KEYS[0], transport=network.transport("w")) as witness:
        await witness.approve(gb.ListMarket(market))
        await until(lambda: market in witness.genesis.markets, "listed")
        witness.genesis.save(tmp_path / "today")
        today, transport = gb.Genesis.load(tmp_path / "today"), network.transport()
        async with (
            gb.open_peer(today, KEYS[1], transport=transport, bootstrap=["w"]) as new,
            new.events() as events,
        ):
            assert new.genesis == witness.genesis and not new.caught_up
            assert new.position(market.symbol).quantity == 0 and new.orders() == []
            result = await new.place(gb.LimitOrder(market.symbol, "buy", price="0.25", quantity=1))
            assert witness.order(result.order.order_id) == result.order
            assert not await drain_events(events, gb.NetworkContinued)


async def test_order_is_refused_if_its_market_exists_only_in_the_network_file() -> None:
    async with gb.open_peer(ALONE.with_revisions([SOL]), KEYS[0]) as peer:
        with pytest.raises(gb.UnknownMarket, match="has not received yet"):
            await peer.submit(limit(market="SOL"))
        assert peer.entry_count == 0
        await peer.approve(gb.ListMarket(gb.Market("JAM")))
        await trio.sleep(1)
        assert [market.symbol for market in peer.genesis.markets] == ["TEA", "JAM"]


async def test_events_begin_with_the_approvals_that_await_the_witness(caplog) -> None:
    caplog.set_level("INFO", "gossipbook.peer")
    halt = gb.ListMarket(gb.Market("TEA", closes=gb.HALTED))
    async with gb.open_peers(gb.Genesis("club", [gb.Market("TEA")]), 2, witnesses=2) as peers:
        first, second = peers
        await first.approve(halt)
        await trio.sleep(1)
        async with second.events() as events:
            (request,) = await drain_events(events, gb.ApprovalRequested)
        assert request == gb.ApprovalRequested(halt, (first.peer_id,), 1)
        approver = first.peer_id.hex()[:8]
        text = f"to list TEA as halted awaits this witness: approved by {approver}; 1 more needed"
        assert f"a proposal {text}" in caplog.messages
        await second.approve(request.change)
        async with second.events() as events:
            assert not await drain_events(events, gb.ApprovalRequested)
