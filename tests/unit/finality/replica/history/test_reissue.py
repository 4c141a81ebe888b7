"""Unsent entries get their places in the first log of a continuation, and are signed once."""

from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from reference.authors import GENESIS, TestAuthor, at, buy, sell
from support.repetition import example_counts

from gossipbook.book.annotated import EntryCommands, decode_entry
from gossipbook.book.payload import Cancellation, Replacement, encode_payload
from gossipbook.finality.continuation import inheriting
from gossipbook.finality.continuation.migration import continue_store, follow
from gossipbook.finality.replica.history.reissue import ReissuedEntry, ReissueQueue
from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.ledger.tree import Origin
from gossipbook.log.ids import numbered
from gossipbook.replica.extension import Extension, MarketLedger
from gossipbook.replica.stored import StoredState
from gossipbook.replica.trade_sums import TradeTotals

FOUNDER = TestAuthor(1).author
TERMS = GENESIS.changed(witnesses=[FOUNDER])
NOW_MS = at(10_000) >> 16


class Story:
    """One key's entries in a network without witnesses, and its stores in the continuation."""

    def __init__(self):
        self.first = TestAuthor(2)
        self.key = self.first.author
        self.logs = [self.first, self.first.further(1), self.first.further(2)]
        self._time_ms = 0

    def write(self, log, *commands, client_id=0):
        self._time_ms += 1
        kind, payload = EntryCommands(commands, [client_id] * len(commands)).encode()
        return self.logs[log].write(kind=kind, payload=payload, hlc=at(self._time_ms))

    def continue_with(self, *included):
        made = continue_store(GENESIS, stored(included), FOUNDER, TERMS)
        self.genesis, self.state = made.genesis, made.write.checkpoint.with_metadata(b"")
        self.log = SealedReplica(self.genesis, checkpoint=self.state).head(self.key)
        self.signer = TestAuthor(2, self.genesis)
        self.signer.entries = [SimpleNamespace(id=self.log.head_id)] * self.log.length

    def follower(self, *held):
        """Return the checkpoint that a store with these entries has once it has the first state."""
        made = follow(GENESIS, stored(held), self.key, self.genesis, has_certificate=True)
        replica = SealedReplica(self.genesis, checkpoint=made.write.checkpoint, owner=self.key)
        if not replica.has_begun:
            replica.install_checkpoint(self.state, local_ms=NOW_MS)
        return replica.checkpointer.to_store(replica.checkpoints[0])

    def run(self, checkpoint, most=1_000):
        """Start a store, give it the new log so far, and sign what it has left."""
        replica = SealedReplica(self.genesis, checkpoint=checkpoint, owner=self.key)
        replica.add(self.signer.entries[self.log.length :], local_ms=NOW_MS)
        queue = replica.pruned_history.to_reissue
        while most and (due := queue.next(len(self.signer.entries))):
            assert due == queue.entries()[0]
            replica.add([self.sign(due.payload, due.kind)], local_ms=NOW_MS)
            most -= 1
        replica.apply_pending(now_us=0, local_ms=NOW_MS, at_once=True)
        return replica

    def sign(self, payload, kind=0):
        return self.signer.write(kind=kind, payload=payload, hlc=at(5_000))

    @property
    def signed(self):
        entries = self.signer.entries[self.log.length :]
        return [tuple(decode_entry(entry.kind, entry.payload, 2).commands) for entry in entries]


def stored(entries):
    return StoredState(entries=list(entries), clock_high_water=at(1_000))


def cancel(entry, index=0):
    return Cancellation(0, numbered(entry.author, entry.seq)[1], index)


def bids(replica):
    return sorted(int(order.price) for order in replica.market("AAA").engine.book().orders)


def test_entries_of_the_first_log_keep_their_seqs_and_bytes():
    story = Story()
    entries = [story.write(0, buy(1)), story.write(0, buy(2))]
    entries.append(story.write(0, cancel(entries[1]), Cancellation(0, 9, 0)))
    story.continue_with(entries[0])
    story.run(story.follower(*entries))
    assert [new.payload for new in story.signer.entries[1:]] == [old.payload for old in entries[1:]]


def test_targets_follow_their_orders_from_all_logs():
    story = Story()
    sent = [story.write(0, buy(1)), story.write(1, buy(2))]
    unsent = [story.write(0, buy(3)), story.write(1, buy(4), buy(5))]
    changes = [*map(cancel, sent + unsent), Replacement(*cancel(unsent[1], 1)[:3], 6, 0, 0)]
    last = story.write(2, *changes)
    story.continue_with(*sent)
    assert bids(story.run(story.follower(*sent, *unsent, last))) == [6]
    assert story.signed[2] == (
        *changes[:3],
        Cancellation(0, 2, 0),
        Replacement(0, 2, 1, 6, 0, 0),
    )


def test_target_that_the_store_never_held_does_not_hit_the_order_that_takes_its_seq():
    story = Story()
    lost = story.write(0, buy(1))
    held = [story.write(1, buy(2)), story.write(1, cancel(lost))]
    story.continue_with()
    assert bids(story.run(story.follower(*held))) == [2]


def test_included_cancel_of_an_unsent_order_is_signed_again():
    story = Story()
    unsent = story.write(1, buy(1), buy(2))
    sent = story.write(2, cancel(unsent), buy(3))
    story.continue_with(sent)
    assert bids(story.run(story.follower(unsent, sent))) == [2, 3]


@pytest.mark.parametrize("original", ["held", "unknown", "unsent", "on another laptop"])
def test_repeated_call_counts_once_and_its_cancel_reaches_the_original(original):
    story = Story()
    first = story.write(1, buy(1), buy(2), client_id=7)
    repeat = story.write(2, buy(1), buy(2), client_id=7)
    held = [repeat, story.write(2, cancel(repeat)), story.write(2, buy(3), client_id=7)]
    story.continue_with(*[first] if original in ("held", "unknown") else [])
    if original == "on another laptop":
        story.sign(encode_payload([buy(4), buy(1), buy(2)], [0, 7, 7]))
        story.sign(encode_payload([Cancellation(0, 0, 0)]))
    if original in ("held", "unsent"):
        held.append(first)
    assert bids(story.run(story.follower(*held))) == [2, 3]


def test_repeat_of_a_filled_order_that_the_store_holds_is_not_placed():
    story = Story()
    sent = [story.write(1, buy(1), client_id=1), story.write(1, sell(1), client_id=2)]
    repeat = story.write(2, buy(1), client_id=1)
    story.continue_with(*sent)
    story.run(story.follower(*sent, repeat))
    assert story.signed == []


def test_client_id_of_an_included_call_with_other_terms_is_no_repeat():
    story = Story()
    sent, unsent = story.write(1, buy(1), client_id=1), story.write(2, buy(2), client_id=1)
    story.continue_with(sent)
    assert bids(story.run(story.follower(unsent))) == [1, 2]


def test_call_whose_order_rests_is_inherited_however_old(monkeypatch):
    monkeypatch.setattr(inheriting, "LATEST_CALLS_BYTES", 40)  # two of these payloads
    story = Story()
    sent = [story.write(1, buy(1), client_id=1)]
    sent += [
        story.write(1, Replacement(*cancel(sent[0])[:3], n, 0, 0), client_id=n) for n in (2, 3, 4)
    ]
    repeat = story.write(2, buy(1), client_id=1)
    story.continue_with(*sent)
    calls = story.state.inheritance.get(story.key).calls
    assert [call.payload for call in calls] == [sent[at].payload for at in (0, 2, 3)]
    assert bids(story.run(story.follower(repeat))) == [4]


def test_cancel_in_place_of_a_repeat_has_no_reference():
    story = Story()
    repeated, other = buy(1)._replace(label=b" job"), buy(2)._replace(label=b" other job")
    original = story.write(1, repeated, client_id=1)
    story.continue_with(original)
    kind, payload = EntryCommands([repeated, other], [1, 2]).encode()
    unsent = story.logs[2].write(kind=kind, payload=payload, hlc=at(9))
    book = story.run(story.follower(unsent)).market("AAA").engine.book()
    assert story.signed[-1] == (Cancellation(0, 1, 0), other._replace(call_id=0))
    assert sorted(order.ref for order in book.orders) == ["job", "other job"]


def test_old_id_follows_its_order_when_another_store_comes_first():
    story = Story()
    unsent = story.write(1, buy(1))
    old = cancel(unsent)[1:3]
    story.continue_with()
    store = story.follower(unsent)
    assert story.run(store, most=0).pruned_history.to_reissue.position_of(old) == old
    story.sign(encode_payload([buy(9)]))
    assert story.run(store).pruned_history.to_reissue.position_of(old) == (1, 0)


@pytest.mark.parametrize("is_taken", [False, True])
def test_id_of_an_unsent_repeat_in_the_first_log_is_followed_unless_it_is_taken(is_taken):
    story = Story()
    original, repeat = story.write(1, buy(1), client_id=1), story.write(0, buy(1), client_id=1)
    story.continue_with(original)
    assert story.state.inheritance.get(story.key).skipped == range(1)
    second = story.write(0, buy(1), client_id=1)
    store = story.follower(repeat, second)
    if is_taken:
        story.sign(encode_payload([buy(9)]))
    queue = story.run(store).pruned_history.to_reissue
    assert queue.position_of((0, 0)) == cancel(original)[1:3]
    assert queue.position_of((1, 0)) == ((1, 0) if is_taken else cancel(original)[1:3])


def test_checkpoint_keeps_the_call_that_rests_and_not_its_repeat():
    story = Story()
    calls = [story.write(log, buy(1), client_id=1) for log in (2, 1, 0)]
    story.continue_with(*calls)
    assert [call.seq for call in story.state.calls] == [cancel(calls[0]).target_seq]


def test_equal_order_from_before_the_continuation_is_no_copy():
    """The store follows late, and gets a checkpoint that has a ledger."""
    story = Story()
    sent, unsent = story.write(0, buy(1)), story.write(1, buy(1))
    story.continue_with(sent)
    origin = Origin(story.state.state(story.genesis).time_ms, story.state.latest_entry_ms)
    totals = TradeTotals.beginning(story.genesis, 0, 0).encode()
    ledgers = (MarketLedger(),) * 2
    story.state = story.state.extended(Extension((), (), totals, origin, ledgers, level=2))
    assert bids(story.run(story.follower(unsent))) == [1, 1]


def test_equal_entries_of_one_store_all_count():
    story = Story()
    held = [story.write(log, buy(1)) for log in (1, 1, 2)]
    story.continue_with(held[0])
    store = story.follower(*held)
    story.run(store, most=1)
    assert bids(story.run(store)) == [1, 1, 1]


def test_displaced_approvals_are_dropped():
    story = Story()
    story.continue_with()
    replica = SealedReplica(story.genesis, checkpoint=story.state)
    replica.add([story.sign(encode_payload([buy(9)]))], local_ms=NOW_MS)
    order = encode_payload([buy(1)])
    queue = ReissueQueue(story.key, [ReissuedEntry(0, 1, b"old"), ReissuedEntry(1, 0, order)])
    queue.follow(replica.logs[story.key])
    assert queue.entries() == [ReissuedEntry(1, 0, order)]


prefixes = st.tuples(*[st.integers(0, 5)] * 3)


@pytest.mark.long
@example_counts(in_ci=40, in_soaks=150)
@given(
    steps=st.lists(st.tuples(st.integers(0, 2), st.none() | st.integers(0, 9)), max_size=12),
    included=prefixes,
    stores=st.lists(prefixes, min_size=1, max_size=3),
    runs=st.lists(st.tuples(st.integers(0, 2), st.integers(0, 3), st.booleans()), max_size=6),
)
def test_each_order_is_placed_once_whichever_stores_run_and_are_killed(
    steps, included, stores, runs
):
    """Each order has a price of its own. A cancel names an earlier order of its log."""
    story, prices, cancels = Story(), {}, {}
    for price, (log, target) in enumerate(steps, 1):
        orders = [entry for entry in story.logs[log].entries if entry.id in prices]
        if target is None or not orders:
            prices[story.write(log, buy(price)).id] = price
        else:
            order = orders[target % len(orders)]
            cancels[story.write(log, cancel(order)).id] = order.id

    def held(lengths):
        return [e for log, n in zip(story.logs, lengths, strict=True) for e in log.entries[:n]]

    story.continue_with(*held(included))
    followers = [story.follower(*held(lengths)) for lengths in stores]
    new_prices = []
    for number, most, signs_new_order in runs:
        story.run(followers[number % len(followers)], most)
        if signs_new_order:
            new_prices.append(100 + len(new_prices))
            story.sign(encode_payload([buy(new_prices[-1])]))
    for follower in followers:
        replica = story.run(follower)
    known = {entry.id for lengths in (included, *stores) for entry in held(lengths)}
    cancelled = {order for entry, order in cancels.items() if entry in known}
    expected = [price for entry, price in prices.items() if entry in known - cancelled]
    assert bids(replica) == expected + new_prices
