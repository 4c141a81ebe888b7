"""Reads that leave out expired orders, compared with the reference matcher at arbitrary times."""

from collections import Counter

import pytest
from reference.matching import NaiveMarket, random_commands
from support.repetition import repeated

from gossipbook.book.matching import MatchingEngine
from gossipbook.genesis import Funds, Market
from gossipbook.randomness import SeededRandom

COUNT = 150
COMMANDS_PER_MS = 8
"""Commands are dated slowly, so that many expiring orders are in the book at once."""


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(4), in_ci=1))
def test_reads_at_any_time_match_the_reference_model(seed: int) -> None:
    random = SeededRandom(seed)
    commands = random_commands(random, COUNT, ending_from_ms=0)
    authors = sorted({key[0] for key, _ in commands})
    market = Market("TEA", funds=Funds(10**6, 10**9))
    engine, model, most_expired = MatchingEngine(market), NaiveMarket(market), 0
    for number, (key, command) in enumerate(commands):
        time_ms = number // COMMANDS_PER_MS
        if random.below(4) == 0:  # a rollback leaves duplicate and stale items in the heap
            for later in commands[number : number + 5]:
                engine.apply(*later, number)
            engine.depth(1, number)
            engine.rewind(number)
        engine.apply(key, command, time_ms)
        model.apply(key, command, time_ms)
        for _ in range(4):
            now_ms, author = random.below(number + 40), random.choice(authors)
            compare(engine, model, now_ms, author, levels=random.below(8))
            most_expired = max(most_expired, engine.expired_count(now_ms))
    assert most_expired > 3
    assert engine.digest().root == model.root()


def compare(
    engine: MatchingEngine, model: NaiveMarket, now_ms: int, author: bytes, *, levels: int
) -> None:
    expired = [order for order in model.resting if 0 < order.expires_ms <= now_ms]
    expired.sort(key=lambda order: (order.expires_ms, order.key))
    gone = [model.id(order.key) for order in expired]
    later = [order.expires_ms for order in model.resting if order.expires_ms > now_ms]
    orders = [order for order in model.orders() if order[0] not in gone]

    assert engine.depth(levels, now_ms) == (
        depth(orders, "buy")[:levels],
        depth(orders, "sell")[:levels],
    )
    assert engine.available(author, now_ms) == model.available(author, now_ms)
    assert engine.funds_snapshot(now_ms)(author) == model.available(author, now_ms)
    own = [order_id[1:] for order_id, *_ in orders if order_id.author == author]
    assert engine.open_keys(author, now_ms) == own
    assert [event.order_id for event in engine.expiry_events(now_ms, levels)] == gone[levels:]
    assert engine.next_expiry(now_ms) == min(later, default=None)


def depth(orders: list, side: str) -> list[tuple]:
    quantities, counts = Counter(), Counter()
    for _, order_side, price, quantity in orders:
        if order_side == side:
            quantities[price] += quantity
            counts[price] += 1
    return [(price, quantities[price], counts[price]) for price in counts]
