"""Order expiry with late entries, and with arbitrary entry and seal timestamps."""

import pytest
from reference.authors import TestAuthor
from reference.replay import naive_replay
from support.repetition import repeated

from gossipbook.book.payload import Cancellation, Instruction, Placement, Replacement
from gossipbook.genesis import Genesis, Market
from gossipbook.log.seal import Seal, SealedLog
from gossipbook.randomness import SeededRandom
from gossipbook.replica.replica import Replica

START_MS = 1_767_225_600_000
NUMBERS = 1, 2, 3
KEYS = [TestAuthor(number).author for number in NUMBERS]
LONG_AGO_MS = 9_000


def network(*, sealed: bool, checkpoint_every: int = 16_384) -> Genesis:
    return Genesis(
        "expiry",
        [Market("TEA")],
        members=KEYS,
        witnesses=KEYS[:1] if sealed else [],
        start=START_MS,
        checkpoint_every=checkpoint_every,
    )


class Scenario:
    """Three authors write to one replica, whose logs are sealed at random points."""

    def __init__(self, seed: int, *, sealed: bool) -> None:
        self.random = SeededRandom(seed)
        self.genesis = network(sealed=sealed, checkpoint_every=self.random.choice((64, 16_384)))
        self.authors = [TestAuthor(number, self.genesis) for number in NUMBERS]
        self.replica = Replica(self.genesis)
        self.replica.watched = True
        self.now_ms = START_MS + 60_000
        self.seals: list[Seal] = []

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
            return Replacement(0, *target, 0, random.between(1, 9), 0, random.choice(expiries_ms))
        side, price, lots = random.below(2), random.between(1, 5), random.between(1, 9)
        return Placement(0, side, price, lots, 0, random.choice(expiries_ms))

    def seal(self) -> None:
        """Seal a random prefix of each log, with a time that may be up to a second early."""
        random, replica = self.random, self.replica
        heads = []
        for author, log in replica.logs.items():
            length = log.sealed_length + random.below(1 + log.length - log.sealed_length)
            length = min(length, replica.delivery.applied_length(author))
            if length > log.sealed_length:
                heads.append(SealedLog(author, length, log.entries[length - 1 - log.first].id))
        if heads:
            latest = replica.sealed
            time_ms = max(self.now_ms - random.choice((0, 0, 900)), latest.time_ms)
            made = latest.number + 1, latest.id, time_ms, heads
            seal = Seal.make(self.genesis.network_id, *made)
            replica.seal(seal)
            self.seals.append(seal)

    def apply_pending(self) -> None:
        self.replica.release(self.now_ms)
        self.replica.apply_pending(now_us=0, local_ms=self.now_ms, at_once=True)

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


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(100), first=6))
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
    replica, now_ms = Replica(genesis), START_MS + 10_000
    quote = maker.write(Placement(0, 1, 5, 4, 0, START_MS + 2_000), hlc=START_MS + 1_000 << 16)
    replica.add([quote], local_ms=now_ms)
    covering = [SealedLog(maker.author, 1, quote.id)]
    for number, time_ms, logs in [(1, START_MS + 1_100, covering), (2, START_MS + 4_000, [])]:
        replica.seal(Seal.make(genesis.network_id, number, replica.sealed.id, time_ms, logs))
    late = taker.write(Placement(0, 0, 5, 4, 0), hlc=START_MS + 1_500 << 16)
    for entries in ([], [late]):
        replica.add(entries, local_ms=now_ms)
        replica.apply_pending(now_us=0, local_ms=now_ms, at_once=True)
        replica.expire_orders(local_ms=now_ms)
        status = replica.market("TEA").status_of((maker.author, 0, 0))
        assert (status.reason, status.filled, status.final) == ("expired", 0, True)
    assert replica.trade_count() == 1
