"""A family's engine agrees with the reference model, also on what only a liar would sign."""

from collections import Counter
from datetime import timedelta
from random import Random
from types import SimpleNamespace

import pytest
from reference.matching import NaiveMarket, random_commands
from support.family_streams import START_MS, draw_labelled
from support.repetition import repeated

from gossipbook.book.matching import MatchingEngine
from gossipbook.book.payload import Cancellation, Placement
from gossipbook.book.snapshot import decode_market
from gossipbook.finality.replica.revisions.revising import revised
from gossipbook.genesis import SELF_TRADE_POLICIES, Funds, Market, time_at
from gossipbook.randomness import SeededRandom

STEP_MS = 5_000
AUTHORS = [letter * 32 for letter in (b"A", b"B", b"C", b"D")]
KINDS = {
    "fixed": ("GOLD", {"funds": Funds(40, 150)}),
    "any": ("*", {"family": True, "max_open_orders": 4}),
    "items": ("ITEM/*", {"family": True, "closes": time_at(START_MS + 190 * STEP_MS)}),
    "slots": ("CPU/*", {"every": timedelta(seconds=90), "offset": timedelta(seconds=7)}),
    "funded slots": ("CPU/*", {"every": timedelta(minutes=2), "funds": Funds(14, 50)}),
    "slots ahead": ("CPU/*", {"every": timedelta(minutes=1), "ahead": 2, "funds": Funds(14, 50)}),
}


def stream_for(market: Market, seed: int, count: int) -> list[tuple]:
    """Return (key, command, time, earliest time) in ms. Some commands are backdated by many slots,
    and a seal raises the time of half of those.
    """
    random, placed, stream = Random(seed), {}, []
    for key, command in random_commands(SeededRandom(seed), count, ending_from_ms=1):
        steps = random.randint(0, len(stream)) if random.random() < 0.1 else len(stream)
        time_ms = START_MS + steps * STEP_MS
        if not isinstance(command, Cancellation) and command.expires_ms:
            command = command._replace(expires_ms=START_MS + (3 + command.expires_ms) * STEP_MS)
        target = None if isinstance(command, Placement) else placed.get((key[0], *command[1:3]))
        placed[key] = command = draw_labelled(random, market, command, time_ms, target=target)
        not_before_ms = random.choice((0, START_MS + len(stream) * STEP_MS))
        stream.append((key, command, time_ms, not_before_ms))
    return stream


def assert_agrees(engine: MatchingEngine, naive: NaiveMarket, now_ms: int) -> None:
    orders = engine.book().orders
    assert [(o.order_id, o.side, o.price, o.quantity) for o in orders] == naive.orders()
    assert engine.digest().root == naive.root()
    assert decode_market(engine.snapshot()).slots == naive.slot_totals()
    assert {key: engine.order(key) for key in naive.statuses} == naive.statuses
    for slot in {*naive.slot_totals(), *(order.suffix for order in naive.resting)}:
        if naive.market.every and naive.market.funds and naive.keeps(slot):
            for author in AUTHORS:
                assert engine.available(author, now_ms, slot) == naive.available(
                    author, now_ms, slot
                )


def replace_key(
    engine: MatchingEngine, naive: NaiveMarket, old: bytes, new: bytes, time_ms: int
) -> MatchingEngine:
    """Cancel the old key's orders, and return the engine after the checkpoint that replaces it."""
    for key, cancel in engine.closing(old):
        engine.apply(key, cancel, time_ms)
        naive.apply(key, cancel, time_ms)
    assert all(order.key[0] != old for order in naive.resting)
    naive.inherit(old, new)
    market, change = engine.market, SimpleNamespace(old=old, new=new)
    part = revised(engine.snapshot(), market, market, sealed_ms=time_ms, replaced=[change])
    return MatchingEngine(market, begin=part)


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(40), in_ci=2))
@pytest.mark.parametrize("kind", KINDS)
def test_engine_agrees_with_the_reference_through_rollbacks_and_checkpoints(kind, seed):
    symbol, terms = KINDS[kind]
    market = Market(symbol, self_trade=SELF_TRADE_POLICIES[seed % 4], **terms)
    engine, naive, random = MatchingEngine(market), NaiveMarket(market), Random(seed)
    stream, outcomes = stream_for(market, seed, 240), Counter()
    for number, (key, command, time_ms, not_before_ms) in enumerate(stream):
        if random.random() < 0.05:
            position = engine.position
            for later in stream[number + random.randrange(9) :][: random.randrange(60)]:
                engine.apply(*later)
            engine.digest()
            engine.rewind(position)
        engine.apply(key, command, time_ms, not_before_ms)
        events = naive.apply(key, command, time_ms, not_before_ms)
        assert [*engine.events(engine.position - 1)] == events
        outcomes[getattr(events[0], "reason", None)] += 1
        if number % 40 == 39:
            assert_agrees(engine, naive, time_ms + STEP_MS)
            if market.funds and number in (79, 159):
                old, new = random.sample(sorted({*AUTHORS, b"E" * 32} - naive.retired), 2)
                engine = replace_key(engine, naive, old, new, time_ms)
            else:
                engine = engine.successor() if random.random() < 0.5 else engine.rotate()[1]
            naive.prune()
            assert_agrees(engine, naive, time_ms + STEP_MS)
    assert naive.trades and (outcomes["market-closed"] or not market.every)
