"""The difference of records gives the same update as the difference of all events."""

from dataclasses import replace
from random import Random
from typing import get_args

import pytest
from reference.authors import buy, sell
from support.repetition import repeated

from gossipbook.book.events import REASONS, Carried, Event, net_change
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import FOK, GTC, IOC, POST_ONLY, RESTING_TYPES
from gossipbook.book.outcomes import History
from gossipbook.book.payload import Instruction, Placement, Replacement
from gossipbook.book.rollbacks import find_reasons
from gossipbook.book.undone import UndoneCommands
from gossipbook.genesis import Funds, Market, time_at

ANN, BEN = AUTHORS = [bytes([number]) * 32 for number in (1, 2)]
TEA = Market("TEA")
MARKETS = [
    TEA,
    Market("TEA", self_trade="cancel-both"),
    Market("TEA", funds=Funds(15, 40), max_open_orders=3),
    Market("TEA", opens=time_at(102), closes=time_at(122)),
]
SEQS = range(24)
FURTHER = 2**62


def number_of(seq):
    """Put every third command into a further log of its author."""
    return FURTHER + seq if seq % 3 == 2 else seq


def draw_command(random, seq, *, is_timed):
    """Return the arguments of `apply`. A new kind of command is drawn too, and a new field raises a
    KeyError until it has values here.
    """
    time_ms = 100 + seq
    values = {
        "market": [0],
        "side": [0, 1],
        "price": [0, 1, 2, 2, 3, 3],
        "quantity": [1, 1, 2, 9],
        "order_type": [*[GTC] * 9, IOC, FOK, POST_ONLY],
        "expires_ms": [0, time_ms + random.randrange(12), 115] if is_timed else [0],
        "target_seq": [number_of(max(0, seq - back)) for back in (0, 2, 2, 4, 6)],
        "target_index": [0],
        "reduce_by": [0, 0, 1],
        "call_id": [0, 0, 0, 1],
        "label": [b""],
    }
    kind = random.choice([*get_args(Instruction), Replacement, *[Placement] * 3])
    if random.random() < 0.03:
        kind = random.choice([kind, *kind.__subclasses__()])
    command = kind(*[random.choice(values[field]) for field in kind._fields])
    if kind is Placement:
        command = command._replace(label=random.choice([b"", b"", b" job-1", b" job-2"]))
    if kind is Placement and not command.price:
        command = command._replace(order_type=IOC)
    if kind is Placement and command.order_type not in RESTING_TYPES:
        command = command._replace(expires_ms=0)
    if kind is Replacement and command.reduce_by:
        command = command._replace(quantity=0)
    return (AUTHORS[seq % 2], number_of(seq), 0), command, time_ms, 0


def draw_branches(random, commands, *, is_timed):
    """Return two versions of the commands, as before and after a replay."""
    old, new = list(commands), list(commands)
    for _ in range(random.randint(1, 3)):
        branch = random.choice([old, new])
        place = random.randrange(len(branch))
        key, command, time_ms, _ = taken = branch.pop(place)
        match random.choice(["absent", "absent", "moved", "forked", "signed later", "sealed"]):
            case "moved":
                branch.insert(place + random.randint(1, 4), taken)
            case "forked":
                branch.insert(place, draw_command(random, key[1] % FURTHER, is_timed=is_timed))
            case "signed later":
                if getattr(command, "expires_ms", 0):
                    command = command._replace(expires_ms=command.expires_ms + 1)
                branch.insert(place, (key, command, time_ms + 1, 0))
            case "sealed":
                branch.insert(place, (key, command, time_ms, time_ms + random.randint(1, 8)))
    return old, new


def applied(engine, commands):
    for command in commands:
        engine.apply(*command)
    return engine


def all_events(engine, start, now_ms):
    """Build every event, and put each command's expiries before it."""
    events = []
    for position in range(start, engine.position):
        outcome, *others = engine.events(position)
        expiries = [event for event in others if getattr(event, "reason", "") == "expired"]
        events += [replace(event, command_id=event.order_id) for event in expiries]
        events += [outcome, *[event for event in others if event not in expiries]]
    return events + engine.expiry_events(now_ms)


def replay(engine, start, commands, now_ms):
    """Replace the commands from `start` on, and return the old and new events that may differ."""

    def expired():
        return {record: engine.expiry_event(record) for record in engine.expired_records(now_ms)}

    undone, old_expired = UndoneCommands(engine, start), expired()
    engine.rewind(start)
    applied(engine, commands)
    return undone.changed_events(old_expired, expired(), None)


def update_of(old, new, market):
    undone, events = net_change(old, new)
    fields = [event.__getstate__() for event in undone + events]  # even those that == ignores
    return undone, events, fields, find_reasons(undone, old, new, market.closes)


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(10), in_ci=1))
def test_changed_events_give_the_same_update_as_all_events(seed):
    random, undone = Random(seed), []
    for _ in range(1_000):
        market, is_timed = random.choice(MARKETS), random.random() < 0.8
        commands = [draw_command(random, seq, is_timed=is_timed) for seq in SEQS]
        checkpoint, mark = sorted(random.choices(range(12), k=2))
        engine = applied(MatchingEngine(market), commands[:checkpoint]).successor()
        start = applied(engine, commands[checkpoint:mark]).position
        engine.final_position = start + random.choice([0, 0, 3])
        old, new = draw_branches(random, commands[mark:], is_timed=is_timed)
        now_ms = random.randint(120, 135)
        all_old = all_events(applied(engine, old), start, now_ms)
        changed = replay(engine, start, new, now_ms)
        expected = update_of(all_old, all_events(engine, start, now_ms), market)
        assert update_of(*changed, market) == expected
        undone += expected[0]
    assert {*map(type, undone), Carried} == {*get_args(Event)}
    assert {event.reason for event in undone if hasattr(event, "reason")} == {*REASONS}


def test_copies_and_rows_have_every_column_of_the_history():
    commands = [((ANN, 0, 0), sell(5), 1), ((BEN, 0, 0), buy(5), 2)]
    history = applied(MatchingEngine(TEA), commands)._history
    columns = [name for name, value in vars(History()).items() if hasattr(value, "append")]
    copy = history.copy_from(0)
    assert [name for name in columns if getattr(copy, name) != getattr(history, name)] == []
    (row,) = history.rows(1)
    assert row == ((BEN, 0, 0), buy(5), 2, 0, 0, [(ANN, 0, 0)], [5], [1])
    assert len(row) == len({*columns} - {"starts"})


def test_only_late_gone_and_moved_commands_get_events():
    a, b, c, d, e, f, late = [((ANN, seq, 0), buy(1)) for seq in range(7)]
    engine = applied(MatchingEngine(TEA), [a, b, c, d, e, f])
    changed = replay(engine, 0, [late, a, c, e, d, f], 0)
    seqs = [[event.command_id.seq for event in events] for events in changed]
    assert seqs == [[1, 3, 4], [6, 4, 3]]


@pytest.mark.parametrize("between", [[], [((ANN, 2, 0), buy(1), 9)]])
def test_expiry_between_swapped_commands_still_counts_as_a_reason(between):
    asks = [((ANN, 0, 0), sell(5), 1), ((ANN, 1, 0), sell(9)._replace(expires_ms=5), 1)]
    first, second = [((BEN, seq, 0), buy(5), 1) for seq in (0, 1)]
    engine = applied(MatchingEngine(TEA), [*asks, first, *between, (*second, 9)])
    *_, reasons = update_of(*replay(engine, 2, [second, *between, (*first, 9)], 9), TEA)
    assert [*reasons.values()] == ["replayed"]  # without the expiry, it would be "reordered"
