"""Engines that hand over to each other have the results of one engine with all commands."""

import pytest
from reference.authors import buy, sell
from reference.matching import NaiveMarket

import gossipbook as gb
from gossipbook.book.handoff import Past
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.payload import Cancellation, Replacement
from gossipbook.replica.market import events_of

MARKET = gb.Market("AAA")
A, B = b"a" * 32, b"b" * 32
COMMANDS = [
    ((A, 0, 0), sell(100, 2)),
    ((A, 1, 0), sell(101, 5)),
    ((A, 2, 0), sell(102)),
    ((B, 0, 0), buy(101, 3)),
    ((A, 3, 0), Cancellation(0, 2, 0)),
    ((A, 4, 0), Cancellation(0, 0, 0)),  # already filled
    ((A, 5, 0), Replacement(0, 2, 0, 105, 0, 0)),  # already cancelled
    ((A, 6, 0), Cancellation(0, 3, 0)),  # not an order
    ((B, 1, 0), buy(101, 9)),
]


def matched(engine, commands):
    for key, command in commands:
        engine.apply(key, command, 1_000)
    return engine


def model():
    return matched(NaiveMarket(MARKET), COMMANDS)


def successor_of(engine):
    closed, successor = dict(engine.closed_orders()), engine.successor()
    successor.follow(Past(engine.outcome_codes(), closed.get, engine.all_totals()))
    return successor


@pytest.mark.parametrize("count", range(1, len(COMMANDS)))
def test_successor_with_a_past_has_the_events_and_root_of_one_engine(count):
    first = matched(MatchingEngine(MARKET), COMMANDS[:count])
    second, naive = matched(successor_of(first), COMMANDS[count:]), model()
    expected = [event for events in naive.events[count:] for event in events]
    assert events_of(second, second.first_position) == expected
    assert second.digest().root == naive.root()


def test_successor_without_a_past_has_forgotten_the_closed_orders():
    second = matched(matched(MatchingEngine(MARKET), COMMANDS[:5]).successor(), COMMANDS[5:])
    assert [second.outcome((A, seq, 0)).reason for seq in (4, 5)] == ["unknown-order"] * 2
