"""Order expiry with late entries, and with arbitrary entry and seal timestamps."""

import pytest
from reference.authors import TestAuthor
from reference.replay import naive_replay
from support.geneses import with_witness_terms
from support.repetition import repeated

from gossipbook.book.events import Cancelled, Event, Trade
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, SELL, Cancellation, Instruction, Placement, Replacement
from gossipbook.genesis import Funds, Genesis, Market
from gossipbook.log.seal import Seal, SealedLog
from gossipbook.randomness import SeededRandom
from gossipbook.replica.market import Update
from gossipbook.replica.replica import Replica
from gossipbook.storage.restoring import new_replica

START_MS = 1_767_225_600_000
NUMBERS = 1, 2, 3
KEYS = [TestAuthor(number).author for number in NUMBERS]
LONG_AGO_MS = 9_000


def network(*, sealed: bool, checkpoint_every: int = 16_384) -> Genesis:
    return with_witness_terms(
        Genesis(
            "expiry",
            [Market("TEA", funds=Funds(10**6, 10**9))],
            members=KEYS,
            witnesses=KEYS[:1] if sealed else [],
            start=START_MS,
        ),
        checkpoint_every=checkpoint_every,
    )


class Scenario:
    """Three authors write to one replica, whose logs are sealed at random points."""

    def __init__(self, seed: int, *, sealed: bool) -> None:
        self.random = SeededRandom(seed)
        self.genesis = network(sealed=sealed, checkpoint_every=self.random.choice((64, 16_384)))
        self.authors = [TestAuthor(number, self.genesis) for number in NUMBERS]
        self.replica = new_replica(self.genesis)
        self.replica.watched = True
        self.now_ms = START_MS + 60_000
        self.seals: list[Seal] = []
        self.updates: list[Update] = []

    def write(self) -> None:
        """Add an entry that is backdated by up to nine seconds, or slightly future-dated."""
        random = self.random
        author = random.choice(self.authors)
        back_ms = random.choice((0, 0, 0, random.below(300), random.below(LONG_AGO_MS), -200))
        commands = [self._command(len(author.entries)) for _ in range(random.between(1, 3))]
        entry = author.write(*commands, hlc=self.now_ms - back_ms << 16)
        self.replica.add([entry], local_ms=self.now_ms)

    def _command(self, seq: int) -> Instruction:
        random = self.random
        expiries_ms = 0, self.now_ms + random.between(-LONG_AGO_MS, 4_000)
        if seq and random.chance(14_000):
            target = random.below(seq), 0
            if random.chance(20_000):
                return Cancellation(0, *target)
            return Replacement(
                0,
                *target,
                price=0,
                quantity=random.between(1, 9),
                reduce_by=0,
                expires_ms=random.choice(expiries_ms),
            )
        side, price, lots = random.below(2), random.between(1, 5), random.between(1, 9)
        return Placement(
            0,
            side,
            price=price,
            quantity=lots,
            order_type=GTC,
            expires_ms=random.choice(expiries_ms),
        )

    def seal(self, *, may_be_empty: bool = False) -> None:
        """Seal a random prefix of each log, with a time that may be up to a second early."""
        random, replica = self.random, self.replica
        heads = []
        for author, log in replica.logs.items():
            length = log.sealed_length + random.below(1 + log.length - log.sealed_length)
            length = min(length, replica.delivery.applied_length(author))
            if length > log.sealed_length:
                heads.append(SealedLog(author, length, log.entries[length - 1 - log.first].id))
        if heads or may_be_empty:
            latest = replica.sealed
            time_ms = max(self.now_ms - random.choice((0, 0, 900)), latest.time_ms)
            made = latest.number + 1, latest.id, time_ms, heads
            seal = Seal.make(self.genesis.network_id, *made)
            replica.seal(seal)
            self.seals.append(seal)

    def apply_pending(self) -> None:
        self.replica.release(self.now_ms)
        self.updates += self.replica.apply_pending(now_us=0, local_ms=self.now_ms, at_once=True)
        self.updates += self.replica.expire_orders(local_ms=self.now_ms)

    def check(self) -> None:
        """Compare the replica with the reference model, which replays all entries in order."""
        entries = [entry for author in self.authors for entry in author.entries]
        tolerance_ms = self.replica.settings.tolerance_ms
        naive = naive_replay(
            self.genesis, entries, until_ms=self.now_ms + tolerance_ms, seals=self.seals
        )["TEA"]
        market = self.replica.market("TEA")
        assert market.engine.digest().root == naive.root()
        book = market.engine.book()
        orders = [
            (order.order_id, order.side, order.price, order.quantity) for order in book.orders
        ]
        assert orders == naive.orders()

    def check_reads(self) -> None:
        """Compare the final reads, and the expiries that a subscriber has received, with the
        reference model.
        """
        replica, history = self.replica, self.replica.history("TEA")
        entries = [entry for author in self.authors for entry in author.entries]
        final_ms, until_ms = (
            replica.sealed.not_before_ms,
            self.now_ms + replica.settings.tolerance_ms,
        )
        final, latest = [
            naive_replay(self.genesis, entries, until_ms=time_ms, seals=self.seals)["TEA"]
            for time_ms in (0, until_ms)
        ]
        assert history.final_book().root == final.root()
        for key in KEYS:
            assert history.available(key, final=True) == final.available(key, final_ms)
            assert history.available(key, final=False) == latest.available(key, self.now_ms)
        for order in final.resting:
            status = history.final_status_of(order.key)
            is_expired = 0 < order.expires_ms <= final_ms
            assert status.remaining == (0 if is_expired else order.remaining)

        received: set[Event] = set()
        for update in self.updates:
            assert received >= {*update.undone}
            assert {*update.reasons} == {e.id for e in update.undone if isinstance(e, Trade)}
            received = received - {*update.undone} | {*update.events}
        assert sorted(expiries(received)) == expired_by(latest, self.now_ms)
        received_final = [event for update in self.updates for event in update.final]
        if history.live.is_all_final:
            assert sorted(expiries(received_final)) == expired_by(final, final_ms)


def expiries(events) -> list:
    """Return the order and quantity of each expiry among these events."""
    return [
        (event.order_id, event.quantity)
        for event in events
        if isinstance(event, Cancelled) and event.reason == "expired"
    ]


def expired_by(model, now_ms: int) -> list:
    """Return the sorted expiries of the reference model, with those of orders in its book."""
    removed = expiries(event for events in model.events for event in events)
    due = [order for order in model.resting if 0 < order.expires_ms <= now_ms]
    return sorted(removed + [(model.id(order.key), order.remaining) for order in due])


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(5), in_ci=1))
def test_final_reads_and_expiry_events_match_the_reference_model(seed: int) -> None:
    scenario = Scenario(seed, sealed=True)
    for _ in range(60):
        scenario.now_ms += scenario.random.choice((1, 20, 300, 700, 1_500))
        match scenario.random.below(4):
            case 0:
                scenario.seal(may_be_empty=True)
            case 1 | 2:
                scenario.write()
        scenario.apply_pending()
        scenario.check_reads()


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(100), in_ci=1))
@pytest.mark.parametrize("sealed", [True, False], ids=["sealed", "open"])
def test_expiry_with_late_entries_matches_the_reference_model(seed: int, sealed: bool) -> None:
    scenario = Scenario(seed, sealed=sealed)
    trades: dict[object, int] = {}
    for _ in range(150):
        scenario.now_ms += scenario.random.choice((1, 20, 300, 300, 2_500))
        scenario.write()
        if scenario.random.chance(20_000):
            scenario.apply_pending()
        if sealed and scenario.random.chance(16_000):
            scenario.apply_pending()
            scenario.seal()
            scenario.apply_pending()
            sealed_ms = scenario.seals[-1].time_ms if scenario.seals else 0
            for trade in scenario.replica.queries.trades("TEA", final=True):
                trades.setdefault(trade.identity, sealed_ms)
                for fill in trade.fills:
                    at_ms = trades[trade.identity]
                    is_expired = fill.expires and fill.expires.timestamp() * 1000 <= at_ms - 2_000
                    assert not is_expired, "an order traded long after its expiry"
        if scenario.random.chance(3_000):
            scenario.apply_pending()
            scenario.check()
    scenario.now_ms += 60_000
    scenario.apply_pending()
    scenario.check()
    assert scenario.replica.trade_count() > 5


def test_final_expiry_stands_although_a_backdated_order_fills_it_tentatively() -> None:
    genesis = network(sealed=True)
    maker, taker = (TestAuthor(number, genesis) for number in NUMBERS[:2])
    replica, now_ms = new_replica(genesis), START_MS + 10_000
    quote = maker.write(
        Placement(0, SELL, price=5, quantity=4, order_type=GTC, expires_ms=START_MS + 2_000),
        hlc=START_MS + 1_000 << 16,
    )
    replica.add([quote], local_ms=now_ms)
    covering = [SealedLog(maker.author, 1, quote.id)]
    for number, time_ms, logs in [(1, START_MS + 1_100, covering), (2, START_MS + 4_000, [])]:
        replica.seal(Seal.make(genesis.network_id, number, replica.sealed.id, time_ms, logs))
    late = taker.write(
        Placement(0, BUY, price=5, quantity=4, order_type=GTC), hlc=START_MS + 1_500 << 16
    )
    for entries in ([], [late]):
        replica.add(entries, local_ms=now_ms)
        replica.apply_pending(now_us=0, local_ms=now_ms, at_once=True)
        replica.expire_orders(local_ms=now_ms)
        status = replica.history("TEA").status_of((maker.author, 0, 0))
        assert (status.reason, status.filled, status.final) == ("expired", 0, True)
    assert replica.trade_count() == 1


def sealed_quotes(*expiries_ms: int) -> tuple[Replica, TestAuthor]:
    """Return a watched replica whose first seal covers offers of 4 lots, and their author."""
    genesis = network(sealed=True)
    maker, replica = TestAuthor(NUMBERS[0], genesis), new_replica(genesis)
    replica.watched = True
    offers = [
        Placement(0, SELL, price=5, quantity=4, order_type=GTC, expires_ms=START_MS + expiry_ms)
        for expiry_ms in expiries_ms
    ]
    entry = maker.write(*offers, hlc=START_MS + 1_000 << 16)
    replica.add([entry], local_ms=START_MS + 1_000)
    logs = [SealedLog(maker.author, 1, entry.id)]
    replica.seal(Seal.make(genesis.network_id, 1, replica.sealed.id, START_MS + 1_100, logs))
    return replica, maker


def updates_at(replica: Replica, now_ms: int) -> list[Update]:
    applied = replica.apply_pending(now_us=0, local_ms=now_ms, at_once=True)
    return applied + replica.expire_orders(local_ms=now_ms)


def test_final_expiry_releases_final_funds_behind_a_tentative_order() -> None:
    (replica, maker), now_ms = sealed_quotes(2_000), START_MS + 10_000
    replica.add(
        [maker.write(Placement(0, SELL, price=9, quantity=1, order_type=GTC), hlc=now_ms << 16)],
        local_ms=now_ms,
    )
    updates_at(replica, now_ms)
    history = replica.history("TEA")
    assert history.available(maker.author, final=True).quantity == 10**6 - 4
    replica.seal(Seal.make(replica.genesis.network_id, 2, replica.sealed.id, now_ms, []))
    updates_at(replica, now_ms)
    assert history.available(maker.author, final=True).quantity == 10**6


def test_late_partial_fill_corrects_the_quantity_of_an_emitted_expiry() -> None:
    (replica, _), now_ms = sealed_quotes(2_000, 3_000), START_MS + 10_000
    updates_at(replica, now_ms)
    taker = TestAuthor(NUMBERS[1], replica.genesis)
    late = taker.write(
        Placement(0, BUY, price=5, quantity=1, order_type=GTC), hlc=START_MS + 1_500 << 16
    )
    replica.add([late], local_ms=now_ms)
    (update,) = updates_at(replica, now_ms)
    assert [quantity for _, quantity in expiries(update.undone)] == [4]
    assert [quantity for _, quantity in expiries(update.events)] == [3]


def test_installing_a_checkpoint_does_not_undo_an_emitted_expiry() -> None:
    scenario = Scenario(0, sealed=True)
    replica, now_ms = scenario.replica, scenario.now_ms
    entry = scenario.authors[0].write(
        Placement(0, BUY, price=5, quantity=1, order_type=GTC, expires_ms=now_ms + 100),
        hlc=now_ms << 16,
    )
    replica.add([entry], local_ms=now_ms)
    scenario.apply_pending()
    scenario.now_ms += 200
    scenario.apply_pending()
    assert isinstance(scenario.updates[-1].events[-1], Cancelled)
    (update,) = replica.install_checkpoint(replica.checkpoints[0], local_ms=scenario.now_ms)
    assert not update.undone and not update.events


def test_backdated_extension_does_not_reopen_an_order_whose_expiry_is_final() -> None:
    (replica, maker), now_ms = sealed_quotes(2_000, 60_000), START_MS + 10_000
    replica.seal(Seal.make(replica.genesis.network_id, 2, replica.sealed.id, now_ms, []))
    extension = Replacement(
        0,
        target_seq=0,
        target_index=0,
        price=0,
        quantity=0,
        reduce_by=0,
        expires_ms=START_MS + 60_000,
    )
    replica.add([maker.write(extension, hlc=START_MS + 1_500 << 16)], local_ms=now_ms)
    updates_at(replica, now_ms)
    orders = replica.history("TEA").open_orders(maker.author)
    assert [order.order_id.index for order in orders] == [1]
    assert replica.history("TEA").open_keys(maker.author) == [orders[0].order_id[1:]]
