"""Of equal calls in two logs of a key, only the first counts."""

from dataclasses import replace

import pytest
from reference.authors import buy, sell

from gossipbook.book.handoff import Past
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import POST_ONLY
from gossipbook.book.payload import Cancellation, Replacement
from gossipbook.book.repeats import with_call_ids
from gossipbook.genesis import Funds, Market, time_at

ANN, BOB = b"a" * 32, b"b" * 32
FIRST, SECOND, THIRD = 0, 2**62 + 2**18, 2**62
"""The numbers at which a first log and two further ones begin."""
MARKET = Market("M", "1", "1")


class Book:
    def __init__(self, market=MARKET):
        self.engine = MatchingEngine(market)

    def call(self, number, client_id, *commands, author=ANN, digest=None):
        """Apply an entry with one call, and return the outcome of each command."""
        outcomes = []
        digests = [] if digest is None else [digest] * len(commands)
        marked = with_call_ids(author, commands, [client_id] * len(commands), digests)
        for index, command in enumerate(marked):
            self.engine.apply((author, number, index), command, 1_000)
            event = self.engine.outcome((author, number, index))
            outcomes.append(getattr(event, "reason", type(event).__name__))
        return outcomes

    def remaining(self):
        return {order.order_id.seq: order.quantity for order in self.engine.book().orders}


def cancel(number, index=0):
    return Cancellation(0, number, index)


def reduce(number, lots=1):
    return Replacement(0, number, 0, price=0, quantity=0, reduce_by=lots)


@pytest.mark.parametrize("logs", [(FIRST, SECOND), (SECOND, FIRST), (SECOND, THIRD)])
def test_later_of_two_equal_calls_is_rejected(logs):
    book = Book()
    assert [book.call(log, 7, buy(5)) for log in logs] == [["Accepted"], ["repeated"]]
    assert book.remaining() == {logs[0]: 1}


@pytest.mark.parametrize("log", [FIRST, SECOND])
def test_equal_calls_in_the_log_of_the_first_both_count(log):
    book = Book()
    assert book.call(log, 7, buy(5)) == ["Accepted"]
    assert book.call(THIRD, 7, buy(5)) == book.call(THIRD + 1, 7, buy(5)) == ["repeated"]
    assert book.call(log + 1, 7, buy(5)) == ["Accepted"]


def test_original_is_the_earliest_of_several_equal_orders():
    book = Book()
    for number in (FIRST, FIRST + 1, SECOND):
        book.call(number, 7, buy(5))
    book.call(SECOND + 1, 0, cancel(SECOND))
    assert book.remaining() == {FIRST + 1: 1}


@pytest.mark.parametrize(
    "other",
    [buy(6), buy(5, 2), sell(5), buy(5)._replace(order_type=POST_ONLY), buy(5, market=1)],
    ids=["price", "quantity", "side", "type", "market"],
)
def test_reused_id_with_other_terms_counts(other):
    book = Book()
    book.call(FIRST, 7, buy(5))
    assert book.call(SECOND, 7, other) == ["Accepted"]


def test_other_id_other_key_and_no_id_make_no_repeat():
    book = Book()
    book.call(FIRST, 7, buy(5))
    book.call(FIRST + 1, 0, buy(5))
    assert book.call(SECOND, 8, buy(5)) == book.call(SECOND + 1, 0, buy(5)) == ["Accepted"]
    assert book.call(SECOND, 7, buy(5), author=BOB) == ["Accepted"]


def test_expiries_without_digests_do_not_tell_calls_apart():
    book = Book()
    book.call(FIRST, 7, buy(5)._replace(expires_ms=9_000))
    assert book.call(SECOND, 7, buy(5)._replace(expires_ms=9_500)) == ["repeated"]


EXPIRING = buy(5)._replace(expires_ms=9_000)
CALLS = {
    "none": (buy(5), None),
    "capped": (EXPIRING, 0),
    "unknown": (EXPIRING, None),
    "hour": (EXPIRING, 1),
    "day": (EXPIRING, 2),
}


def outcomes_of(book, *calls):
    return [book.call(log, 7, CALLS[name][0], digest=CALLS[name][1])[0] for log, name in calls]


@pytest.mark.parametrize("second", CALLS)
@pytest.mark.parametrize("first", CALLS)
def test_digests_tell_calls_apart_and_unknown_expiries_match_any(first, second):
    names = {first, second}
    is_repeat = len(names) == 1 or "unknown" in names or names == {"none", "capped"}
    outcomes = outcomes_of(Book(), (FIRST, first), (SECOND, second))
    assert outcomes == ["Accepted", "repeated" if is_repeat else "Accepted"]


def test_repeat_with_unknown_expiries_is_no_original():
    calls = (FIRST, "hour"), (SECOND, "unknown"), (THIRD, "day"), (SECOND + 1, "day")
    book = Book()
    assert outcomes_of(book, *calls) == ["Accepted", "repeated"] * 2
    assert book.engine.original_of((ANN, SECOND + 1, 0)) == (ANN, THIRD, 0)


def test_candidate_in_the_same_log_hides_no_other():
    calls = (FIRST, "none"), (SECOND, "hour"), (FIRST + 1, "unknown")
    assert outcomes_of(Book(), *calls) == ["Accepted", "Accepted", "repeated"]


def test_batch_is_repeated_only_as_a_whole():
    book = Book()
    book.call(FIRST, 7, buy(5), buy(5))
    assert book.call(SECOND, 7, buy(5)) == ["Accepted"]
    assert book.call(SECOND + 1, 7, buy(5), buy(5), cancel(9))[:2] == ["Accepted"] * 2
    assert book.call(THIRD, 7, buy(5), buy(5)) == ["repeated"] * 2
    assert book.engine.original_of((ANN, THIRD, 1)) == (ANN, FIRST, 1)


def test_calls_of_one_entry_are_marked_separately():
    (alone,) = with_call_ids(ANN, [buy(5)], [7])
    marked = with_call_ids(ANN, [buy(4), buy(5), buy(6)], [6, 7, 0])
    assert marked[1:] == [alone, buy(6)] and alone.call_id >> 64 == 7


def test_cancel_in_a_repeated_call_still_counts():
    book = Book()
    book.call(FIRST, 0, buy(3), buy(4))
    book.call(FIRST + 1, 7, cancel(FIRST, 0), buy(5))
    assert book.call(SECOND, 7, cancel(FIRST, 1), buy(5)) == ["requested", "repeated"]


def test_cancel_and_replacement_of_a_repeat_reach_the_original():
    book = Book()
    book.call(FIRST, 7, buy(5, 9))
    book.call(SECOND, 7, buy(5, 9))
    assert book.call(SECOND + 1, 0, reduce(SECOND)) == ["Replaced"]
    assert book.remaining() == {FIRST: 8}
    assert book.call(THIRD, 0, cancel(SECOND)) == ["requested"]
    assert book.call(THIRD + 1, 0, cancel(SECOND)) == ["already-cancelled"]


def test_cancel_before_the_repeat_that_it_names_reaches_nothing():
    book = Book()
    book.call(FIRST, 7, buy(5))
    book.call(SECOND, 7, buy(5))
    book.engine.rewind(1)
    assert book.call(THIRD, 0, cancel(SECOND)) == ["unknown-order"]
    assert book.call(SECOND, 7, buy(5)) == ["repeated"]
    assert book.remaining() == {FIRST: 1}


def test_late_original_takes_the_place_of_its_repeat():
    book = Book()
    book.call(SECOND, 7, buy(5))
    book.engine.rewind(0)
    assert [book.call(log, 7, buy(5)) for log in (FIRST, SECOND)] == [["Accepted"], ["repeated"]]


def test_replacements_are_equal_if_they_reach_the_same_order():
    book = Book()
    book.call(FIRST, 7, buy(5, 9))
    book.call(FIRST + 1, 8, reduce(FIRST))
    book.call(FIRST + 2, 0, buy(4, 9))
    book.call(SECOND, 7, buy(5, 9))
    assert book.call(SECOND + 1, 8, reduce(SECOND)) == ["repeated"]
    assert book.call(SECOND + 2, 8, reduce(FIRST + 2)) == ["Replaced"]
    assert book.call(SECOND + 3, 8, reduce(FIRST, 2)) == ["Replaced"]
    assert book.call(SECOND + 4, 0, cancel(SECOND + 1)) == ["unknown-order"]
    assert book.remaining() == {FIRST: 6, FIRST + 2: 8}


def test_repeat_of_a_rejected_order_is_rejected_too():
    book = Book(replace(MARKET, max_open_orders=1))
    book.call(FIRST, 0, buy(4))
    assert book.call(FIRST + 1, 7, buy(5)) == ["too-many-orders"]
    book.call(FIRST + 2, 0, cancel(FIRST))
    assert book.call(SECOND, 7, buy(5)) == ["repeated"]


def test_repeat_is_found_before_the_terms_are_checked():
    book = Book(replace(MARKET, opens=time_at(5_000)))
    assert book.call(FIRST, 7, buy(5)) == ["market-closed"]
    assert book.call(SECOND, 7, buy(5)) == ["repeated"]


def test_replacement_of_a_repeat_needs_funds_for_the_original():
    book = Book(replace(MARKET, funds={None: Funds(quantity=0, cash=10)}))
    book.call(FIRST, 7, buy(5))
    book.call(SECOND, 7, buy(5))
    assert book.engine.available(ANN).cash == 5
    larger = Replacement(0, SECOND, 0, price=0, quantity=3, reduce_by=0)
    assert book.call(SECOND + 1, 0, larger) == ["insufficient-funds"]


@pytest.mark.parametrize(("log", "other"), [(SECOND, THIRD), (THIRD, SECOND)])
def test_reason_for_an_unknown_target_does_not_depend_on_random_tags(log, other):
    book = Book()
    assert book.call(log, 0, cancel(other)) == ["unknown-order"]
    assert book.call(log + 1, 0, cancel(log + 2)) == ["target-not-earlier"]


@pytest.mark.parametrize("target", [0, 1, SECOND, 2**63 - 1])
def test_first_log_keeps_the_reason_that_stored_history_has(target):
    assert Book().call(FIRST, 0, cancel(target)) == ["target-not-earlier"]


def test_calls_of_first_logs_are_not_recorded_until_a_further_log_makes_one():
    book = Book()
    book.call(FIRST, 7, buy(5))
    book.call(SECOND, 0, buy(5))
    assert not book.engine._calls.firsts


def test_original_in_the_past_precedes_an_equal_call_that_the_engine_has_applied():
    book = Book()
    book.engine.follow(Past(first_call=lambda key, call_id: (ANN, FIRST, 0)))
    book.call(FIRST + 1, 7, buy(5))
    book.call(SECOND, 7, buy(5))
    assert book.engine.original_of((ANN, SECOND, 0)) == (ANN, FIRST, 0)


def test_repeated_replacement_is_no_name_for_the_first():
    book = Book()
    book.call(FIRST, 0, buy(5, 9))
    assert [book.call(log + 1, 7, reduce(FIRST)) for log in (FIRST, SECOND)][1] == ["repeated"]
    assert book.engine.original_of((ANN, SECOND + 1, 0)) == (ANN, SECOND + 1, 0)


def test_original_is_the_taker_if_a_replacement_of_its_repeat_trades():
    book = Book()
    book.call(FIRST, 0, sell(6), author=BOB)
    book.call(FIRST, 7, buy(5))
    book.call(SECOND, 7, buy(5))
    book.call(SECOND + 1, 0, Replacement(0, SECOND, 0, price=6, quantity=0, reduce_by=0))
    assert [trade.taker.seq for trade in book.engine.trades()] == [FIRST]


def test_first_that_the_past_may_hide_is_not_replaced_by_a_later_one():
    """The past need not show a command the first calls of its own log."""
    earlier = Book()
    outcomes_of(earlier, (FIRST, "hour"))
    firsts = earlier.engine.applied_calls().firsts

    def first_call(key, call_id):
        return firsts.get((ANN, call_id)) if key[1] >= THIRD else None

    book = Book()
    book.engine.follow(Past(first_call=first_call))
    assert outcomes_of(book, (SECOND, "day"), (FIRST + 1, "unknown")) == ["Accepted"] * 2
