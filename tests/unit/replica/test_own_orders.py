"""A peer's own orders: which of them may rest, and what they can still fill (``exposure``)."""

from datetime import timedelta
from decimal import Decimal
from random import Random
from unittest.mock import patch

import pytest
import trio
from reference import authors
from support.geneses import with_witness_terms
from support.repetition import repeated
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.book.commands import SIDES, key_of
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_book import OrderBook
from gossipbook.genesis import time_at
from gossipbook.log.author_log import AuthorLog
from gossipbook.replica.own_orders import OrdersThatMayRest
from gossipbook.storage.restoring import new_replica

GENESIS = with_witness_terms(
    gb.Genesis("exposure", [gb.Market("TEA"), gb.Market("JAM")]), checkpoint_every=24
)
WITNESS, MAKER, TAKER = range(3)
NOW_MS = authors.START_MS + 1_000


def tea(side, quantity, price=10, **options):
    return gb.LimitOrder("TEA", side, price=price, quantity=quantity, **options)


def new_cluster(seed=0):
    cluster = gb.sim.Cluster(GENESIS, peers=3, witnesses=1, seed=seed)
    cluster.run_for(1)
    return cluster


def with_final_bid(**options):
    """Return a cluster, its maker, and the id of the maker's final bid for 4."""
    cluster = new_cluster()
    bid = cluster.submit(MAKER, tea("buy", 4, **options)).order_id
    cluster.run_for(1)
    return cluster, cluster.peers[MAKER], bid


def isolate_maker(cluster):
    cluster.partition([MAKER], [WITNESS, TAKER])


def test_cancelled_order_counts_until_the_cancel_is_final():
    cluster, maker, bid = with_final_bid()
    isolate_maker(cluster)
    cluster.submit(TAKER, tea("sell", 3))
    cluster.submit(MAKER, [gb.CancelOrder(bid), tea("sell", 2, price=11)])
    cluster.run_for(1)
    assert [order.side for order in maker.orders("TEA")] == ["sell"]
    assert maker.exposure("TEA") == {"buy": 4, "sell": 2}
    assert maker.exposure("JAM") == {"buy": 0, "sell": 0}

    cluster.heal()
    cluster.run_for(5)
    assert maker.position("TEA", final=True).quantity == 3
    assert maker.exposure("TEA") == {"buy": 0, "sell": 2}


def test_new_quantity_counts_on_top_of_the_old():
    cluster, maker, bid = with_final_bid()
    isolate_maker(cluster)
    cluster.submit(TAKER, tea("sell", 3))
    cluster.submit(MAKER, gb.ReplaceOrder(bid, quantity=3))
    cluster.run_for(1)
    assert maker.exposure("TEA")["buy"] == 4 + 3

    cluster.heal()
    cluster.run_for(5)
    cluster.submit(TAKER, tea("sell", 9))
    cluster.run_for(1)
    assert maker.position("TEA", final=True).quantity == 3 + 3


def test_tentative_fills_rejections_and_remainders_count():
    cluster, maker, _ = with_final_bid()
    cluster.partition([WITNESS], [MAKER, TAKER])
    cluster.submit(TAKER, tea("sell", 4))
    unfillable = tea("buy", 5, time_in_force="fok")
    cluster.submit(MAKER, [unfillable, gb.MarketOrder("TEA", "sell", quantity=7)])
    cluster.run_for(1)
    assert not maker.orders("TEA")
    assert maker.exposure("TEA") == {"buy": 4 + 5, "sell": 7}


def test_order_counts_until_its_expiry_is_final():
    cluster, maker, _ = with_final_bid(expires=timedelta(seconds=2))
    isolate_maker(cluster)
    cluster.run_for(6)
    assert not maker.orders("TEA") and maker.exposure("TEA")["buy"] == 4
    cluster.heal()
    cluster.run_for(8)
    assert maker.exposure("TEA")["buy"] == 0


def test_orders_count_while_they_are_queued_or_being_written():
    cluster, maker, _ = with_final_bid()
    cluster.submit_nowait(MAKER, tea("buy", 1))
    cluster.submit_nowait(MAKER, tea("buy", 2))
    assert maker.running.own.in_flight and maker.running.own.queued_count
    assert maker.exposure("TEA")["buy"] == 4 + 1 + 2


def test_orders_keep_their_quantity_in_finer_units():
    cluster, maker, _ = with_final_bid()
    isolate_maker(cluster)
    cluster.submit(MAKER, tea("buy", 1))
    cluster.approve(WITNESS, gb.ListMarket(gb.Market("TEA", lot_size="0.1")))
    cluster.run_for(1)
    cluster.heal()
    while maker.genesis.market("TEA").lot_size == 1:
        cluster.run_for(0.005)
    assert str(maker.exposure("TEA")["buy"]) == "5.0"


def test_sealed_orders_count_while_their_replay_is_deferred():
    cluster, maker, bid = with_final_bid()
    maker.exposure("TEA")
    market = maker.replica.market("TEA")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(type(market), "earliest_apply_us", lambda self: 1 << 62)
        patch.setattr(type(maker), "_current_replica", lambda self, final: self.replica)
        receipt = cluster.submit(MAKER, [tea("buy", 2), gb.CancelOrder(bid)])[0]
        cluster.run_for(1)
        assert maker.replica.logs[maker.peer_id].sealed_length > receipt.order_id.seq
        assert market.order.has_changed and maker.exposure("TEA")["buy"] == 4 + 2


def test_exposure_is_unknown_until_a_lost_log_is_recovered():
    cluster, maker, _ = with_final_bid()
    cluster.crash(MAKER)
    cluster.restart(MAKER, store="lost")
    with pytest.raises(gb.PositionUnknown, match="wait_until_caught_up"):
        maker.exposure("TEA")
    cluster.run_for(5)
    assert maker.exposure("TEA")["buy"] == 4


def test_exposure_needs_witnesses_and_a_listed_market():
    with pytest.raises(gb.NoFinality):
        gb.sim.Cluster(GENESIS, peers=1).peers[0].exposure("TEA")
    with pytest.raises(gb.UnknownMarket):
        new_cluster().peers[0].exposure("RICE")


def test_exposure_visits_only_the_orders_that_have_changed(monkeypatch):
    cluster, maker, bid = with_final_bid()
    cluster.submit(MAKER, [tea("sell", 1, price=20, time_in_force="ioc")] * 5)
    cluster.submit(MAKER, [tea("sell", 1, price=30)] * 5)
    cluster.run_for(1)
    maker.exposure("TEA")
    cluster.submit(TAKER, [tea("sell", 1), tea("sell", 1, price=30)])
    cluster.run_for(1)
    isolate_maker(cluster)
    cluster.submit(MAKER, gb.CancelOrder(bid))
    assert len(maker.orders("TEA")) == 5

    visited, final_state = [], MatchingEngine._final_state

    def counted(engine, key):
        visited.append(key)
        return final_state(engine, key)

    monkeypatch.setattr(MatchingEngine, "_final_state", counted)
    monkeypatch.delattr(MatchingEngine, "rewind")
    monkeypatch.delattr(OrderBook, "orders")
    assert maker.exposure("TEA") == maker.exposure("TEA") == {"buy": 3, "sell": 5}
    assert visited == [bid[1:]]


@virtual_time
async def test_requoting_in_an_outage_neither_replays_nor_scans_the_book(monkeypatch):
    network = gb.MemoryNetwork()
    async with gb.open_peers(GENESIS, 3, witnesses=1, network=network) as (witness, maker, taker):
        low, high = await maker.submit([tea("buy", 1, price=9), tea("buy", 1)])
        await maker.wait_until_final(high)
        network.partition([witness])
        await taker.submit(tea("sell", 3, price=9))
        await trio.sleep(1)
        bid = await maker.submit(tea("buy", 1, price=5))
        assert len(maker.trades("TEA")) == 2
        undone_count = maker.replica.undone_count
        with monkeypatch.context() as patch:
            patch.delattr(OrderBook, "orders")
            assert [order.order_id for order in maker.orders()] == [bid.order_id]
            assert [receipt.order_id for receipt in await maker.cancel_orders()] == [bid.order_id]
        cancels = [record.command for record in maker.commands("TEA")[4:]]
        assert cancels == [gb.CancelOrder(order.order_id) for order in (bid, high, low)]
        assert maker.replica.undone_count == undone_count


def cancelled_in(peer):
    commands = [record.command for record in peer.commands("TEA")]
    return [command.order_id for command in commands if isinstance(command, gb.CancelOrder)]


@virtual_time
async def test_order_that_a_rollback_reopens_stays_cancelled_without_witnesses():
    network = gb.MemoryNetwork()
    async with gb.open_peers(GENESIS, 3, network=network) as (ann, bob, cat):
        bid = await ann.submit(tea("buy", 10))
        await gb.wait_until_equal([ann, bob, cat])
        network.partition([cat])
        await cat.submit(tea("buy", 10, price=11))
        await trio.sleep(0.3)
        await bob.submit(tea("sell", 10))
        await trio.sleep(0.3)
        assert ann.order(bid.order_id).state == "filled"
        assert await ann.cancel_orders() == []
        network.heal()
        await gb.wait_until_equal([ann, bob, cat])
        assert ann.order(bid.order_id).reason == "requested" and not ann.book("TEA").orders


@virtual_time
async def test_cancel_orders_skips_exactly_the_orders_that_can_never_rest_again():
    brief, long = timedelta(seconds=1), timedelta(hours=1)
    async with gb.open_peers(GENESIS, 2) as (ann, bob):
        expiries = [None, long, brief, None, brief, None]
        bids = await ann.submit([tea("buy", 1, expires=expires) for expires in expiries])
        plain, lasting, extended, shortened, _, withdrawn = [bid.order_id for bid in bids]
        await ann.submit(gb.ReplaceOrder(extended, expires=long))
        await ann.submit(gb.ReplaceOrder(shortened, expires=brief))
        await trio.sleep(0.1)
        await bob.submit(tea("sell", 6))
        await trio.sleep(0.1)
        await ann.submit([gb.CancelOrder(withdrawn), tea("buy", 1, time_in_force="ioc")])
        offer = await ann.submit(tea("sell", 1, 20, expires=brief))
        post_only = await ann.submit(tea("buy", 1, 20, post_only=True))
        await trio.sleep(2)
        assert ann.order(offer.order_id).reason == "expired"
        for _ in range(2):
            assert await ann.cancel_orders() == []
            expected = [withdrawn, plain, lasting, extended, shortened, post_only.order_id]
            assert cancelled_in(ann) == expected


@virtual_time
async def test_long_log_is_read_once_and_after_the_open_orders_are_cancelled(monkeypatch):
    monkeypatch.setattr("gossipbook.peer.peer.READ_ENTRIES", 2)
    async with gb.open_peers(GENESIS, 1) as (ann,):
        filled = [(await ann.submit(tea(side, 1))).order_id for side in ("buy", "sell") * 4]
        bid = (await ann.submit(tea("buy", 1))).order_id
        read, add = [], OrdersThatMayRest._add

        def counted(self, market, key, command, **options):
            read.append((key, len(ann.orders())))
            add(self, market, key, command, **options)

        monkeypatch.setattr(OrdersThatMayRest, "_add", counted)
        assert [receipt.order_id for receipt in await ann.cancel_orders()] == [bid]
        assert await ann.cancel_orders() == await ann.cancel_orders("TEA") == []
        assert cancelled_in(ann) == [bid, *filled]
        assert [key for key, _ in read] == [key_of(row.command_id) for row in ann.commands("TEA")]
        assert sum(open_count for _, open_count in read) == 2


def with_logs(count):
    """Return a replica, the authors of a key's logs with one bid each, and a reader of them."""
    replica, first = new_replica(authors.GENESIS), authors.TestAuthor(1)
    logs = [*map(first.further, range(count))]
    for step, log in enumerate(logs):
        replica.add([log.write(hlc=authors.at(step))], local_ms=NOW_MS)
    return replica, logs, OrdersThatMayRest(replica, first.author)


def resting_numbers(replica, orders):
    replica.apply_pending(now_us=0, local_ms=NOW_MS, at_once=True)
    symbol = authors.GENESIS.markets[0].symbol
    return {order.seq for order in orders.order_ids(symbol, local_ms=NOW_MS)}


def test_reads_visit_only_the_logs_that_are_unread_or_have_changed():
    replica, logs, orders = with_logs(50)
    with patch.object(AuthorLog, "contents", autospec=True, side_effect=AuthorLog.contents) as read:
        assert [orders.read_log(10) for _ in range(5)] == [False] * 4 + [True]
        assert read.call_count == 50 + 4  # each pause is at a log of which nothing is read yet
        replica.add([logs[7].write(hlc=authors.at(99))], local_ms=NOW_MS)
        assert orders.read_log(10) and read.call_count == 55
    expected = {log.number(0) for log in logs} | {logs[7].number(1)}
    assert resting_numbers(replica, orders) == expected


def test_fork_in_an_old_log_voids_its_orders_and_hides_no_change_of_another():
    replica, logs, orders = with_logs(4)
    orders.read_log()
    grown, restored = logs[0].write(hlc=authors.at(10)), logs[1].write(hlc=authors.at(11))
    replica.add([grown, restored, logs[1].branch(1).write(hlc=authors.at(12))], local_ms=NOW_MS)
    expected = {log.number(0) for log in logs} | {logs[0].number(1)}
    assert resting_numbers(replica, orders) == expected
    replica.add([logs[2].branch(0).write(hlc=authors.at(13))], local_ms=NOW_MS)
    assert resting_numbers(replica, orders) == expected - {logs[2].number(0)}


@pytest.mark.parametrize("is_order_final", [False, True])
def test_cancel_that_names_another_market_of_the_family_leaves_the_order(is_order_final):
    genesis = gb.Genesis("items", [gb.Market("ITEM/*", family=True)])
    cluster = gb.sim.Cluster(genesis, peers=3, witnesses=1)
    cluster.run_for(1)
    maker = cluster.peers[MAKER]
    bid = cluster.submit(MAKER, gb.LimitOrder("ITEM/a", "buy", price=1, quantity=1)).order_id
    if is_order_final:
        cluster.run_for(1)
    isolate_maker(cluster)
    orders = OrdersThatMayRest(maker.replica, maker.peer_id)
    for named, left in ("ITEM/b", [bid]), ("ITEM/a", []):
        cluster.submit(MAKER, gb.CancelOrder(bid._replace(market=named)))
        assert [order.order_id for order in maker.orders()] == left
        assert orders.order_ids("ITEM/*", local_ms=maker.running.local_ms) == left


def test_order_is_remembered_if_the_clock_steps_back_before_its_expiry():
    cluster = gb.sim.Cluster(GENESIS, peers=1)
    (ann,) = cluster.peers
    bid = cluster.submit(0, tea("buy", 1, expires=timedelta(seconds=5))).order_id
    orders, now_ms = OrdersThatMayRest(ann.replica, ann.peer_id), ann.running.local_ms
    assert orders.order_ids("TEA", local_ms=now_ms + 6_000) == []
    assert orders.order_ids("TEA", local_ms=now_ms) == [bid]


@virtual_time
async def test_expired_order_is_cancelled_only_until_its_expiry_is_final():
    async with gb.open_peers(GENESIS, 1, witnesses=1) as (ann,):
        bids = [tea("buy", 1, expires=timedelta(seconds=seconds)) for seconds in (1, 5)]
        _, tentative = await ann.submit(bids)
        await trio.sleep(5.5)
        assert await ann.cancel_orders() == []
        assert cancelled_in(ann) == [tentative.order_id]


def own_keys_in_book(peer, *, final):
    book = peer.book("TEA", final=True) if final else peer._replicated_book("TEA")
    order_ids = [order.order_id for order in book.orders]
    return [key_of(order_id) for order_id in order_ids if order_id.author == peer.peer_id]


def naive_exposure(peer):
    """Compute the exposure from the whole final book and the tentative commands."""
    now = time_at(peer.replica.sealed.not_before_ms)
    resting = [
        order
        for order in peer.book("TEA", final=True).orders
        if order.order_id.author == peer.peer_id and not (order.expires and order.expires <= now)
    ]
    sides = {order.order_id: order.side for order in resting}
    sizes = [(order.side, order.quantity) for order in resting]
    for command_id, command, *_ in peer.commands("TEA")[len(peer.commands("TEA", final=True)) :]:
        if command_id.author != peer.peer_id or isinstance(command, gb.CancelOrder):
            continue
        if not isinstance(command, gb.ReplaceOrder):
            sides[command_id] = command.side
            sizes.append((command.side, command.quantity))
        elif command.quantity and command.order_id in sides:
            sizes.append((sides[command.order_id], command.quantity))
    return {
        side: sum((size for own, size in sizes if own == side), Decimal(0))
        for side in ("buy", "sell")
    }


def scanned_final_lots(peer):
    """Sum the final status of every order that the peer has in the market's engine."""
    market, lots = peer.replica.market("TEA"), [0, 0]
    for key in [*market.engine.initial_keys(), *sealed_keys(market.engine)]:
        status = peer.replica.history("TEA").final_status_of(key)
        if key[0] == peer.peer_id and status and status.state == "open":
            lots[SIDES.index(status.side)] += market.revision.market.quantity_to_lots(
                status.remaining
            )
    return lots


def sealed_keys(engine):
    records = engine.commands(engine.first_position, engine.final_position)
    return [key_of(record.command_id) for record in records]


def random_command(random, order_ids):
    side, size = random.choice(["buy", "sell"]), random.randint(1, 5)
    price = random.randint(9, 11)
    if not order_ids or random.random() < 0.55:
        expires = random.choice([None, timedelta(seconds=0.5)])
        return tea(side, size, price, expires=expires)
    target = random.choice(order_ids[-4:])
    changes = [
        {"quantity": size},
        {"price": price},
        {"reduce_by": 1},
        {"expires": timedelta(seconds=1)},
    ]
    replacements = [gb.ReplaceOrder(target, **change) for change in changes]
    return random.choice([gb.CancelOrder(target), *replacements])


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(3), in_ci=1))
def test_own_orders_equal_the_model_across_partitions_revisions_checkpoints_and_repairs(seed):
    cluster, random, order_ids = new_cluster(seed), Random(seed), {MAKER: [], TAKER: []}
    for step in range(100):
        if step % 20 == 10:
            cluster.partition(*random.choice([([0], [1, 2]), ([1], [0, 2])]))
        elif step % 20 == 0:
            cluster.heal()
        if step in (25, 52):  # the second during a partition
            lot_size = "0.1" if step == 25 else "0.01"
            cluster.approve(WITNESS, gb.ListMarket(gb.Market("TEA", lot_size=lot_size)))
        index = random.choice([MAKER, TAKER])
        command = random_command(random, order_ids[index])
        order_ids[index].append(cluster.submit(index, command).order_id)
        cluster.run_for(random.choice([0.01, 0.3]))
        for peer in cluster.peers[1:]:
            assert peer.exposure("TEA") == naive_exposure(peer), step
            market = peer.replica.market("TEA")
            if step % 17 == 16:
                market.rebuild(watched=False)
            assert market.engine.resting(peer.peer_id) == own_keys_in_book(peer, final=False), step
            final_orders = peer.replica.history("TEA").final_open_orders(peer.peer_id)
            assert final_orders.open_keys() == own_keys_in_book(peer, final=True), step
            assert final_orders.lots == scanned_final_lots(peer), step
    assert cluster.peers[MAKER].genesis.market("TEA").lot_size == Decimal("0.01")
    assert cluster.peers[MAKER].checkpoint
