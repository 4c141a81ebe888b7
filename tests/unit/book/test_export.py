"""Exported commands have the events and statuses of the reference model, in runs of any length."""

import pytest
from reference.authors import buy, sell
from reference.matching import NaiveMarket

import gossipbook as gb
from gossipbook.book import export
from gossipbook.book.export import Export, RestoredCommands, status_of_closed, traders_in
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.payload import Cancellation, Replacement

MARKET = gb.Market("AAA")
A, B, C = b"a" * 32, b"b" * 32, b"c" * 32
COMMANDS = [
    ((A, 0, 0), sell(100, 2)._replace(expires_ms=90_000)),
    ((A, 1, 0), sell(103, 5)),
    ((A, 2, 0), sell(102)._replace(expires_ms=6_500)),
    ((C, 0, 0), buy(50)._replace(expires_ms=1)),  # too late
    ((B, 0, 0), buy(100)),
    ((A, 3, 0), Replacement(0, 1, 0, 101, 0, 0, 80_000)),
    ((A, 4, 0), Replacement(0, 0, 0, 0, 0, 0, 70_000)),
    ((B, 1, 0), buy(101, 3)),  # after the expiry of the third order
    ((A, 5, 0), Cancellation(0, 1, 0)),
    ((C, 1, 0), buy(7)),
    ((B, 2, 0), sell(7)),
]
END = len(COMMANDS) - 1
"""The last command follows the export."""


def matched(engine, start, end):
    for number in range(start, end):
        engine.apply(*COMMANDS[number], 1_000 * (number + 1))
    return engine


def exported(start, size):
    engine = matched(matched(MatchingEngine(MARKET), 0, start).successor(), start, len(COMMANDS))
    reader, runs = Export(engine, engine.position - 1), []
    while reader.position < engine.position - 1:
        runs.append(reader.next_run(command_count=size, record_count=99))
    return reader, runs


@pytest.mark.parametrize("start", [0, 3, 7])
@pytest.mark.parametrize("size", [1, 2, 99])
def test_runs_have_their_events_alone_and_together(start, size):
    _, runs = exported(start, size)
    model = matched(NaiveMarket(MARKET), 0, END).events
    for first in range(len(runs)):
        for end in range(first + 1, len(runs) + 1):
            index = start + first * size
            part = RestoredCommands(MARKET, runs[first:end], start=index, is_timed=True)
            found = [[*part.events(position)] for position in range(part.position)]
            assert found == [[*events] for events in model[index : index + part.position]]


@pytest.mark.parametrize("start", [0, 3])
def test_closed_orders_have_the_status_that_their_engine_gives(start):
    reader, _ = exported(start, 2)
    keys = [(A, 0, 0), (A, 1, 0), (A, 2, 0), (C, 0, 0), (B, 1, 0)]
    orders = zip(keys, reader.closed_orders(keys), strict=True)
    statuses = [status_of_closed(MARKET, key, order) for key, order in orders]
    assert statuses == [*map(matched(MatchingEngine(MARKET), 0, END).order, keys)]
    assert [(each.state, each.reason, each.price, each.filled) for each in statuses] == [
        ("filled", None, 100, 2),
        ("cancelled", "requested", 101, 2),
        ("cancelled", "expired", 102, 0),
        ("rejected", "expired", 50, 0),
        ("filled", None, 101, 3),
    ]


def test_order_that_closes_after_the_export_rests_in_it():
    reader, _ = exported(0, 99)
    fates = [export.FILLED, export.CANCELLED, export.REJECTED, export.RESTING]
    assert [*reader.fates_of([(A, 0, 0), (A, 1, 0), (C, 0, 0), (C, 1, 0)])] == fates


def test_traders_are_the_makers_and_takers():
    _, runs = exported(0, 4)
    assert [traders_in(*run) for run in runs] == [set(), {A, B}, set()]
