"""No continuation changes trades silently, and a peer that is left behind is told so."""

from datetime import timedelta

import pytest
import trio
from reference.authors import TestAuthor, at, buy, sell
from support.programs import run_python
from support.protocol_driver import key
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.replica.stored import Write

pytestmark = pytest.mark.long

ANN, BOB, WITNESS = 1, 2, 3
GENESIS = gb.Genesis("shop", [gb.Market("TEA")])
TERMS = GENESIS.changed(witnesses=[key(ANN).peer_id, key(BOB).peer_id])


def order(side, **options):
    return gb.LimitOrder("TEA", side, price=5, quantity=1, **options)


class Shop:
    def __init__(self, folder, *, bobs_store=None):
        self.network, self.file = gb.MemoryNetwork(), folder / "next.network"
        self.stores = {ANN: folder / "ann.db", BOB: folder / "bob.db"}
        if bobs_store is not None:
            self.stores[BOB] = bobs_store

    def open(self, genesis, number, **options):
        options |= {"store": self.stores[number], "bootstrap": [f"at-{ANN + BOB - number}"]}
        transport = self.network.transport(f"at-{number}")
        return gb.open_peer(genesis, key(number), transport=transport, **options)

    async def trade(self, genesis):
        """Make three trades, of quotes that expire before the last order."""
        async with self.open(genesis, ANN) as ann, self.open(genesis, BOB) as bob:
            for _ in range(3):
                await ann.submit(order("sell", expires=timedelta(seconds=2)))
                await trio.sleep(0.5)
                await bob.submit(order("buy"))
            await trio.sleep(10)
            await ann.submit(gb.LimitOrder("TEA", "sell", price=9, quantity=1))
            await gb.wait_until_equal([ann, bob])

    async def continued(self, *, ahead=None):
        """Continue from Ann's store, after the peer ``ahead`` has placed two orders alone."""
        await self.trade(GENESIS)
        if ahead:
            async with self.open(GENESIS, ahead, alone=True) as peer:
                await peer.submit(order("buy"))
                await peer.submit(order("buy"))
        return gb.continue_network(self.stores[ANN], self.file, TERMS)


def losses_in(caplog):
    return [text.partition(",")[0] for text in caplog.messages if "has the old trades" in text]


@pytest.mark.parametrize("new_store", [lambda: None, gb.MemoryStore], ids=["file", "memory"])
@pytest.mark.parametrize(
    ("ahead", "losses"),
    [(None, []), (ANN, []), (BOB, ["the new network lacks 2 entries that this store held"])],
)
@virtual_time
async def test_follower_warns_only_if_it_held_more(new_store, ahead, losses, tmp_path, caplog):
    shop = Shop(tmp_path, bobs_store=new_store())
    following = await shop.continued(ahead=ahead)
    async with shop.open(following, ANN), shop.open(following, BOB) as bob:
        await trio.sleep(10)
        assert bob.position("TEA").quantity == 3 and losses_in(caplog) == losses
    assert losses_in(caplog) == losses


@virtual_time
async def test_follower_that_stops_before_it_can_compare_says_so(tmp_path, caplog):
    shop = Shop(tmp_path)
    async with shop.open(await shop.continued(ahead=BOB), BOB):
        await trio.sleep(1)
    assert losses_in(caplog) == ["the new network has not been checked yet"]


@virtual_time
async def test_continuation_after_a_stall_counts_the_trades_that_it_rolls_back(tmp_path, caplog):
    shop = Shop(tmp_path)
    await shop.trade(GENESIS.changed(witnesses=[key(WITNESS).peer_id]))
    TERMS.save(tmp_path / "terms.network")
    files = shop.stores[ANN], tmp_path / "terms.network", "--output", shop.file
    done = run_python("-m", "gossipbook", "continue", *map(str, files), "--accept-loss")
    assert done.stderr.count("has rolled back 3 tentative trades") == 1
    async with shop.open(gb.Genesis.load(shop.file), BOB) as bob:
        assert bob.statistics().trades == 0
    assert losses_in(caplog) == ["the continuation has rolled back 3 tentative trades"]


@virtual_time
async def test_peer_on_the_old_network_is_told_once_that_the_others_have_moved(tmp_path, caplog):
    shop = Shop(tmp_path)
    async with shop.open(await shop.continued(), ANN), shop.open(GENESIS, BOB):
        await trio.sleep(60)
    notices = [text for text in caplog.messages if "a known peer is in another network" in text]
    assert sum("no link to at-1" in text and "continued" in text for text in notices) == 1


@pytest.mark.parametrize("new_store", [lambda: None, gb.MemoryStore], ids=["file", "memory"])
@virtual_time
async def test_store_that_is_opened_with_a_changed_genesis_names_continue(new_store, tmp_path):
    shop = Shop(tmp_path, bobs_store=new_store())
    async with shop.open(GENESIS, BOB):
        pass
    with pytest.raises(gb.StoreError, match="gossipbook continue"):
        async with shop.open(TERMS, BOB):
            pass


@virtual_time
async def test_follower_whose_start_fails_after_the_migration_still_warns(tmp_path, caplog):
    shop = Shop(tmp_path)
    following = await shop.continued(ahead=BOB)
    async with gb.open_peer(GENESIS, key(9), transport=shop.network.transport(f"at-{BOB}")):
        with pytest.raises(gb.GossipbookError, match="another peer is open"):
            async with shop.open(following, BOB):
                pass
    assert losses_in(caplog) == ["the new network has not been checked yet"]


@virtual_time
async def test_follower_that_is_behind_after_a_stall_doubts_its_trades(tmp_path, caplog):
    shop, stalled = Shop(tmp_path), GENESIS.changed(witnesses=[key(WITNESS).peer_id])
    await shop.trade(stalled)
    async with shop.open(stalled, ANN, alone=True) as ann:
        await ann.submit(order("buy"))
    following = gb.continue_network(shop.stores[ANN], shop.file, TERMS, accept_loss=True)
    async with shop.open(following, ANN), shop.open(following, BOB):
        await trio.sleep(10)
    assert losses_in(caplog)[1:] == ["the continuation may have rolled back 3 tentative trades"]


@virtual_time
async def test_entry_that_became_due_after_the_last_write_keeps_its_trade(tmp_path):
    shop, ann, bob = Shop(tmp_path), TestAuthor(ANN, GENESIS), TestAuthor(BOB, GENESIS)
    entries = [ann.write(sell(5), hlc=at(0)), bob.write(buy(5), hlc=at(30_000))]
    async with gb.SqliteStore(shop.stores[ANN]).open(GENESIS, ann.author) as store:
        await store.write(Write(entries, clock_high_water=at(0)))
    async with shop.open(GENESIS, ANN) as peer:
        assert peer.position("TEA").quantity == 0
        await trio.sleep(40)
    async with shop.open(gb.continue_network(shop.stores[ANN], shop.file, TERMS), ANN) as peer:
        assert peer.position("TEA").quantity == -1
