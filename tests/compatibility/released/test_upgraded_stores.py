"""Stores of earlier releases activate the upgrade, list markets in-band and keep a ledger."""

import json
from collections.abc import Sequence
from contextlib import AsyncExitStack, closing
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
import trio
from compatibility.released.stores import HERE, RELEASES, command, load_store, named, unpack
from compatibility.released.write import KEYS, READ_AT_S, clock_from
from compatibility.released.write_continued import NEW_MARKET, WITNESSES
from support.trio_peers import until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.storage.sqlite.database import LogFile

pytestmark = virtual_time

CLUB_STORES = "witness.db.gz", "archive.db.gz"
ENDINGS = sorted(HERE.glob("*/ends-at-listing"))
TEA = gb.Market("TEA")
FINER_BTC = gb.Market("BTC-USD", tick_size="0.001", lot_size="0.0001")
QUANTITY = Decimal("0.0003")


@pytest.mark.long
@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
async def test_network_with_stores_of_an_old_release_activates_the_upgrade(
    release: Path, tmp_path: Path
) -> None:
    """The stores are those of the only witness and of an archive node."""
    stores = [load_store(release / name, tmp_path) for name in CLUB_STORES]
    network, held = gb.MemoryNetwork(seed=1), None
    for at_s in (READ_AT_S, READ_AT_S + 600):
        async with AsyncExitStack() as stack:
            peers = [
                await stack.enter_async_context(
                    released.opening(at_s, transport=network.transport(name), bootstrap=CLUB_STORES)
                )
                for name, released in zip(CLUB_STORES, stores, strict=True)
            ]
            if held is None:
                await list_and_trade(peers[:1])
                held = await settlement(peers[0])
            for peer in peers:
                assert peer.damage == () and await settlement(peer) == held
    assert json.loads(command("audit", stores[1].store, "--json"))["sound"]


@pytest.mark.long
@pytest.mark.parametrize("packed", sorted(HERE.glob("*/continued.db.gz")), ids=named)
async def test_witness_of_a_continued_network_upgrades_its_archive(
    packed: Path, tmp_path: Path
) -> None:
    released = load_store(packed, tmp_path)
    for earlier in packed.parent.glob(f"{packed.stem}.until-*.gz"):
        unpack(earlier, tmp_path)  # the audit begins with the state at its end
    async with released.opening() as peer:
        await list_and_trade([peer])
        held = await settlement(peer)
    async with released.opening(READ_AT_S + 600) as peer:
        assert peer.damage == () and await settlement(peer) == held
    assert json.loads(command("audit", released.store, "--json"))["sound"]


@pytest.mark.long
@pytest.mark.parametrize("alice_store", ["ends-at-listing/alice.db.gz", "listed.db.gz"])
@pytest.mark.parametrize("folder", ENDINGS, ids=named)
async def test_witnesses_upgrade_after_a_listing_by_the_old_version(
    folder: Path, alice_store: str, tmp_path: Path
) -> None:
    """Bob's store ends at the listing. Alice's does too, or has later trades and checkpoints."""
    genesis = gb.Genesis.load(folder.parent / "exchange.network")
    packed = {"alice": folder.parent / alice_store, "bob": folder / "bob.db.gz"}
    network, peers = gb.MemoryNetwork(seed=1), list[gb.Peer]()
    async with AsyncExitStack() as stack:
        for name, other in (WITNESSES, WITNESSES[::-1]):
            opening = gb.open_peer(
                genesis,
                KEYS[name],
                store=unpack(packed[name], tmp_path),
                transport=network.transport(name),
                bootstrap=[other],
                clock=clock_from(READ_AT_S),
            )
            peers.append(await stack.enter_async_context(opening))
        alice, bob = peers
        await gb.wait_until_equal(peers)
        await bob.wait_until_caught_up()
        assert NEW_MARKET in bob.genesis.markets
        await list_and_trade(peers)
        assert await settlement(alice) == await settlement(bob)


async def list_and_trade(witnesses: Sequence[gb.Peer]) -> None:
    """List ``TEA`` and refine BTC-USD, trade in both, and check the result after it is pruned."""
    maker, taker = witnesses[0], witnesses[-1]
    await until(lambda: maker.replica.pruned_history.is_certified, "positions are known")
    await maker.place(gb.MarketOrder("QUIET", "buy", quantity=1))
    network_id, resting = maker.genesis.network_id, maker.book("BTC-USD").orders
    trade_count = maker.replica.market("BTC-USD").final_trade_count
    sold = maker.position("BTC-USD").sold
    for market in (TEA, FINER_BTC):
        for witness in witnesses:
            await witness.approve(gb.ListMarket(market))
    await until(
        lambda: all({TEA, FINER_BTC} <= {*peer.genesis.markets} for peer in witnesses), "listings"
    )
    assert (maker.genesis.network_id, maker.book("BTC-USD").orders) == (network_id, resting)

    price = maker.book("BTC-USD").best_bid.price + FINER_BTC.tick_size
    for peer, side in ((maker, "sell"), (taker, "buy")):
        btc = gb.LimitOrder("BTC-USD", side, price=price, quantity=QUANTITY)
        await peer.place([btc, gb.LimitOrder("TEA", side, price=7, quantity=2)])
    for _ in range(4):
        await maker.place([gb.MarketOrder("QUIET", "buy", quantity=1)] * 16)
    await trio.sleep(3)
    assert maker.trades("TEA") == [], "the trade is pruned"
    assert [(trade.price, trade.quantity) for trade in await maker.ledger("TEA")] == [(7, 2)]
    (trade,) = await maker.ledger("BTC-USD", trade_count)
    assert (trade.price, trade.quantity) == (price, QUANTITY)
    assert maker.position("BTC-USD").sold == sold + QUANTITY
    for key in maker.replica.unstated_keys():  # retired before there was a roster
        for witness in witnesses:
            await witness.approve(gb.Remove(key))
    with trio.fail_after(30):
        assert (await maker.bill("BTC-USD", trade_count)).sold == QUANTITY
    if maker.replica.pruned_history.since:
        with pytest.raises(gb.HistoryForgotten, match="without their totals"):
            await maker.bill("BTC-USD")
    else:
        assert (await maker.bill("BTC-USD")).sold == sold + QUANTITY


async def settlement(peer: gb.Peer) -> list[Any]:
    """Return each market with its ledger and the members' positions."""
    members = sorted(peer.membership.members)
    return [
        (market, page, page.first, [peer.position(market.symbol, key) for key in members])
        for market in peer.genesis.markets
        for page in [await peer.ledger(market.symbol)]
    ]


@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
@pytest.mark.parametrize(("name", "is_archive"), [("archive", True), ("witness", False)])
async def test_archive_of_an_old_release_is_recognized(
    release: Path, name: str, is_archive: bool, tmp_path: Path
) -> None:
    released = load_store(release / f"{name}.db.gz", tmp_path)
    with closing(LogFile(released.store, released.genesis, released.keypair.peer_id)) as file:
        file.load()
        assert file.keeps_all == is_archive
