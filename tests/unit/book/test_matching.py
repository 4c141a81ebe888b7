"""The matching engine: comparison with the reference model, rollback, and hand-written cases."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from reference.matching import NaiveMarket, random_commands
from support.repetition import repeated

from gossipbook.book.commands import CommandId
from gossipbook.book.events import Accepted, Cancelled, Rejected, Trade
from gossipbook.book.level import Level
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import FOK, GTC, POST_ONLY
from gossipbook.book.payload import BUY, SELL, Cancellation, Placement, Replacement
from gossipbook.genesis import Market
from gossipbook.randomness import SeededRandom
from gossipbook.sim.corruption import corrupt

SELF_TRADES = ("allow", "cancel-resting", "cancel-incoming", "cancel-both")
A, B, C = (letter * 32 for letter in (b"a", b"b", b"c"))


def market(self_trade="allow"):
    return Market("X-Y", tick_size="0.5", lot_size="0.1", self_trade=self_trade)


def dated_commands(random, count, **kwargs):
    """Return random commands with times. Some times decrease, and some have a `not_before_ms`."""
    return [
        (key, command, max(0, number - random.below(4)), random.choice((0, 0, 0, number)))
        for number, (key, command) in enumerate(
            random_commands(random, count, ending_from_ms=0, **kwargs)
        )
    ]


def view(engine):
    """Return the observable state of an engine."""
    book = engine.book()
    return (
        [(order.order_id, order.side, order.price, order.quantity) for order in book.orders],
        [(level.price, level.quantity, level.orders) for level in (*book.bids, *book.asks)],
        engine.digest().root,
        book.root,
        tuple(engine.totals),
        engine.position,
    )


def assert_equals_model(engine, model):
    book = engine.book()
    orders = [(order.order_id, order.side, order.price, order.quantity) for order in book.orders]
    assert orders == model.orders()
    assert tuple(engine.totals) == model.totals()
    assert engine.digest().root == model.root()
    assert book.root == engine.digest().root


@pytest.mark.parametrize("self_trade", SELF_TRADES)
@pytest.mark.parametrize("seed", repeated(range(6), in_ci=1))
def test_every_command_matches_reference_model(self_trade, seed):
    random = SeededRandom(seed)
    engine, model = MatchingEngine(market(self_trade)), NaiveMarket(market(self_trade))
    commands = dated_commands(random, 400, authors=random.between(2, 6))
    for position, (key, *command) in enumerate(commands):
        engine.apply(key, *command)
        assert list(engine.events(position)) == model.apply(key, *command)
        assert engine.events(position)[0] == model.events[position][0]
        engine.check()
        if random.chance(16_000):
            assert_equals_model(engine, model)
            for order_key in [key for key, *_ in commands[: position + 2]]:
                assert engine.order(order_key) == model.statuses.get(order_key)
    assert_equals_model(engine, model)
    trades = [e for events in model.events for e in events if isinstance(e, Trade)]
    assert engine.trades() == trades
    assert min(engine.totals) > 10  # the stream produced trades and rejections


def test_random_commands_cover_every_outcome_and_reason():
    seen = set()
    for self_trade in SELF_TRADES:
        model = NaiveMarket(market(self_trade))
        for command in dated_commands(SeededRandom(5), 1500):
            for event in model.apply(*command):
                extra = getattr(event, "reason", None) or getattr(event, "kept_place", None)
                seen.add((type(event).__name__, extra))
    assert seen == {
        ("Accepted", None),
        ("Trade", None),
        ("Replaced", True),
        ("Replaced", False),
        *[
            ("Cancelled", reason)
            for reason in (
                "requested",
                "ioc-remainder",
                "market-remainder",
                "self-trade",
                "reduced-to-zero",
                "expired",
            )
        ],
        *[
            ("Rejected", reason)
            for reason in (
                "fok-unfillable",
                "post-only-would-trade",
                "target-not-earlier",
                "already-filled",
                "already-cancelled",
                "unknown-order",
                "expired",
            )
        ],
    }


@pytest.mark.long
@pytest.mark.parametrize("self_trade", SELF_TRADES)
@pytest.mark.parametrize("farthest", [1, 16, 250])
def test_rewind_and_replay_restore_identical_state(self_trade, farthest):
    random = SeededRandom(farthest)
    commands = dated_commands(random, 250)
    straight = MatchingEngine(market(self_trade))
    views, events = [view(straight)], []
    for position, command in enumerate(commands):
        straight.apply(*command)
        views.append(view(straight))
        events.append(straight.events(position))
    engine, undone = MatchingEngine(market(self_trade)), 0
    for _ in range(60):
        for command in commands[engine.position :][: random.below(120)]:
            engine.apply(*command)
        engine.check()
        if random.chance(40_000):
            assert view(engine) == views[engine.position]
        if random.chance(20_000):
            engine.trades()
            engine.order(commands[0][0])
        reached = max(0, engine.position - random.below(farthest + 1))
        undone += engine.position - reached
        engine.rewind(reached)
        assert engine.position == reached
        engine.check()
        if random.chance(40_000):
            assert view(engine) == views[reached]
            assert [engine.events(p) for p in range(reached)] == events[:reached]
            made = [e for batch in events[:reached] for e in batch if isinstance(e, Trade)]
            assert engine.trades() == made
    for command in commands[engine.position :]:
        engine.apply(*command)
    assert view(engine) == views[-1]
    assert engine.trades() == straight.trades()
    for key, *_ in commands:
        assert engine.order(key) == straight.order(key)
    assert (engine.applied_count, engine.undone_count) == (len(commands) + undone, undone)


@pytest.mark.parametrize("count", repeated([90, 2_600], in_ci=1))
@settings(max_examples=40)  # up to 104,000 commands
@given(
    seed=st.integers(0, 2**32),
    self_trade=st.sampled_from(SELF_TRADES),
)
def test_late_commands_give_same_book_as_in_order_delivery(count, seed, self_trade):
    random = SeededRandom(seed)
    ordered = dated_commands(random, count)
    late = sorted(random.sample(range(len(ordered)), 12))
    engine = MatchingEngine(market(self_trade))
    present = [position for position in range(len(ordered)) if position not in late]
    for position in present:
        engine.apply(*ordered[position])
    random.shuffle(late)
    for position in late:
        place = len([other for other in present if other < position])
        present.insert(place, position)
        engine.rewind(place)
        for again in present[place:]:
            engine.apply(*ordered[again])
        if random.chance(20_000):
            engine.digest()
    model = NaiveMarket(market(self_trade))
    for command in ordered:
        model.apply(*command)
    engine.check()
    assert_equals_model(engine, model)
    assert [list(engine.events(p)) for p in range(engine.position)] == model.events


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(4), in_ci=1))
def test_long_queue_digest_matches_reference_across_rollbacks(seed):
    random = SeededRandom(1000 + seed)
    commands = random_commands(random, 900, authors=5, prices=(1, 2), resting=True)
    model, roots = NaiveMarket(market()), []
    roots.append(model.root())
    for key, command in commands:
        model.apply(key, command)
        roots.append(model.root())
    longest = max(level.orders for level in run(commands).book().bids)
    assert longest > 64
    engine = MatchingEngine(market())
    for _ in range(25):
        for key, command in commands[engine.position :][: random.below(250)]:
            engine.apply(key, command)
            if random.chance(3_000):
                assert engine.digest().root == roots[engine.position]
        assert engine.digest().root == roots[engine.position]
        if engine.position == len(commands) or random.chance(32_768):
            engine.rewind(engine.position - random.below(min(engine.position, 350) + 1))
    engine.check()


def run(commands, self_trade="allow"):
    engine = MatchingEngine(market(self_trade))
    for key, command in commands:
        engine.apply(key, command)
    return engine


def order_id(author, seq, index=0):
    return CommandId("X-Y", author, seq, index)


def kinds(engine, position):
    return [type(event) for event in engine.events(position)]


def resting(engine):
    """Return (author, seq, ticks, lots) of every resting order, in queue order."""
    return [
        (o.order_id.author, o.order_id.seq, int(o.price * 2), int(o.quantity * 10))
        for o in engine.book().orders
    ]


def test_orders_match_in_price_time_priority_at_maker_price():
    engine = run(
        [
            ((A, 0, 0), Placement(0, SELL, price=10, quantity=5, order_type=GTC)),
            ((B, 0, 0), Placement(0, SELL, price=9, quantity=2, order_type=GTC)),
            ((B, 1, 0), Placement(0, SELL, price=10, quantity=5, order_type=GTC)),
            ((C, 0, 0), Placement(0, BUY, price=10, quantity=9, order_type=GTC)),
        ]
    )
    trades = [(t.maker.author, t.maker.seq, t.price * 2, t.quantity * 10) for t in engine.trades()]
    assert trades == [(B, 0, 9, 2), (A, 0, 10, 5), (B, 1, 10, 2)]
    assert resting(engine) == [(B, 1, 10, 3)]
    assert engine.totals == (4, 3, 0, 9, 18 + 50 + 20, 0)


@pytest.mark.parametrize(
    ("self_trade", "lots", "fills"),
    [
        ("allow", 9, True),
        ("allow", 10, False),
        ("cancel-resting", 6, True),
        ("cancel-resting", 7, False),
        ("cancel-incoming", 3, True),
        ("cancel-incoming", 4, False),
        ("cancel-both", 3, True),
        ("cancel-both", 4, False),
    ],
)
def test_fok_order_ignores_liquidity_blocked_by_self_trade_policy(self_trade, lots, fills):
    engine = run(
        [
            ((B, 0, 0), Placement(0, SELL, price=10, quantity=3, order_type=GTC)),
            ((A, 0, 0), Placement(0, SELL, price=10, quantity=3, order_type=GTC)),
            ((B, 1, 0), Placement(0, SELL, price=11, quantity=3, order_type=GTC)),
            ((A, 1, 0), Placement(0, BUY, price=11, quantity=lots, order_type=FOK)),
        ],
        self_trade,
    )
    assert isinstance(engine.events(3)[0], Accepted) == fills
    if not fills:
        assert engine.trades() == []
        assert len(engine.book().orders) == 3


@pytest.mark.parametrize(
    ("self_trade", "left", "events"),
    [
        ("allow", [], [Accepted, Trade, Trade]),
        ("cancel-resting", [(A, 1, 10, 2)], [Accepted, Trade, Cancelled]),
        ("cancel-incoming", [(A, 0, 10, 2)], [Accepted, Trade, Cancelled]),
        ("cancel-both", [], [Accepted, Trade, Cancelled, Cancelled]),
    ],
)
def test_self_trade_policy_decides_which_order_is_cancelled(self_trade, left, events):
    engine = run(
        [
            ((B, 0, 0), Placement(0, SELL, price=9, quantity=2, order_type=GTC)),
            ((A, 0, 0), Placement(0, SELL, price=10, quantity=2, order_type=GTC)),
            ((A, 1, 0), Placement(0, BUY, price=10, quantity=4, order_type=GTC)),
        ],
        self_trade,
    )
    assert kinds(engine, 2) == events
    assert resting(engine) == left


def test_post_only_never_takes_liquidity_even_when_replaced():
    engine = run(
        [
            ((A, 0, 0), Placement(0, SELL, price=10, quantity=2, order_type=GTC)),
            ((B, 0, 0), Placement(0, BUY, price=10, quantity=2, order_type=POST_ONLY)),
            ((B, 1, 0), Placement(0, BUY, price=9, quantity=2, order_type=POST_ONLY)),
            (
                (B, 2, 0),
                Replacement(0, target_seq=1, target_index=0, price=10, quantity=0, reduce_by=0),
            ),
            (
                (B, 3, 0),
                Replacement(0, target_seq=1, target_index=0, price=8, quantity=0, reduce_by=0),
            ),
        ]
    )
    assert engine.events(1)[0] == Rejected(order_id(B, 0), "post-only-would-trade")
    assert engine.events(3)[0] == Rejected(order_id(B, 2), "post-only-would-trade")
    assert resting(engine) == [(B, 1, 8, 2), (A, 0, 10, 2)]


def test_replacement_with_new_price_or_larger_size_loses_priority():
    queue = [
        ((A, seq, 0), Placement(0, BUY, price=10, quantity=5, order_type=GTC)) for seq in range(3)
    ]

    def after(*replacement):
        return resting(run([*queue, ((A, 3, 0), Replacement(0, 0, 0, *replacement))]))

    assert after(0, 4, 0) == [(A, 0, 10, 4), (A, 1, 10, 5), (A, 2, 10, 5)]
    assert after(0, 0, 4) == [(A, 0, 10, 1), (A, 1, 10, 5), (A, 2, 10, 5)]
    assert after(10, 0, 0) == [(A, 0, 10, 5), (A, 1, 10, 5), (A, 2, 10, 5)]
    assert after(10, 5, 0) == [(A, 0, 10, 5), (A, 1, 10, 5), (A, 2, 10, 5)]
    assert after(0, 6, 0) == [(A, 1, 10, 5), (A, 2, 10, 5), (A, 0, 10, 6)]
    assert after(9, 0, 0) == [(A, 1, 10, 5), (A, 2, 10, 5), (A, 0, 9, 5)]
    assert after(11, 0, 2) == [(A, 0, 11, 3), (A, 1, 10, 5), (A, 2, 10, 5)]
    assert after(0, 0, 5) == [(A, 1, 10, 5), (A, 2, 10, 5)]


def test_rehashing_a_corrupt_book_changes_its_digest():
    commands = random_commands(SeededRandom(3), 200, prices=(1, 40))
    engine, intact = run(commands), run(commands)
    assert engine.digest() == intact.digest()
    assert "remaining" in corrupt(engine, "book", SeededRandom(1))
    assert engine.digest() == intact.digest()
    levels = len(engine.book().bids) + len(engine.book().asks)
    for _ in range(levels):
        engine.scrub(1)
        if engine.digest() != intact.digest():
            break
    assert engine.digest().root != intact.digest().root
    assert engine.digest().totals == intact.digest().totals


def test_corrupting_a_trade_changes_the_market_totals_and_digest():
    commands = random_commands(SeededRandom(3), 200)
    engine, intact = run(commands), run(commands)
    assert "trade" in corrupt(engine, "trades", SeededRandom(1))
    assert engine.digest().root != intact.digest().root
    assert engine.trades() != intact.trades()
    assert engine.totals.lots != intact.totals.lots
    assert sum(t.quantity for t in engine.trades()) == engine.totals.lots * market().lot_size


def test_corrupting_empty_market_does_nothing():
    engine = MatchingEngine(market())
    assert corrupt(engine, "book", SeededRandom(0)) == ""
    assert corrupt(engine, "trades", SeededRandom(0)) == ""


def test_rehashing_an_intact_book_leaves_its_digest_unchanged():
    engine = run(random_commands(SeededRandom(8), 300, prices=(1, 2), resting=True))
    root = engine.digest().root
    for count in (1, 2, 3, 100, 0):
        engine.scrub(count)
        assert engine.digest().root == root


def test_first_digest_after_many_commands_matches_reference():
    commands = random_commands(SeededRandom(11), 600, prices=(1, 30))
    engine, model = MatchingEngine(market()), NaiveMarket(market())
    for key, command in commands:
        engine.apply(key, command)
        model.apply(key, command)
    assert engine.digest().root == model.root()


def test_prices_and_quantities_near_63_bits_do_not_overflow():
    most = 2**63 - 1
    engine, model = MatchingEngine(market()), NaiveMarket(market())
    commands = [
        ((A, 0, 0), Placement(0, SELL, price=most, quantity=most, order_type=GTC)),
        ((A, 1, 0), Placement(0, SELL, price=most, quantity=most, order_type=GTC)),
        ((B, 0, 0), Placement(0, BUY, price=most, quantity=most, order_type=GTC)),
        ((B, 1, 0), Placement(0, BUY, price=most, quantity=most - 1, order_type=GTC)),
        (
            (A, 2, 0),
            Replacement(0, target_seq=1, target_index=0, price=0, quantity=most, reduce_by=0),
        ),
    ]
    for key, command in commands:
        engine.apply(key, command)
        model.apply(key, command)
    assert engine.totals == model.totals()
    assert engine.digest().root == model.root()


def test_commands_are_listed_in_merge_order_with_outcomes():
    engine = run(
        [
            ((A, 0, 0), Placement(0, SELL, price=10, quantity=2, order_type=GTC)),
            ((A, 1, 0), Cancellation(0, target_seq=0, target_index=0)),
            (
                (A, 2, 0),
                Replacement(0, target_seq=0, target_index=0, price=9, quantity=0, reduce_by=0),
            ),
        ]
    )
    records = engine.commands()
    assert [record.command_id for record in records] == [order_id(A, n) for n in range(3)]
    assert [type(record.outcome) for record in records] == [Accepted, Cancelled, Rejected]
    assert records[2].command.price == engine.market.ticks_to_price(9)
    assert engine.commands(2) == records[2:]


@pytest.mark.parametrize("self_trade", SELF_TRADES)
@pytest.mark.parametrize(("price", "lots"), [(100, 6), (101, 11)])
def test_fok_order_above_the_crossed_volume_visits_no_maker(self_trade, price, lots, monkeypatch):
    engine = MatchingEngine(market(self_trade))
    engine.apply((A, 0, 0), Placement(0, SELL, 100, 5, GTC))
    engine.apply((A, 1, 0), Placement(0, SELL, 101, 5, GTC))
    monkeypatch.delattr(Level, "__iter__")
    engine.apply((B, 0, 0), Placement(0, BUY, price, lots, FOK))
    assert engine.totals.rejections == 1
