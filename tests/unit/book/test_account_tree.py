"""A market's root covers each author's position and funds, and a scrub exposes corrupt ones."""

import pytest
from reference.authors import buy, sell
from reference.matching import NaiveMarket, random_commands

from gossipbook.book.matching import MatchingEngine
from gossipbook.book.payload import BUY
from gossipbook.genesis import Funds, Market
from gossipbook.randomness import SeededRandom

A, B, C = (bytes([letter]) * 32 for letter in b"ABC")
PLAIN = Market("TEA")
FUNDED = Market("TEA", funds=Funds(quantity=60, cash=300))


def engine_after(*commands, market=PLAIN):
    engine = MatchingEngine(market)
    for seq, (author, command) in enumerate(commands):
        engine.apply((author, seq, 0), command)
    return engine


def root_after(*commands, market=PLAIN):
    return engine_after(*commands, market=market).digest().root


def test_roots_differ_if_only_the_buyers_do():
    assert root_after((A, sell(5)), (B, buy(5))) != root_after((A, sell(5)), (C, buy(5)))


def test_roots_differ_if_only_the_default_funds_do():
    markets = PLAIN, FUNDED, Market("TEA", funds=Funds(quantity=60, cash=301))
    assert len({root_after(market=market) for market in markets}) == 3


def test_book_keeps_its_root_when_a_later_trade_changes_the_accounts():
    engine = engine_after((A, sell(5, 2)), (B, buy(5)))
    book = engine.book()
    engine.apply((C, 0, 0), buy(5))
    assert book.root == root_after((A, sell(5, 2)), (B, buy(5)))


@pytest.mark.parametrize("market", [PLAIN, FUNDED], ids=["plain", "funded"])
@pytest.mark.parametrize("seed", range(3))
def test_root_equals_the_model_through_rollbacks_seals_and_checkpoints(market, seed):
    random = SeededRandom(seed)
    engine, model = MatchingEngine(market), NaiveMarket(market)
    for number, (key, command) in enumerate(random_commands(random, 60), 1):
        engine.apply(key, command)
        model.apply(key, command)
        position = engine.position
        engine.apply((C, 999, 0), random.choice([buy(7, 9), sell(1, 9)]))
        if number % 3 == 0:
            engine.digest()
        engine.rewind(position)
        if number % 7 == 0:
            engine.final_position = random.between(engine.final_position, position)
        if number % 25 == 0:
            _, engine = engine.rotate()
            model.prune()
        if number % 2 == 0:
            assert engine.digest().root == model.root()


def test_scrub_reaches_every_account_in_one_pass():
    buyers = [bytes([number]) * 32 for number in range(1, 20)]
    for victim in buyers:
        engine = engine_after((A, sell(1, 20)), *[(key, buy(1)) for key in buyers], market=FUNDED)
        right = engine.digest().root
        engine._balances._available[BUY][victim] += 1
        for _ in range(6):  # 21 leaves, four at a time
            engine.scrub(1)
        assert engine.digest().root != right
