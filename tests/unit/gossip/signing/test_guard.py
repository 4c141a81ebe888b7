"""The guard: when another process with the key, or a wrong clock, stops this one from signing."""

from reference.authors import START_MS, TestAuthor, at, buy
from support.own_log import NOW, NOW_MS, WITNESSED, Harness

from gossipbook.errors import ClockError
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.interface import Submit
from gossipbook.gossip.signing.guard import KeyState
from gossipbook.log.clock import Instant


def test_entries_of_another_process_stop_a_signer_with_witnesses():
    guard = Harness(genesis=WITNESSED).own.guard
    guard.on_persisted()
    guard.on_own_entries()
    assert guard.key_state is KeyState.SHARED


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
    assert "clock is 300.0 s ahead" in str(error)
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
        assert harness.own.clock_check.error(ahead) is None
        harness.replica.add([author.write(hlc=at(7_205_000))], local_ms=ahead_ms)
        assert harness.own.clock_check.error(ahead) is None
        error = harness.own.clock_check.error(NOW)
        assert isinstance(error, ClockError) and str(error).startswith(name)
        assert "dated 2026-01-01 02:00:05 UTC, and it is 2026-01-01 00:00:05 UTC" in str(error)
        assert "The key is good: submit again at that time" in str(error)


def test_clock_error_before_network_start_gives_start_time() -> None:
    harness = Harness()
    for early_ms, may_sign in ((500, True), (501, False), (3_600_000, False)):
        error = harness.own.clock_check.error(Instant(0, (START_MS - early_ms) * 1_000))
        assert (error is None) == may_sign
    assert "begins at 2026-01-01 00:00:00 UTC, and it is 2025-12-31 23:00:00 UTC" in str(error)


def test_unset_clock_refuses_at_once() -> None:
    harness = Harness()
    harness.own.submit(Submit(1, (buy(1),)), 0)
    batch, ((_, error),) = harness.own.take_batch(Instant(0, 946_684_800_000_000))
    assert batch is None and isinstance(error, ClockError)
    assert "clock is not set: it shows 2000-01-01 00:00:00 UTC" in str(error)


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
