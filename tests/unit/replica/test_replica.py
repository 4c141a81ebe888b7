"""The replica: the same entries give the same state, in any order, batching and timing."""

from collections.abc import Iterable, Sequence
from functools import lru_cache
from itertools import count
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from reference.authors import (
    GENESIS,
    START_MS,
    TestAuthor,
    at,
    buy,
    fresh,
    naive_effective,
    naive_log,
    sell,
)
from reference.matching import NaiveMarket
from support.repetition import example_counts

from gossipbook.book.commands import CommandId
from gossipbook.book.digest import book_root
from gossipbook.book.events import Event
from gossipbook.book.payload import Cancellation, Instruction, Replacement, decode_payload
from gossipbook.errors import EncodingError, InvalidEntry, UnknownMarket
from gossipbook.genesis import Genesis, Market
from gossipbook.log.clock import hlc_milliseconds, hlc_second
from gossipbook.log.entry import Entry, signed_header
from gossipbook.log.fork import prove_fork
from gossipbook.log.seal import Seal, SealedLog
from gossipbook.randomness import SeededRandom
from gossipbook.replica.divergence.book_recheck import BookRecheck
from gossipbook.replica.market import REPLAY_COST_US, REPLAY_PAUSE_FACTOR, ReplicaSettings, Update
from gossipbook.replica.replica import Replica
from gossipbook.sim.corruption import corrupt
from gossipbook.storage.restoring import new_replica

LATER_MS = START_MS + 60_000
"""A local time at which every entry in these tests is due."""

INCREASING_TIMES_US = count(1 << 40, 1 << 30)

Row = tuple[int, bytes, int, Entry]
"""An entry, preceded by its effective time, author and sequence number."""


def second(seconds: int) -> int:
    return START_MS // 1000 + seconds


def settled(replica: Replica, *, local_ms: int = LATER_MS) -> list[Update]:
    """Apply all due entries, at a time when no replay is rate-limited."""
    replica.release(local_ms)
    return replica.apply_pending(now_us=next(INCREASING_TIMES_US), local_ms=local_ms)


def filled(entries: Iterable[Entry]) -> Replica:
    replica = new_replica(GENESIS)
    replica.add(map(fresh, entries), local_ms=LATER_MS)
    settled(replica)
    return replica


def observable_state(replica: Replica) -> list[object]:
    """Return everything that two converged replicas must agree on."""
    found: list[object] = [replica.frontier.root(), replica.book_root(), replica.entry_count]
    for market in ("AAA", "BBB"):
        book = replica.queries.book(market)
        found += [book.bids, book.asks, book.orders, book.root]
        found += [replica.queries.trades(market), replica.queries.commands(market)]
    found.append([update.events for update in replica.queries.snapshot()])
    return found


def random_instruction(random: SeededRandom, seq: int) -> Instruction:
    market = random.below(2)
    what = random.below(10)
    if what < 7 or seq == 0:
        place = buy if random.below(2) else sell
        return place(random.between(8, 12), random.between(1, 5), market)
    if what < 9:
        return Cancellation(market, target_seq=random.below(seq + 1), target_index=random.below(2))
    return (
        Replacement(
            market,
            target_seq=random.below(seq + 1),
            target_index=0,
            price=random.below(13),
            quantity=random.below(4),
            reduce_by=0,
        )
        if random.below(2)
        else Replacement(
            market,
            target_seq=random.below(seq + 1),
            target_index=0,
            price=0,
            quantity=0,
            reduce_by=2,
        )
    )


def random_history(seed: int, *, authors: int = 4, entries: int = 14) -> list[Entry]:
    """Return eight seconds of entries. The last author forks, and one payload is invalid."""
    random = SeededRandom(seed)
    everything: list[Entry] = []
    for number in range(1, authors + 1):
        author = TestAuthor(number)
        milliseconds = random.below(1000)
        for seq in range(entries):
            commands = []
            while len(commands) < 1 + random.below(3):
                instruction = random_instruction(random, seq)
                if instruction[2:] != (seq, 0, 0, 0, 0):
                    commands.append(instruction)
            commands = [command for command in commands if not _is_empty_replacement(command)] or [
                buy(9)
            ]
            payload = b"\xff" if number == 2 and seq == 5 else None
            author.write(*commands, hlc=at(milliseconds), payload=payload)
            milliseconds += random.below(1_200) - 100
            milliseconds = max(0, milliseconds)
        everything += author.entries
        if number == authors:
            branch = author.branch(entries - 5)
            branch.write(buy(10, 3), hlc=at(milliseconds))
            branch.write(sell(9, 3), hlc=at(milliseconds))
            everything += branch.entries[entries - 5 :]
    return everything


def _is_empty_replacement(instruction: Instruction) -> bool:
    return isinstance(instruction, Replacement) and not any(instruction[3:])


def merged(entries: Sequence[Entry]) -> list[Row]:
    """Return the non-voided entries in merge order, computed from the whole set."""
    found = []
    for author in sorted({entry.author for entry in entries}):
        own = [entry for entry in entries if entry.author == author]
        counting = [
            next(entry for entry in own if entry.id == entry_id) for entry_id in naive_log(own)
        ]
        for entry, effective in zip(counting, naive_effective(counting), strict=True):
            found.append((effective, author, entry.seq, entry))
    return sorted(found, key=lambda row: row[:3])


def below(rows: Iterable[Row], cut_second: int) -> tuple[Row, ...]:
    return tuple(row for row in rows if hlc_second(row[0]) < cut_second)


@lru_cache  # most cuts cover the same entries as an earlier one
def naive_roots(rows: tuple[Row, ...]) -> list[bytes]:
    return [market.root() for market in naive_markets(rows)]


def naive_markets(rows: Iterable[Row]) -> list[NaiveMarket]:
    markets = [NaiveMarket(market) for market in GENESIS.markets]
    for effective, author, seq, entry in rows:
        try:
            instructions = decode_payload(entry.payload, 2)
        except EncodingError:
            continue
        for index, instruction in enumerate(instructions):
            key = author, seq, index
            markets[instruction.market].apply(key, instruction, hlc_milliseconds(effective))
    return markets


@pytest.mark.long
@example_counts(in_ci=15, in_soaks=60)
@given(st.integers(0, 7), st.randoms(use_true_random=False), st.data())
def test_any_arrival_order_and_batching_matches_the_reference_model(
    seed: int, shuffler: Any, data: st.DataObject
) -> None:
    entries = random_history(seed)
    shuffled = list(entries)
    shuffler.shuffle(shuffled)
    replica = new_replica(GENESIS)
    local_ms = START_MS
    while shuffled:
        size = data.draw(st.integers(1, 12))
        batch, shuffled = shuffled[:size], shuffled[size:]
        batch += batch[:2]  # duplicates
        local_ms += data.draw(st.integers(0, 800))
        replica.add(map(fresh, batch), local_ms=local_ms)
        if data.draw(st.booleans()):
            settled(replica, local_ms=local_ms)
            replica.cuts.recent(local_ms=local_ms, count=16)
    settled(replica)
    for market, naive in zip(GENESIS.markets, naive_markets(merged(entries)), strict=True):
        assert replica.queries.book(market.symbol).root == naive.root()
        history = [event for events in naive.events for event in events]
        assert [
            e for u in replica.queries.snapshot() if u.market == market.symbol for e in u.events
        ] == history
    assert observable_state(replica) == observable_state(filled(reversed(entries)))


@pytest.mark.long
@example_counts(in_ci=10, in_soaks=40)
@given(st.integers(0, 7), st.randoms(use_true_random=False), st.data())
def test_digests_at_every_cut_match_the_reference_model(
    seed: int, shuffler: Any, data: st.DataObject
) -> None:
    entries = random_history(seed)
    shuffled = list(entries)
    shuffler.shuffle(shuffled)
    replica = new_replica(GENESIS)
    for number, entry in enumerate(shuffled):
        replica.add([fresh(entry)], local_ms=LATER_MS - 30_000)
        if data.draw(st.integers(0, 3)) == 0:
            settled(replica, local_ms=LATER_MS - 30_000)
            rows = merged(shuffled[: number + 1])
            for cut in replica.cuts.recent(local_ms=LATER_MS - 30_000, count=64):
                expected = naive_roots(below(rows, cut.number))
                digests = replica.cuts._recorded[cut.number].digests
                assert [digest.root for digest in digests] == expected
                assert cut.book_root == book_root(digests)


def test_cuts_do_not_depend_on_arrival_order() -> None:
    entries = random_history(3)
    one, two = new_replica(GENESIS), new_replica(GENESIS)
    for replica, order in ((one, entries), (two, entries[::-1])):
        for number, entry in enumerate(order):
            replica.add([fresh(entry)], local_ms=LATER_MS)
            settled(replica, local_ms=START_MS + 300 * number)
            replica.cuts.recent(local_ms=START_MS + 300 * number, count=16)
    cuts = [r.cuts.recent(local_ms=START_MS + 20_000, count=64) for r in (one, two)]
    numbers = {cut.number for cut in cuts[0]} & {cut.number for cut in cuts[1]}
    assert len(numbers) > 5 and len({*cuts[0]} & {*cuts[1]}) == len(numbers)


def test_applying_all_updates_yields_the_snapshot() -> None:
    """A subscriber that applies every update has the same events as a new subscriber."""
    for seed in range(6):
        entries = random_history(seed)
        SeededRandom(seed).shuffle(entries)
        replica = new_replica(GENESIS)
        replica.watched = True
        held: dict[str, dict[object, Event]] = {"AAA": {}, "BBB": {}}
        for number, entry in enumerate(entries):
            replica.add([fresh(entry)], local_ms=LATER_MS)
            if number % 3 == 0 or number == len(entries) - 1:
                for update in settled(replica):
                    events = held[update.market]
                    for gone in update.undone:
                        assert events.pop(gone.identity) == gone
                    for event in update.events:
                        assert event.identity not in events
                        events[event.identity] = event
        for snapshot in replica.queries.snapshot():
            assert snapshot.position == 0 and not snapshot.undone
            assert held[snapshot.market] == {event.identity: event for event in snapshot.events}


def test_update_reports_the_index_of_the_first_changed_command() -> None:
    author = TestAuthor(1)
    early, late = author.write(buy(10), hlc=at(10)), author.write(sell(12), hlc=at(30))
    between = TestAuthor(2).write(sell(10), hlc=at(20))
    replica = new_replica(GENESIS)
    replica.watched = True
    replica.add([early, late], local_ms=LATER_MS)
    (first,) = settled(replica)
    assert first.position == 0 and len(first.events) == 2
    replica.add([between], local_ms=LATER_MS)
    (second_update,) = settled(replica)
    assert second_update.position == 1  # only the command dated later was rolled back ...
    assert second_update.undone == ()  # ... and its outcome is unchanged
    assert [type(event).__name__ for event in second_update.events] == ["Accepted", "Trade"]
    assert settled(replica) == []


def test_trade_displaced_by_a_late_entry_is_counted_as_busted() -> None:
    maker, taker, late_taker = (TestAuthor(number) for number in (1, 2, 3))
    replica = new_replica(GENESIS)
    replica.watched = True
    replica.add(
        [maker.write(buy(10), hlc=at(10)), taker.write(sell(10), hlc=at(30))], local_ms=LATER_MS
    )
    settled(replica)
    (before,) = replica.queries.trades("AAA")
    assert before.taker == CommandId("AAA", taker.author, 0, 0)
    replica.add([late_taker.write(sell(10), hlc=at(20))], local_ms=LATER_MS)
    (update,) = settled(replica)
    assert update.undone == (before,)
    assert replica.busted_count == 1
    (after,) = replica.queries.trades("AAA")
    assert after.taker == CommandId("AAA", late_taker.author, 0, 0)


def test_late_entry_rewinds_only_its_market() -> None:
    author, other = TestAuthor(1), TestAuthor(2)
    replica = new_replica(GENESIS)
    for index in range(50):
        entries = [author.write(buy(5, market=0), buy(5, market=1), hlc=at(100 + index))]
        replica.add(entries, local_ms=LATER_MS)
    settled(replica)
    assert replica.undone_count == 0
    replica.add([other.write(buy(4, market=1), hlc=at(120))], local_ms=LATER_MS)
    settled(replica)
    assert replica.undone_count == 29 if other.author > author.author else 30


def test_batch_of_late_entries_causes_one_rollback() -> None:
    author = TestAuthor(1)
    replica = new_replica(GENESIS)
    replica.add([author.write(buy(5), hlc=at(100 + n)) for n in range(50)], local_ms=LATER_MS)
    settled(replica)
    for number in range(2, 8):
        replica.add([TestAuthor(number).write(buy(5), hlc=at(50 + number))], local_ms=LATER_MS)
    settled(replica)
    assert replica.undone_count == 50


def test_future_dated_entry_is_held_back_until_within_clock_tolerance() -> None:
    entry = TestAuthor(1).write(buy(10), hlc=at(5_000))
    replica = new_replica(GENESIS)
    assert replica.add([entry], local_ms=START_MS).entries == [entry]
    assert replica.delivery.held_count == 1 and replica.frontier.get(entry.author).length == 1
    assert replica.clock.high_water == 0  # the entry does not advance the clock
    due_ms = replica.delivery.next_release_ms
    assert due_ms is not None
    settled(replica, local_ms=START_MS + 4_749)
    assert not replica.queries.commands("AAA")
    settled(replica, local_ms=START_MS + 4_750)
    assert len(replica.queries.commands("AAA")) == 1 and replica.delivery.held_count == 0
    assert due_ms - (START_MS + 4_750) in (0, 1)
    assert replica.clock.high_water == at(5_000)


def test_entry_with_the_maximum_timestamp_is_logged_but_not_applied() -> None:
    entry = TestAuthor(1).write(buy(10), hlc=(1 << 63) - 1)
    replica = filled([entry])
    assert replica.entry_count == 1 and not replica.queries.commands("AAA")
    assert replica.delivery.held_count == 1 and replica.delivery.held_back_count == 1


def test_held_back_entry_voided_by_a_fork_is_never_applied() -> None:
    author = TestAuthor(1)
    first = author.write(buy(10), hlc=at(5_000))
    second_branch = author.branch(0).write(buy(11), hlc=at(1))
    replica = new_replica(GENESIS)
    replica.add([first], local_ms=START_MS)
    replica.add([second_branch], local_ms=START_MS)
    settled(replica)
    assert replica.entry_count == 0 and not replica.queries.commands("AAA")


@pytest.mark.parametrize("forked_at", [0, 1])
def test_release_time_ends_only_if_a_fork_voids_the_waiting_entry(forked_at) -> None:
    """Found by ``schedules --seed=733244036262 --size=10``."""
    author, replica = TestAuthor(1), new_replica(GENESIS)
    replica.add([author.write(buy(10), hlc=at(ms)) for ms in (5_000, 6_000)], local_ms=START_MS)
    replica.add([author.branch(forked_at).write(buy(11), hlc=at(7_000))], local_ms=START_MS)
    assert (replica.delivery.next_release_ms is None) == (forked_at == 0)
    settled(replica)
    assert len(replica.queries.commands("AAA")) == forked_at


def test_fork_rolls_back_orders_and_trades_from_the_fork_point() -> None:
    forker, victim = TestAuthor(1), TestAuthor(2)
    kept = forker.write(buy(9, 7), hlc=at(0))
    trade = forker.write(buy(10), hlc=at(10))
    replica = new_replica(GENESIS)
    replica.watched = True
    replica.add([kept, trade, victim.write(sell(10), hlc=at(20))], local_ms=LATER_MS)
    settled(replica)
    assert len(replica.queries.trades("AAA")) == 1
    other = forker.branch(1).write(buy(3), hlc=at(15))
    proof = prove_fork(GENESIS.network_id, signed_header(trade), signed_header(other))
    assert proof is not None
    added = replica.add_proof(proof, local_ms=LATER_MS)
    assert added.proofs == [proof] and replica.proofs() == [proof]
    (update,) = settled(replica)
    assert replica.queries.trades("AAA") == [] and replica.busted_count == 1
    assert update.position == 1
    assert [
        order.quantity for order in replica.queries.book("AAA").orders if order.side == "buy"
    ] == [7]
    assert replica.frontier.get(forker.author).forked_at == 1
    assert replica.add_proof(proof, local_ms=LATER_MS).proofs == []


def test_undecodable_payload_stays_in_the_log_and_affects_no_market() -> None:
    author = TestAuthor(1)
    entries = [author.write(payload=b"\xff"), author.write(buy(10), hlc=at(1))]
    replica = filled(entries)
    assert replica.entry_count == 2 and len(replica.queries.commands("AAA")) == 1
    unknown_market = TestAuthor(2).write(buy(10, market=2), buy(10))
    replica.add([unknown_market], local_ms=LATER_MS)
    settled(replica)
    assert replica.entry_count == 3 and len(replica.queries.commands("AAA")) == 1


def test_entry_of_a_non_member_is_refused() -> None:
    member, non_member = TestAuthor(1), TestAuthor(2)
    genesis = Genesis("closed", [Market("AAA")], members=[member.author], witnesses=[member.author])
    replica = new_replica(genesis)
    assert replica.may_write(member.author) and not replica.may_write(non_member.author)
    added = replica.add([TestAuthor(2, genesis).write()], local_ms=LATER_MS)
    assert isinstance(added.invalid, InvalidEntry) and added.entries == []
    assert non_member.author not in replica.logs
    inside = TestAuthor(1, genesis).write()
    assert replica.add([inside], local_ms=LATER_MS).entries == [inside]


def test_invalid_entry_does_not_block_the_rest_of_its_batch() -> None:
    good = [TestAuthor(1).write(hlc=at(1)), TestAuthor(2).write(hlc=at(2))]
    early = TestAuthor(3).write(hlc=at(0) - 1)
    added = new_replica(GENESIS).add([good[0], early, good[1]], local_ms=LATER_MS)
    assert added.entries == good and isinstance(added.invalid, InvalidEntry)


def test_unknown_market_raises_and_unknown_order_returns_none() -> None:
    replica = filled([TestAuthor(1).write(buy(10))])
    with pytest.raises(UnknownMarket):
        replica.queries.book("CCC")
    with pytest.raises(UnknownMarket):
        replica.queries.order(CommandId("CCC", TestAuthor(1).author, 0, 0))
    status = replica.queries.order(CommandId("AAA", TestAuthor(1).author, 0, 0))
    assert status is not None and status.state == "open"
    assert replica.queries.order(CommandId("AAA", TestAuthor(1).author, 9, 0)) is None


# ---------------------------------------------------------------- pacing


def long_log(length: int) -> tuple[Replica, TestAuthor]:
    author = TestAuthor(1)
    replica = new_replica(GENESIS, ReplicaSettings(free_undo=10))
    entries = [author.write(*[buy(5)] * 10, hlc=at(100 + n)) for n in range(length)]
    replica.add(entries, local_ms=LATER_MS)
    replica.apply_pending(now_us=0, local_ms=LATER_MS)
    return replica, author


def test_pause_after_an_expensive_replay_is_three_times_its_cost() -> None:
    replica, _ = long_log(20)
    now_us = 5_000_000
    replica.add([TestAuthor(2).write(buy(5), hlc=at(50))], local_ms=LATER_MS)
    replica.apply_pending(now_us=now_us, local_ms=LATER_MS)
    cost_us = (200 + 201) * REPLAY_COST_US
    replica.add([TestAuthor(3).write(buy(5), hlc=at(50))], local_ms=LATER_MS)
    assert replica.next_apply_us() == now_us + REPLAY_PAUSE_FACTOR * cost_us
    due_us = replica.next_apply_us()
    assert due_us is not None
    replica.apply_pending(now_us=due_us - 1, local_ms=LATER_MS)
    assert len(replica.queries.commands("AAA")) == 201 and replica.has_pending_work
    replica.apply_pending(now_us=due_us, local_ms=LATER_MS)
    assert len(replica.queries.commands("AAA")) == 202 and not replica.has_pending_work


@pytest.mark.long
def test_flood_of_backdated_entries_causes_bounded_replay_work() -> None:
    """A thousand backdated entries in a second, with a call of ``apply_pending`` after each."""
    replica, _ = long_log(100)
    attacker = TestAuthor(2)
    for index in range(1_000):
        replica.add([attacker.write(buy(4), hlc=at(50))], local_ms=LATER_MS)
        replica.apply_pending(now_us=1_000_000 + 1_000 * index, local_ms=LATER_MS)
    work_us = 2 * replica.undone_count * REPLAY_COST_US
    assert 0 < work_us < 1_000_000 // 3
    settled(replica)
    assert len(replica.queries.commands("AAA")) == 2_000


def test_cheap_rollback_is_not_rate_limited() -> None:
    replica, author = long_log(20)
    replica.add([TestAuthor(2).write(buy(5), hlc=at(50))], local_ms=LATER_MS)
    replica.apply_pending(now_us=5_000_000, local_ms=LATER_MS)
    replica.add([author.write(buy(5), hlc=at(500))], local_ms=LATER_MS)
    assert replica.next_apply_us() == 0
    replica.apply_pending(now_us=5_000_001, local_ms=LATER_MS)
    assert not replica.has_pending_work


# ---------------------------------------------------------------- faulty clocks


def test_clock_reset_to_1970_does_not_change_the_state() -> None:
    entries = random_history(1)
    replica = new_replica(GENESIS)
    replica.add(map(fresh, entries), local_ms=LATER_MS)  # applied before the clock was lost
    replica.apply_pending(now_us=0, local_ms=100_000)
    assert observable_state(replica) == observable_state(filled(entries))
    cuts = replica.cuts.recent(local_ms=100_000, count=16)
    assert {cut.book_root for cut in cuts} == {new_replica(GENESIS).book_root()}, (
        "every entry is later"
    )


def test_cut_is_not_reported_while_an_earlier_entry_is_held_back() -> None:
    """After the clock steps back, an entry dated before a recorded cut may be held back."""
    early, late = TestAuthor(1).write(buy(10), hlc=at(100)), TestAuthor(2).write(hlc=at(30_000))
    replica = new_replica(GENESIS)
    replica.add([early], local_ms=LATER_MS)
    settled(replica)
    cuts = replica.cuts.recent(local_ms=START_MS + 40_000, count=16)
    assert cuts[-1].number == second(38)
    back_ms = START_MS + 10_000
    replica.add([late], local_ms=back_ms)
    settled(replica, local_ms=back_ms)
    assert replica.delivery.held_count == 1
    assert replica.cuts.at(second(38)) is None
    settled(replica)
    replica.cuts.recent(local_ms=START_MS + 40_000, count=16)
    honest = filled([early, late])
    honest.cuts.recent(local_ms=START_MS + 40_000, count=16)
    assert replica.cuts.at(second(38)) == honest.cuts.at(second(38)) is not None


# ---------------------------------------------------------------- rechecks and repair


def corrupted(what: str) -> tuple[Replica, list[Entry]]:
    entries = random_history(2)
    replica = filled(entries)
    replica.watched = True
    assert corrupt(replica.market("AAA").engine, what, SeededRandom(5))
    return replica, entries


def recheck_of(replica: Replica, market: int, *, local_ms: int = START_MS + 40_000) -> BookRecheck:
    """Return the recheck of a market at the newest cut."""
    return replica.cuts.rechecks(replica.cuts.recent(local_ms=local_ms, count=1)[-1].number)[market]


@pytest.mark.parametrize("what", ["book", "trades"])
def test_recheck_finds_and_repairs_a_corrupt_market(what: str) -> None:
    replica, entries = corrupted(what)
    recheck = recheck_of(replica, 0)
    steps = 0
    while not recheck.step(5):
        steps += 1
    assert steps > 3 and recheck.damage() is not None
    replica.heal(recheck)
    assert observable_state(replica) == observable_state(filled(entries))


def test_repair_keeps_entries_that_arrived_during_the_recheck() -> None:
    replica, entries = corrupted("book")
    recheck = recheck_of(replica, 0)
    recheck.step(3)
    late = TestAuthor(9)
    more = [late.write(buy(9, 4), hlc=at(500)), late.write(sell(8, 4), hlc=at(50_000))]
    replica.add(map(fresh, more), local_ms=LATER_MS)
    settled(replica)
    while not recheck.step(3):
        pass
    replica.heal(recheck)
    assert observable_state(replica) == observable_state(filled([*entries, *more]))


def test_cuts_after_a_repair_match_the_reference_model() -> None:
    author = TestAuthor(1)
    entries = [author.write(buy(5), hlc=at(1_000 * n)) for n in range(10)]
    replica = filled(entries)
    now_ms = START_MS + 14_000
    assert corrupt(replica.market("AAA").engine, "book", SeededRandom(1))
    recheck = recheck_of(replica, 0, local_ms=now_ms)
    while not recheck.step(100):
        pass
    replica.heal(recheck)
    entries.append(author.write(buy(5), hlc=at(13_000)))
    replica.add([fresh(entries[-1])], local_ms=now_ms)
    settled(replica, local_ms=now_ms)
    cuts = replica.cuts.recent(local_ms=now_ms, count=16)
    assert second(12) in [cut.number for cut in cuts]
    for cut in cuts:
        expected = naive_roots(below(merged(entries), cut.number))
        assert [digest.root for digest in replica.cuts._recorded[cut.number].digests] == expected


def test_corruption_that_crashes_the_engine_rebuilds_the_market(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    entries = random_history(4)
    replica = filled(entries)
    engine = replica.market("AAA").engine
    engine._states.clear()
    engine._book.halves[0].ranks.append(3)  # a rank without a level
    late = TestAuthor(9).write(sell(1, 500), hlc=at(59_000))
    replica.add([fresh(late)], local_ms=LATER_MS)
    settled(replica)
    assert replica.rebuilt_count == 1
    assert observable_state(replica) == observable_state(filled([*entries, late]))


def test_rehashing_detects_corruption_in_an_idle_market() -> None:
    replica = filled([TestAuthor(1).write(buy(10, 5), hlc=at(0))])
    intact = filled([TestAuthor(1).write(buy(10, 5), hlc=at(0))])
    replica.book_root()
    corrupt(replica.market("AAA").engine, "book", SeededRandom(3))
    cut = replica.cuts.recent(local_ms=START_MS + 10_000, count=1)[-1]
    assert cut.frontier_root == intact.cuts.recent(local_ms=START_MS + 10_000, count=1)[-1][1]
    assert cut.book_root != intact.cuts.recent(local_ms=START_MS + 10_000, count=1)[-1][2]


@pytest.mark.parametrize("has_witnesses", [False, True])
def test_entry_waits_for_dependencies_only_if_there_are_witnesses(
    has_witnesses: bool,
) -> None:
    keys = [TestAuthor(number).author for number in (1, 2)]
    witnesses = keys if has_witnesses else []
    genesis = Genesis("n", GENESIS.markets, keys, START_MS, witnesses=witnesses)
    maker, taker = TestAuthor(1, genesis), TestAuthor(2, genesis)
    dependency = maker.write(sell(10), hlc=at(5))
    dependent = taker.write(buy(10), hlc=at(6), dependencies=((maker.author, 1),))
    replica = new_replica(genesis)
    replica.add([dependent], local_ms=LATER_MS)
    settled(replica)
    assert len(replica.queries.commands("AAA")) == (0 if has_witnesses else 1)
    assert replica.delivery.missing_dependencies([dependent]) == (
        {maker.author: 1} if has_witnesses else {}
    )
    replica.add([dependency], local_ms=LATER_MS)
    settled(replica)
    assert len(replica.queries.trades("AAA")) == 1 and replica.delivery.held_ids() == frozenset()


def test_only_a_delivered_entry_waits_for_a_seal() -> None:
    genesis = GENESIS.changed(witnesses=[TestAuthor(1).author])
    ready, held, absent = (TestAuthor(number, genesis) for number in (1, 2, 3))
    replica = new_replica(genesis)
    replica.add([ready.write(), held.write(dependencies=((absent.author, 1),))], local_ms=LATER_MS)
    assert replica.first_unsealed(ready.author).id == ready.entries[0].id
    assert replica.first_unsealed(held.author) is None
    assert replica.first_unsealed(absent.author) is None


def test_partly_sealed_author_queues_behind_those_that_have_waited() -> None:
    genesis = GENESIS.changed(witnesses=[TestAuthor(1).author])
    replica, busy, waiting = new_replica(genesis), TestAuthor(1, genesis), TestAuthor(2, genesis)
    replica.add([busy.write(), busy.write(hlc=at(1)), waiting.write()], local_ms=LATER_MS)
    assert replica.unsealed_authors() == [busy.author, waiting.author]
    logs = [SealedLog(busy.author, 1, busy.entries[0].id)]
    replica.seal(Seal.make(genesis.network_id, 1, replica.sealed.id, LATER_MS, logs))
    assert replica.unsealed_authors() == [waiting.author, busy.author]
