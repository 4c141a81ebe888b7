"""A retry finds the call that counts, whichever log of the key has it."""

from reference.authors import START_MS, TestAuthor, at, buy
from support.old_replicas import OldReplica

from gossipbook.book.payload import Cancellation, Replacement
from gossipbook.gossip.signing.idempotency import OwnCalls


class Key:
    """A key with two logs, and the index of its calls."""

    def __init__(self):
        self.old = OldReplica()
        self.first, self.further = self.old.owner, self.old.owner.further(1)
        self.write = self.old.write
        self.calls = OwnCalls(self.old.replica, self.first.author)

    def retry(self, client_id, *commands):
        """Return the number of the entry whose receipts a retry gets, or None if it is refused."""
        call = self.calls.find(client_id, commands)
        return call.seq if self.calls.is_same(call, commands) else None


def reduce(number):
    return Replacement(0, number, 0, price=0, quantity=0, reduce_by=1)


def test_retry_gets_the_first_call_with_its_commands():
    key = Key()
    key.write(key.further, buy(5), client_id=7)
    key.write(key.first, buy(5), client_id=7)
    other = key.first.further(2)
    key.write(other, buy(6), client_id=7)
    assert [key.retry(7, buy(price)) for price in (5, 6, 7)] == [
        key.further.number(0),
        other.number(0),
        None,
    ]


def test_retry_of_a_repeat_with_another_expiry_gets_the_original():
    key = Key()
    orders = [buy(5)._replace(expires_ms=START_MS + ms) for ms in (60_000, 70_000, 80_000)]
    key.write(key.first, orders[0], client_id=7)
    key.write(key.further, orders[1], client_id=7)
    assert [key.retry(7, order) for order in orders] == [0, 0, None]


def test_replacements_of_different_orders_with_one_id_are_different_calls():
    key = Key()
    for log, price in ((key.first, 5), (key.further, 6)):
        key.write(log, buy(price, 9))
        key.write(log, reduce(log.number(0)), client_id=7)
    assert key.retry(7, reduce(0)) == 1
    assert key.retry(7, reduce(key.further.number(0))) == key.further.number(1)


def test_call_that_names_a_repeat_equals_one_that_names_the_original():
    key = Key()
    repeat = key.further.number(0)
    for log in (key.first, key.further):
        key.write(log, buy(5, 9), client_id=7)
    key.write(key.first, reduce(0), client_id=8)
    assert key.retry(8, reduce(repeat)) == 1
    for log in (key.first, key.further):
        key.write(log, Cancellation(0, log.number(0), 0), buy(6), client_id=9)
    assert key.retry(9, Cancellation(0, repeat, 0), buy(6)) == 2


def test_fork_that_restores_a_length_hides_no_call_of_another_log():
    key = Key()
    key.write(key.further, buy(5), client_id=1)
    assert key.calls.highest_id() == 1
    key.write(key.first, buy(5), client_id=2)
    key.write(key.further, buy(5))
    key.old.receive(key.further.branch(1).write(buy(6), hlc=at(1)))
    assert key.calls.find(2) is not None


def test_call_of_another_key_is_not_found():
    key = Key()
    key.write(TestAuthor(3).further(1), buy(5), client_id=7)
    assert key.calls.find(7) is None
