"""A peer goes on when its network does: submits, waits and subscriptions do not notice."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
from released.users_store import PickledStore
from twins.scenario import limit
from twins.trio_peers import keypair, linked_peers, told_so_far, until
from twins.virtual_time import virtual_time

import gossipbook as gb

pytestmark = virtual_time

KEYS = [keypair(number) for number in range(1, 6)]
IDS = [key.peer_id for key in KEYS]
TEA, SOL = gb.Market("TEA"), gb.Market("SOL", "0.01")
CLUB = gb.Genesis("club", [TEA], {f"p{n}": key for n, key in enumerate(IDS)}, witnesses=IDS[:4])


async def list_market(peers: list[gb.Peer], market: gb.Market) -> None:
    for peer in peers[:3]:
        await peer.approve(gb.ListMarket(market))


@pytest.mark.long
async def test_bots_and_readers_do_not_notice_that_a_market_is_listed() -> None:
    told, waits = list[gb.CommandId](), list[float]()

    async def trade(peer: gb.Peer) -> None:
        while trio.current_time() < 10:
            began_s = trio.current_time()
            await peer.place([limit("buy", 5, market="TEA"), limit("sell", 5, market="TEA")])
            waits.append(trio.current_time() - began_s)

    async def read(peer: gb.Peer) -> None:
        async with peer.subscribe("TEA", final=True) as updates:
            async for update in updates:
                told.extend(e.command_id for e in update.events if isinstance(e, gb.Trade))

    async with linked_peers(5, genesis=CLUB) as peers, trio.open_nursery() as nursery:
        nursery.start_soon(read, peers[4])
        async with peers[0].events() as events, trio.open_nursery() as bots:
            for peer in peers:
                bots.start_soon(trade, peer)
            await trio.sleep(3)
            await list_market(peers, SOL)
        (continued,) = await told_so_far(events, gb.NetworkContinued)
        await trio.sleep(1)
        assert continued.genesis == peers[4].genesis != CLUB
        assert peers[0].genesis.markets == (TEA, SOL) and peers[0].names == CLUB.names
        assert len(told) == len(set(told)) == peers[0].replica.trade_count() == len(waits)
        assert max(waits) < 1
        assert (await peers[4].place(limit("sell", 25, market="SOL"))).state == "open"
        nursery.cancel_scope.cancel()


@pytest.mark.long
async def test_the_old_network_file_opens_the_store_where_it_is_now(tmp_path: Path) -> None:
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


async def test_a_store_of_the_users_own_ends_with_its_network(tmp_path: Path) -> None:
    stores = [None] * 4 + [PickledStore(tmp_path / "4")]
    async with linked_peers(5, genesis=CLUB, stores=stores) as peers:
        await list_market(peers, SOL)
        await until(lambda: SOL in peers[0].genesis.markets, "listed")
        await trio.sleep(3)
        with pytest.raises(gb.PeerClosed, match="open a new peer with the new network file"):
            await peers[4].submit(limit("sell", 5, market="TEA"))
        assert peers[4].book("TEA").orders == ()


async def test_a_network_that_lost_its_quorum_goes_on_with_last_words(tmp_path: Path) -> None:
    stores = [tmp_path / f"{index}.db" for index in range(5)]
    async with linked_peers(5, genesis=CLUB, stores=stores) as peers:
        resting = await peers[4].place(limit("sell", 5, 10, market="TEA"), client_id=7)
        await peers[0].place(limit("buy", 5, 1, market="TEA"))
        positions = [peer.position("TEA") for peer in peers]
    for index in (2, 3):
        stores[index].unlink()
    word = gb.last_word(stores[1], KEYS[1])
    assert gb.last_word(stores[1], KEYS[1]) == word
    with pytest.raises(gb.UsageError, match="this is the key of"):
        gb.last_word(stores[1], KEYS[0])
    file = tmp_path / "next.network"
    terms = CLUB.changed(markets=[TEA, SOL])
    following = gb.continue_network(stores[0], file, terms, [word])
    assert gb.continue_network(stores[0], file, terms, [word]) == following == gb.Genesis.load(file)
    async with linked_peers(5, genesis=following, stores=stores, alone=None) as peers:
        assert [peer.position("TEA") for peer in peers] == positions
        again = await peers[4].submit(limit("sell", 5, 10, market="TEA"), client_id=7)
        assert again == resting.receipt, "placed once"
        assert (await peers[3].place(limit("buy", 5, 2, market="TEA"))).state == "filled"
        assert (await peers[2].place(limit("sell", 25, market="SOL"))).state == "open"
