"""``OwnLog``: batching submissions into entries, and the checks on the log's head and on the clock
that precede signing.
"""

from reference.authors import GENESIS, START_MS, TestAuthor, at, buy

from gossipbook.book.payload import MAX_COMMANDS, decode_payload
from gossipbook.errors import ClockError, IdentityForked, OwnHeadUnconfirmed, WriteRolledBack
from gossipbook.framework.config import GossipConfig
from gossipbook.framework.interface import Submit
from gossipbook.log.clock import Instant, NetworkClock, hlc_milliseconds
from gossipbook.log.entry import NO_ENTRY, signature_is_valid
from gossipbook.replica.replica import Replica
from gossipbook.signing.guard import KeyState, SigningGuard
from gossipbook.signing.own_log import InFlight, OwnLog

NOW = Instant(1_000_000, START_MS * 1_000 + 5_000_000)
NOW_MS = START_MS + 5_000


class Harness:
    """A peer's own log with its replica, clock and signing guard, but no network."""

    def __init__(self, *, confirmed: bool = True) -> None:
        self.author = TestAuthor(1)
        self.replica = Replica(GENESIS)
        self.clock = NetworkClock()
        self.clock.update([0])
        standing = KeyState.CONFIRMED if confirmed else KeyState.UNCONFIRMED
        guard = SigningGuard(self.author.author, self.replica, self.clock, standing)
        self.own = OwnLog(
            self.author.keypair, self.replica, self.clock, GossipConfig(), guard, lambda _: None
        )

    def take(self, now: Instant = NOW) -> InFlight:
        batch, refused = self.own.take_batch(now)
        assert batch is not None and not refused
        return batch

    def commit(self) -> None:
        self.replica.add([self.own.on_persisted().entry], local_ms=NOW_MS)


def test_queued_submissions_share_one_entry() -> None:
    harness = Harness()
    harness.own.submit(Submit(1, (buy(1), buy(2))), 0)
    harness.own.submit(Submit(2, (buy(3),)), 0)
    batch = harness.take()
    assert batch.submits == [(1, 0), (2, 2)]
    assert decode_payload(batch.entry.payload, 2) == (buy(1), buy(2), buy(3))
    assert (batch.entry.seq, batch.entry.prev) == (0, NO_ENTRY)
    assert signature_is_valid(batch.entry.author, batch.entry.id, batch.entry.signature)
    assert hlc_milliseconds(batch.entry.hlc) == NOW_MS
    assert harness.own.queued_count == 0


def test_submissions_wait_for_next_batch_while_an_entry_is_being_persisted() -> None:
    harness = Harness()
    harness.own.submit(Submit(1, (buy(1),)), 0)
    first = harness.take()
    harness.own.submit(Submit(2, (buy(2),)), 0)
    harness.own.submit(Submit(3, (buy(3),)), 0)
    assert harness.own.take_batch(NOW) == (None, [])
    harness.commit()
    second = harness.take()
    assert [token for token, _ in second.submits] == [2, 3]
    assert (second.entry.seq, second.entry.prev) == (1, first.entry.id)
    assert second.entry.hlc > first.entry.hlc


def test_entry_is_not_applied_to_replica_before_it_is_persisted() -> None:
    harness = Harness()
    harness.own.submit(Submit(1, (buy(1),)), 0)
    harness.take()
    assert harness.replica.head(harness.author.author).length == 0


def test_batch_holds_at_most_256_commands_and_never_splits_a_submission() -> None:
    harness = Harness()
    for token, size in enumerate((100, 100, 100, MAX_COMMANDS)):
        harness.own.submit(Submit(token, (buy(1),) * size), 0)
    sizes = []
    while harness.own.queued_count:
        sizes.append([token for token, _ in harness.take().submits])
        harness.commit()
    assert sizes == [[0, 1], [2], [3]]


def test_sequence_number_is_reused_after_a_rolled_back_write() -> None:
    harness = Harness()
    harness.own.submit(Submit(1, (buy(1),)), 0)
    harness.take()
    ((token, error),) = harness.own.failed("disk full")
    assert token == 1 and type(error) is WriteRolledBack and "disk full" in str(error)
    harness.own.submit(Submit(2, (buy(2),)), 0)
    assert harness.take().entry.seq == 0


def test_nothing_is_signed_before_head_of_own_log_is_confirmed() -> None:
    harness = Harness(confirmed=False)
    harness.own.submit(Submit(1, (buy(1),)), 10)
    harness.own.submit(Submit(2, (buy(1),)), 99)
    assert harness.own.take_batch(NOW) == (None, [])
    deadline_us = 10 + GossipConfig().confirm_timeout_us
    assert harness.own.next_deadline_us() == deadline_us
    assert harness.own.expired(deadline_us - 1) == []
    assert harness.own.expired(deadline_us) == [1]
    obstacle = harness.own.guard.obstacle(["nobody answers at x:1"])
    assert type(obstacle) is OwnHeadUnconfirmed and "nobody answers at x:1" in str(obstacle)
    harness.own.guard.confirm()
    assert harness.own.guard.obstacle([]) is None
    assert harness.own.next_deadline_us() is None
    assert [token for token, _ in harness.take().submits] == [2]


def test_submission_can_be_withdrawn_until_its_batch_is_signed() -> None:
    harness = Harness()
    harness.own.submit(Submit(1, (buy(1),)), 0)
    harness.own.submit(Submit(2, (buy(2),)), 0)
    harness.own.withdraw(1)
    batch = harness.take()
    harness.own.withdraw(2)
    assert [token for token, _ in batch.submits] == [2] and harness.own.in_flight is batch


def test_clock_far_ahead_of_network_median_fails_submit_with_clock_error() -> None:
    """Clock correction is capped at a minute, so a clock that is five minutes ahead would date the
    entry in the future.
    """
    harness = Harness()
    harness.clock.update([-300_000_000, -300_000_000])
    harness.own.submit(Submit(1, (buy(1),)), 0)
    batch, refused = harness.own.take_batch(NOW)
    ((token, error),) = refused
    assert batch is None and token == 1 and isinstance(error, ClockError)
    assert "295000 ms ahead" in str(error)  # never dated before the network's start
    assert harness.own.queued_count == 0 and harness.own.in_flight is None


def test_entry_may_be_dated_at_most_twice_the_clock_tolerance_ahead() -> None:
    for ahead_ms, signed in ((500, True), (501, False)):
        harness = Harness()
        harness.replica.clock.observe((NOW_MS + ahead_ms << 16) - 1)
        harness.own.submit(Submit(1, (buy(1),)), 0)
        batch, _ = harness.own.take_batch(NOW)
        assert (batch is not None) == signed


def test_clock_error_identifies_future_dated_entry_and_retry_time() -> None:
    ahead = Instant(NOW.monotonic_us, NOW.wall_us + 7_200_000_000)
    ahead_ms = NOW_MS + 7_200_000
    for author, name in ((TestAuthor(1), "entry 0 of this key"), (TestAuthor(2), "entry 0 of ")):
        harness = Harness()
        assert harness.own.guard.clock_error(ahead) is None
        harness.replica.add([author.write(hlc=at(7_205_000))], local_ms=ahead_ms)
        assert harness.own.guard.clock_error(ahead) is None
        error = harness.own.guard.clock_error(NOW)
        assert isinstance(error, ClockError) and str(error).startswith(name)
        assert "dated 2026-01-01 02:00:05 UTC, and it is 2026-01-01 00:00:05 UTC" in str(error)
        assert "The key is good: submit again at that time" in str(error)


def test_clock_error_before_network_start_gives_start_time() -> None:
    harness = Harness()
    for early_ms, may_sign in ((500, True), (501, False), (3_600_000, False)):
        error = harness.own.guard.clock_error(Instant(0, (START_MS - early_ms) * 1_000))
        assert (error is None) == may_sign
    assert "begins at 2026-01-01 00:00:00 UTC, and it is 2025-12-31 23:00:00 UTC" in str(error)


def test_submission_waits_for_a_slow_clock_only_within_its_timeout() -> None:
    timeout_ms = GossipConfig().confirm_timeout_us // 1_000
    for too_early_ms, outcome in ((0, "signed"), (1, "waits"), (7_200_000, "refused")):
        harness = Harness()
        harness.replica.clock.observe((NOW_MS + 500 + too_early_ms << 16) - 1)
        harness.own.submit(Submit(1, (buy(1),)), NOW.monotonic_us)
        batch, refusals = harness.own.take_batch(NOW)
        assert (batch is not None, len(refusals)) == (outcome == "signed", outcome == "refused")
        late = Instant(NOW.monotonic_us + timeout_ms * 1_000, NOW.wall_us)
        assert len(harness.own.take_batch(late)[1]) == (outcome == "waits"), (
            "the wall clock is stopped"
        )


def test_nothing_is_signed_while_clock_jump_is_unconfirmed() -> None:
    harness = Harness()
    harness.clock.detect_jump(NOW)
    harness.own.submit(Submit(1, (buy(1),)), NOW.monotonic_us)
    jumped = NOW._replace(wall_us=NOW.wall_us + 7_200_000_000)
    harness.clock.detect_jump(jumped)
    harness.clock.is_jump_unconfirmed = True
    assert harness.own.take_batch(jumped) == (None, [])
    late = jumped._replace(monotonic_us=NOW.monotonic_us + GossipConfig().confirm_timeout_us)
    batch, ((_, error),) = harness.own.take_batch(late)
    assert batch is None and type(error) is ClockError, "the wait is bounded"
    assert "jumped by +7200.0 s" in str(error)


def test_entry_is_dated_after_all_applied_entries() -> None:
    harness = Harness()
    other = TestAuthor(2).write(hlc=at(5_100, 7))
    harness.replica.add([other], local_ms=NOW_MS)
    harness.own.submit(Submit(1, (buy(1),)), 0)
    assert harness.take().entry.hlc == at(5_100, 8)


def test_unknown_entries_in_our_log_block_signing_once_we_have_signed() -> None:
    harness = Harness()
    harness.own.guard.on_own_entries()
    assert not harness.own.guard.is_forked and harness.own.guard.obstacle([]) is None
    harness.own.submit(Submit(1, (buy(1),)), 0)
    harness.take()
    harness.own.guard.on_own_entries()
    assert not harness.own.guard.is_forked, "the write may still be rolled back"
    harness.own.on_persisted()
    harness.own.guard.on_own_entries()
    assert not harness.own.guard.is_forked, "no fork is proven, so the key is usable"
    for _ in range(2):
        error = harness.own.guard.obstacle([])
        assert type(error) is OwnHeadUnconfirmed and "stop one of the two" in str(error)
        harness.own.submit(Submit(2, (buy(1),)), 0)
        batch, ((_, error),) = harness.own.take_batch(NOW)
        assert batch is None and type(error) is OwnHeadUnconfirmed
        harness.own.guard.confirm()  # no link can rule out that the other process still runs


def test_every_submission_is_refused_once_own_log_is_forked() -> None:
    harness = Harness()
    harness.own.guard._key_state = KeyState.FORKED
    for token in (1, 2):
        harness.own.submit(Submit(token, (buy(1),)), 0)
    batch, refused = harness.own.take_batch(NOW)
    assert batch is None and [token for token, _ in refused] == [1, 2]
    assert all(isinstance(error, IdentityForked) for _, error in refused)
