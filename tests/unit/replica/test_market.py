"""A market builds only the events that change, and the expiries that it keeps stay correct."""

from collections import Counter
from datetime import timedelta

import pytest
from reference.authors import START_MS, TestAuthor, at, buy, sell
from support.geneses import with_witness_terms

import gossipbook as gb
from gossipbook.book import reports
from gossipbook.log.seal import Seal, SealedLog
from gossipbook.replica.market import MarketReplica
from gossipbook.storage.restoring import new_replica

KEYS = [TestAuthor(number).author for number in (1, 2, 3)]
GENESIS = gb.Genesis("events", [gb.Market("TEA")], KEYS, witnesses=KEYS[:1], start=START_MS)
EXPIRING = sell(9, 2)._replace(expires_ms=START_MS + 1_000)
NOW_MS = START_MS + 60_000


class Desk:
    """A subscribed replica, and its three authors."""

    def __init__(self):
        self.ann, self.ben, self.cat = [TestAuthor(number, GENESIS) for number in (1, 2, 3)]
        self.replica = new_replica(GENESIS)
        self.replica.watched = True

    def write(self, author, time_ms, *commands):
        self.replica.add([author.write(*commands, hlc=at(time_ms))], local_ms=NOW_MS)
        return self._updates()

    def seal(self, time_ms, *authors):
        heads = [SealedLog(log.author, len(log.entries), log.entries[-1].id) for log in authors]
        last = self.replica.sealed
        seal = Seal.make(GENESIS.network_id, last.number + 1, last.id, START_MS + time_ms, heads)
        self.replica.seal(seal)
        return self._updates()

    def _updates(self):
        updates = self.replica.apply_pending(now_us=0, local_ms=NOW_MS, at_once=True)
        return updates + self.replica.expire_orders(local_ms=NOW_MS)


@pytest.fixture
def built(monkeypatch):
    """Count the events that are built, by their class."""
    counts = Counter()
    for kind in (gb.Accepted, gb.Cancelled, gb.Trade):

        def build(*fields, kind=kind):
            counts[kind] += 1
            return kind(*fields)

        monkeypatch.setattr(reports, kind.__name__, build)
    return counts


def test_late_order_builds_no_events_of_the_commands_that_it_leaves_unchanged(built):
    desk = Desk()
    desk.write(desk.ann, 500, *[sell(5), buy(5)] * 20)
    built.clear()
    (update,) = desk.write(desk.ben, 100, buy(1))
    assert (len(update.events), built) == (1, {gb.Accepted: 1})


def test_events_that_are_both_new_and_final_are_built_once(built):
    desk = Desk()
    desk.replica.add([desk.ann.write(buy(1))], local_ms=NOW_MS)
    (update,) = desk.seal(0, desk.ann)
    assert (update.final, built) == (update.events, {gb.Accepted: 1})


def test_orders_after_a_mass_expiry_do_not_build_its_events_again(built):
    desk = Desk()
    desk.write(desk.ann, 0, *[EXPIRING] * 20)
    desk.seal(0, desk.ann)
    (expiries,) = desk.seal(50_000)
    assert len(expiries.final) == built[gb.Cancelled] == 20
    updates = [
        *desk.write(desk.ann, 500, buy(1)),  # too early to remove the expired orders
        *desk.write(desk.ben, 59_000, buy(1)),  # removes them
        *desk.write(desk.cat, 58_000, buy(1)),  # removes them instead
        *desk.seal(59_000, desk.ben),
    ]
    sizes = [(len(update.undone), len(update.events), len(update.final)) for update in updates]
    assert sizes == [(0, 1, 0), (0, 1, 0), (0, 1, 0), (0, 0, 1)]
    assert built[gb.Cancelled] == 20


def test_late_trade_with_an_expired_order_rebuilds_only_that_expiry(built):
    desk = Desk()
    desk.write(desk.ann, 0, *[EXPIRING] * 20)
    (update,) = desk.write(desk.ben, 500, buy(9))
    (old,), (_, _, new) = update.undone, update.events
    assert (old.quantity, new.quantity, built[gb.Cancelled]) == (2, 1, 21)


def test_repair_reuses_no_expiry_of_the_corrupt_engine():
    desk = Desk()
    desk.write(desk.ann, 0, EXPIRING)
    market = desk.replica.market("TEA")
    object.__setattr__(desk.replica.history("TEA").as_update().events[-1], "quantity", 7)
    market.rebuild(watched=True)
    assert desk.replica.history("TEA").as_update().events[-1].quantity == 2


@pytest.mark.long
def test_kept_expiries_equal_a_fresh_read_across_rollbacks_checkpoints_listings_and_repairs(
    monkeypatch,
):
    finish, seen = MarketReplica._finish, set()

    def checked(market, *arguments, reason=None, **options):
        had_expiries = bool(market.expired)
        update = finish(market, *arguments, reason=reason, **options)
        fresh = market.engine.successor()
        assert repr(market.expired) == repr(fresh.expiry_events(market.now_ms))
        assert market._expired_records == fresh.expired_records(market.now_ms)
        if had_expiries and (reason or market.latest_undo):
            seen.add((reason or "rollback", str(fresh.market.lot_size)))
        return update

    monkeypatch.setattr(MarketReplica, "_finish", checked)
    genesis = with_witness_terms(
        gb.Genesis("events", [gb.Market("TEA"), gb.Market("JAM")]), checkpoint_every=64
    )
    cluster = gb.sim.Cluster(genesis, peers=3, witnesses=1, watched=True)
    ask = gb.LimitOrder("TEA", "sell", price=9, quantity=2, expires=timedelta(seconds=1))

    def submit(index, *orders):
        cluster.submit(index, orders)
        cluster.run_for(2)

    cluster.run_for(1)
    cluster.partition({0}, {1}, {2})
    submit(1, gb.LimitOrder("TEA", "buy", price=9, quantity=1))
    submit(2, ask, ask)
    cluster.partition({0})
    cluster.run_for(10)
    cluster.heal()
    cluster.run_for(10)
    submit(2, ask, ask)
    submit(0, *[gb.LimitOrder("JAM", "buy", price=1, quantity=1)] * 70)
    cluster.peers[1].replica.market("TEA").rebuild(watched=True)
    cluster.approve(0, gb.ListMarket(gb.Market("TEA", "0.1", "0.5")))
    cluster.run_for(2)
    checkpoint, listing = ("market-revised", "1"), ("market-revised", "0.5")
    assert seen >= {("rollback", "1"), checkpoint, listing, ("repaired", "1")}
