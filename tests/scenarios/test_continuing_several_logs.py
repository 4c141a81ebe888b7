"""A continuation ends all further logs, keeps their orders, and loses no unsent one."""

import json
from contextlib import asynccontextmanager
from datetime import timedelta

import pytest
import trio
from compatibility.released.stores import command, record_and_replay
from support.laptops import GENESIS, ask, bid, bids_at, log_count, open_laptops
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.book.commands import number_of
from gossipbook.gossip.signing import own_log
from gossipbook.log.ids import FIRST_FURTHER_NUMBER

pytestmark = [pytest.mark.long, virtual_time]


class Shop:
    """Ann will be the witness. Bob's key has only further logs, unless ``has_first_log``."""

    def __init__(self, laptops, has_first_log):
        self.laptops, self.folder = laptops, laptops.root
        self.key = gb.Keypair.generate() if has_first_log else gb.Keypair.from_seed(b"b" * 32)
        self.checkpoint = None

    async def bob(self, name="bob", **options):
        """Start a store with Bob's key after a reboot, and wait until it has caught up."""
        self.laptops.reboot()
        options |= {"key": self.key, "checkpoint": self.checkpoint}
        peer = await self.laptops.start(name, "ann", **options)
        with trio.fail_after(120):
            await peer.wait_until_caught_up()
        await trio.sleep(2)
        return peer

    @asynccontextmanager
    async def visit(self, name="bob", *, is_offline=False):
        peer = await self.bob(name)
        if is_offline:
            self.laptops.network.partition([peer])
        yield peer
        await trio.sleep(1)
        await self.laptops.stop(name)
        self.laptops.network.heal()

    async def continue_network(self, *, checkpoint_every=16_384):
        await self.laptops.stop("ann")
        terms = GENESIS.changed(witnesses=[self.ann.peer_id], checkpoint_every=checkpoint_every)
        file = self.folder / f"{self.laptops.genesis.first_seal}.network"
        self.laptops.genesis = gb.continue_network(self.folder / "ann/db", file, terms)
        self.ann = await self.laptops.start("ann", alone=True)
        self.checkpoint = self.ann.checkpoint

    async def prune(self):
        """Make Ann prune all history so far."""
        number = self.ann.replica.sealed.number
        while self.ann.replica.checkpoints[0].number <= number:
            await self.ann.place(gb.MarketOrder("TEA", "buy", quantity=1))
            await trio.sleep(5)
        self.checkpoint = self.ann.checkpoint


@pytest.fixture(params=[False, True], ids=["further logs only", "with a first log"])
def open_shop(request, tmp_path):
    @asynccontextmanager
    async def opening():
        async with open_laptops(tmp_path) as laptops:
            shop = Shop(laptops, request.param)
            shop.ann = await laptops.start("ann", alone=True)
            for price in 1, 2:
                async with shop.visit() as bob:
                    await bob.submit(bid(price), client_id=price)
            assert log_count(shop.ann, shop.key.peer_id) == 2
            yield shop

    return opening


@pytest.mark.parametrize("store", ["kept", "lost"])
@pytest.mark.parametrize("is_pruned", [False, True])
async def test_orders_keep_their_ids_and_client_ids(open_shop, store, is_pruned):
    async with open_shop() as shop:
        before = shop.ann.book("TEA").orders
        await shop.continue_network(checkpoint_every=4)
        if is_pruned:
            await shop.prune()
        if store == "lost":
            shop.laptops.lose_store("bob")
        bob = await shop.bob()
        assert [order.order_id for order in bob.book("TEA").orders] == [o.order_id for o in before]
        assert all(len(log) == 32 for log in [*bob.replica.logs, *shop.ann.replica.logs])
        if store == "kept":  # although its first log now skips the seqs of the further ones
            assert not bob.running.finality.vote_record.has_store_failed

        again = await bob.submit(bid(2), client_id=2)
        assert again.order_id == before[0].order_id
        assert again.order_id.seq >= FIRST_FURTHER_NUMBER and bob.is_final(again)
        with trio.fail_after(10):
            assert (await bob.place(bid(2), client_id=2)).order.state == "open"
        with pytest.raises(gb.UsageError, match="different commands"):
            await bob.submit(ask(2), client_id=2)

        await shop.ann.place(ask(2))
        await bob.submit(gb.CancelOrder(before[1].order_id))
        await shop.prune()
        assert bids_at(shop.ann) == bids_at(bob) == []
        (trade,) = await bob.ledger("TEA")
        assert trade.maker == again.order_id
        assert bob.order(again.order_id).state == "filled"
        assert bob.position("TEA").quantity == 1
        assert [fill.quantity for fill in (await bob.place(bid(2), client_id=2)).fills] == [1]


async def test_unsent_entries_are_signed_again_with_their_targets(open_shop):
    async with open_shop() as shop:
        async with shop.visit(is_offline=True) as bob:
            three, four, five = await bob.submit([bid(3), bid(4), bid(5)], client_id=3)
            await bob.submit(gb.CancelOrder(three.order_id))
        shop.laptops.reboot()
        shop.laptops.network.partition([shop.ann])
        bob = await shop.laptops.start("bob", key=shop.key, alone=True)
        await bob.submit(gb.ReplaceOrder(four.order_id, price=6))
        await bob.submit(gb.CancelOrder(bob.book("TEA").orders[-1].order_id))
        await shop.laptops.stop("bob")
        shop.laptops.network.heal()
        await shop.continue_network()

        for _ in "first start", "restart":
            async with shop.visit() as bob:
                assert bids_at(shop.ann) == bids_at(bob) == [2, 5, 6]
                receipts = await bob.submit([bid(3), bid(4), bid(5)], client_id=3)
                assert bob.order(receipts[2].order_id).price == 5
                assert not bob.is_final(five)
                with pytest.raises(gb.OrderVoided, match="with a new id"), trio.fail_after(10):
                    await bob.wait_until_final(five)


@pytest.mark.parametrize("is_pruned", [False, True])
async def test_unsent_orders_of_two_laptops_and_a_copy_each_count_once(open_shop, is_pruned):
    async with open_shop() as shop:
        async with shop.visit("laptop", is_offline=True) as laptop:
            await laptop.submit(bid(3))
            await laptop.submit(gb.CancelOrder((await laptop.submit(bid(4))).order_id))
        async with shop.visit(is_offline=True) as bob:
            five = await bob.submit(bid(5))
            await bob.submit(bid(6), client_id=6)
            await trio.sleep(1)
            shop.laptops.copy("bob", "copy")
            await bob.submit([bid(7), gb.CancelOrder(five.order_id)])
        await shop.continue_network(checkpoint_every=4 if is_pruned else 16_384)
        for name, prices in [("copy", [5, 6]), ("laptop", [3, 5, 6]), ("bob", [3, 6, 7])]:
            async with shop.visit(name):
                assert bids_at(shop.ann) == [1, 2, *prices]
            if is_pruned:
                await shop.prune()


async def test_unsent_entry_of_the_first_log_survives_another_laptop(tmp_path):
    async with open_laptops(tmp_path) as laptops:
        shop = Shop(laptops, has_first_log=True)
        shop.ann = await laptops.start("ann", alone=True)
        async with shop.visit(is_offline=True) as bob:
            await bob.submit(bid(1))
            await bob.submit(gb.CancelOrder((await bob.submit(bid(2))).order_id))
        async with shop.visit("laptop", is_offline=True) as laptop:
            await laptop.submit(bid(3))
            await laptop.submit(bid(4))
        await shop.continue_network()
        for name in "laptop", "bob":
            async with shop.visit(name):
                pass
        assert bids_at(shop.ann) == [1, 3, 4]


async def job(peer):
    """Leave a bid for 7 at 4, and return the id that this run has got for it."""
    order = gb.LimitOrder("TEA", "buy", price=3, quantity=9, expires=timedelta(days=1))
    receipt = await peer.submit(order, client_id=3)
    await peer.submit(gb.ReplaceOrder(receipt.order_id, price=4, reduce_by=2), client_id=4)
    await peer.submit(ask(99, 1_000), client_id=5)
    return receipt.order_id


@pytest.mark.parametrize("repeat", ["merged", "merged, store lost", "unsent"])
async def test_job_counts_once_and_the_id_of_its_repeat_reaches_the_original(open_shop, repeat):
    async with open_shop() as shop:
        shop.laptops.copy("bob", "backup")
        async with shop.visit() as bob:
            original = await job(bob)
        shop.laptops.copy("backup", "bob")
        shop.laptops.reboot()
        shop.laptops.network.partition([shop.ann])
        repeat_id = await job(await shop.laptops.start("bob", key=shop.key, alone=True))
        await shop.laptops.stop("bob")
        shop.laptops.network.heal()
        if repeat != "unsent":
            async with shop.visit():
                assert shop.ann.order(repeat_id).reason == "repeated"
        await shop.continue_network(checkpoint_every=4)
        if repeat == "merged, store lost":
            shop.laptops.lose_store("bob")
            await shop.prune()

        async with shop.visit() as bob:
            assert bids_at(shop.ann) == [1, 2, 4] and shop.ann.order(original).remaining == 7
            assert (await bob.receipts(3))[0].order_id == original
            for _ in "call", "retry":
                await bob.submit(gb.ReplaceOrder(repeat_id, reduce_by=1), client_id=6)
            await shop.prune()
            assert shop.ann.order(original).remaining == 6
        await shop.continue_network(checkpoint_every=4)
        bob = await shop.laptops.start("bob", "ann", key=shop.key, checkpoint=shop.checkpoint)
        await bob.wait_until_final(await bob.submit(gb.CancelOrder(repeat_id), retry=True))
        assert bids_at(bob) == [1, 2]


async def test_retry_gets_its_own_receipt_among_calls_with_one_client_id(open_shop):
    expiring = gb.LimitOrder("TEA", "buy", price=3, quantity=1, expires=timedelta(days=1))
    async with open_shop() as shop:
        shop.laptops.copy("bob", "backup")
        order_ids = {}
        for order in expiring, bid(3), bid(4):
            shop.laptops.copy("backup", "bob")
            shop.laptops.reboot()
            shop.laptops.network.partition([shop.ann])
            bob = await shop.laptops.start("bob", key=shop.key, alone=True)
            order_ids[order] = (await bob.submit(order, client_id=3)).order_id
            await shop.laptops.stop("bob")
            shop.laptops.network.heal()
            async with shop.visit():
                pass
        await shop.continue_network()
        bob = await shop.bob()
        for order, order_id in order_ids.items():
            assert (await bob.submit(order, client_id=3)).order_id == order_id


async def test_order_numbers_go_on(open_shop):
    async with open_shop() as shop:
        await shop.continue_network()
        bob = await shop.bob()
        await bob.place(bid(3))
        assert [number_of(order.order_id) for order in bob.book("TEA").orders] == ["3", "2", "1"]


async def test_old_ids_of_a_first_log_that_must_skip_numbers_name_no_other_orders(tmp_path, caplog):
    async with open_laptops(tmp_path) as laptops:
        shop = Shop(laptops, has_first_log=True)
        shop.ann = await laptops.start("ann", alone=True)
        async with shop.visit(is_offline=True) as bob:
            receipts = [await bob.submit(bid(price)) for price in (1, 2, 3)]
        async with shop.visit("laptop") as laptop:
            await laptop.submit(bid(4))
        await shop.continue_network()
        async with shop.visit() as bob:
            assert bids_at(shop.ann) == [1, 2, 3, 4]
            assert any("lacks 3 entries" in message for message in caplog.messages)
            for receipt in receipts:
                with pytest.raises(gb.OrderVoided, match="with a new id"), trio.fail_after(10):
                    await bob.wait_until_final(receipt)
        for receipt, left in zip(receipts, ([2, 3, 4], [3, 4], [4]), strict=True):
            async with shop.visit() as bob:
                await bob.submit(gb.CancelOrder(receipt.order_id))
                assert bids_at(bob) == left


async def test_order_of_another_store_at_the_old_id_of_an_unsent_one_becomes_final(tmp_path):
    async with open_laptops(tmp_path) as laptops:
        shop = Shop(laptops, has_first_log=True)
        shop.ann = await laptops.start("ann", alone=True)
        async with shop.visit(is_offline=True) as bob:
            receipts = [await bob.submit(bid(price)) for price in (1, 2)]
        async with shop.visit("laptop") as laptop:
            await laptop.submit(bid(3))
        await shop.continue_network(checkpoint_every=8)
        async with shop.visit("laptop") as laptop:
            receipt = await laptop.submit(bid(4))
        bob = await shop.bob()
        await shop.prune()
        assert receipt.order_id == receipts[1].order_id and bob.is_final(receipt)


@pytest.mark.parametrize("follows_first", [False, True])
async def test_unsent_orders_survive_a_second_continuation(open_shop, follows_first):
    async with open_shop() as shop:
        async with shop.visit(is_offline=True) as bob:
            await bob.submit(gb.CancelOrder((await bob.submit(bid(3))).order_id))
            await bob.submit(bid(4))
        await shop.continue_network()
        if follows_first:  # but it never gets the first state
            await shop.laptops.start("bob", key=shop.key, checkpoint=shop.checkpoint)
            await shop.laptops.stop("bob")
        await shop.ann.place(ask(9))
        await shop.continue_network()
        async with shop.visit():
            assert bids_at(shop.ann) == [1, 2, 4]
        await shop.continue_network()
        async with shop.visit():
            assert bids_at(shop.ann) == [1, 2, 4]


async def test_store_that_is_killed_at_any_moment_signs_each_entry_once(open_shop, monkeypatch):
    """The files are copied whenever an entry is about to be signed. Each copy then restarts."""
    async with open_shop() as shop:
        async with shop.visit(is_offline=True) as bob:
            for price in 3, 3, 4:
                receipt = await bob.submit(bid(price))
            await bob.submit(gb.ReplaceOrder(receipt.order_id, price=5))
        await shop.continue_network()
        await shop.laptops.stop("ann")
        shop.laptops.copy("ann", "ann before")
        shop.ann = await shop.laptops.start("ann", alone=True)
        sign_entry, kills = own_log.sign_entry, []

        def copying(keypair, **fields):
            kills.append(f"kill {len(kills)}")
            shop.laptops.copy("bob", kills[-1])
            return sign_entry(keypair, **fields)

        with monkeypatch.context() as patch:
            patch.setattr("gossipbook.gossip.signing.own_log.sign_entry", copying)
            async with shop.visit():
                assert len(kills) == 4
        for name in kills:
            await shop.laptops.stop("ann")
            shop.laptops.copy("ann before", "ann")
            shop.ann = await shop.laptops.start("ann", alone=True)
            async with shop.visit(name):
                assert bids_at(shop.ann) == [1, 2, 3, 3, 5]


async def test_order_that_closes_in_skipped_history_gets_its_outcome(open_shop):
    async with open_shop() as shop:
        await shop.continue_network(checkpoint_every=4)
        async with shop.visit() as bob:
            order_id = bob.book("TEA").orders[0].order_id
            await shop.ann.place(ask(9))
        await shop.ann.place(ask(2))
        await shop.prune()
        async with shop.visit() as bob:
            await trio.sleep(10)
            assert bob.order(order_id).state == "filled"


async def test_bill_counts_an_order_of_an_ended_log(open_shop):
    async with open_shop() as shop:
        await shop.continue_network()
        bob = await shop.bob()
        await shop.ann.place(ask(2))
        with trio.fail_after(60):
            bill = await bob.bill("TEA", end=1)
        assert (bill.bought, bill.sold) == (1, 0)


async def test_follower_is_told_how_many_entries_the_continuation_lacks(open_shop, caplog):
    async with open_shop() as shop:
        async with shop.visit(is_offline=True) as bob:
            await bob.submit(bid(3))
        await shop.continue_network()
        await shop.bob()
    (warning,) = [message for message in caplog.messages if "that this store held" in message]
    assert warning.startswith("the new network lacks 1 entry")


async def test_new_witness_with_only_further_logs_is_not_warned_of_a_fork(tmp_path, caplog):
    gb.Keypair.generate().save(tmp_path / "ann.key")
    key = gb.Keypair.load(tmp_path / "ann.key")
    async with open_laptops(tmp_path) as laptops:
        ann = await laptops.start("ann", key=key, alone=True)
        assert (await ann.submit(bid(1))).order_id.seq >= FIRST_FURTHER_NUMBER
        await laptops.stop("ann")
        terms = GENESIS.changed(witnesses=[key.peer_id])
        laptops.genesis = gb.continue_network(tmp_path / "ann/db", tmp_path / "next.network", terms)
        await laptops.start("ann", key=key)
    assert not [message for message in caplog.messages if "without a stored log" in message]


@pytest.mark.parametrize("is_left_out", [False, True])
async def test_member_with_only_further_logs_can_be_retired(tmp_path, is_left_out):
    keys = {name: gb.Keypair.from_seed(name.encode().ljust(32)) for name in ("ann", "bob")}
    ann_id, bob_id = (key.peer_id for key in keys.values())
    async with open_laptops(tmp_path, GENESIS.changed(members=[ann_id, bob_id])) as laptops:
        ann = await laptops.start("ann", key=keys["ann"], alone=True)
        bob = await laptops.start("bob", "ann", key=keys["bob"])
        await bob.submit(bid(1), client_id=1)
        await gb.wait_until_equal([ann, bob])
        await laptops.stop("ann", "bob")
        members = [ann_id] if is_left_out else [ann_id, bob_id]
        terms = GENESIS.changed(members=members, witnesses=[ann_id])
        laptops.genesis = gb.continue_network(tmp_path / "ann/db", tmp_path / "next", terms)
        ann = await laptops.start("ann", key=keys["ann"], alone=True)
        inherited = ann.replica.checkpoints[0].inheritance.get(bob_id)
        assert len(inherited.calls) == (0 if is_left_out else 1)
        if not is_left_out:
            await ann.approve(gb.Remove(bob_id))
            await trio.sleep(5)
            assert bids_at(ann) == []
        assert ann.replica.is_retired(bob_id)


async def test_tools_read_the_stores_before_and_after(open_shop, tmp_path):
    async with open_shop() as shop:
        await shop.ann.submit(ask(2))
        await shop.continue_network()
        await shop.ann.place(ask(1))
    (before,) = (tmp_path / "ann").glob("db.until-0")
    for store, price in (before, "2"), (tmp_path / "ann/db", "1"):
        audit = json.loads(command("audit", store, "--json"))
        replayed, trades = record_and_replay(store)
        assert replayed["book_root"] == audit["book_root"]
        assert len(trades) == 2 and price in trades[1].split(",")
        store.with_name("new.tape").unlink()
        store.with_name("trades.csv").unlink()
