"""An engine that reuses a live book equals one built from the checkpoint's bytes."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from reference.matching import NaiveMarket, random_commands
from support.corruptions import DETECTED, ENCODED, REPLACED
from support.repetition import example_counts

from gossipbook.book import digest
from gossipbook.book.level import Key
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, SELL, Cancellation, Placement
from gossipbook.book.snapshot import MarketSnapshot, decode_market
from gossipbook.genesis import SELF_TRADE_POLICIES, Market, time_at
from gossipbook.identity import PeerId
from gossipbook.randomness import SeededRandom

A, B = PeerId(b"a" * 32), PeerId(b"b" * 32)
MARKET = Market("X-Y", tick_size=1, lot_size=1)
SIGNED_MS = 1_767_225_600_000


def observed(engine: MatchingEngine, keys: list[Key], now_ms: int) -> list[object]:
    """Return an engine's observable state, except for its digest."""
    engine.check()
    return [
        engine.snapshot(),
        engine.position,
        engine.totals,
        engine.is_timed,
        engine.next_expiry(0),
        engine.expiry_events(now_ms + 5),
        engine.depth(20),
        engine.commands(),
        [engine.events(position) for position in range(engine.position)],
        [engine.order(key) for key in keys],
    ]


@pytest.mark.long
@example_counts(in_ci=8, in_soaks=40)
@given(
    seed=st.integers(0, 1 << 32),
    policy=st.sampled_from(SELF_TRADE_POLICIES),
    prices=st.sampled_from([(1, 1), (1, 7), (1, 500)]),
    expire=st.booleans(),
)
def test_reused_state_equals_the_state_rebuilt_from_the_bytes(
    seed: int, policy: str, prices: tuple[int, int], expire: bool
) -> None:
    """The test randomly interleaves digests, rehashing, advance encoding and rollbacks."""
    market = Market("X-Y", tick_size=1, lot_size=1, self_trade=policy)  # type: ignore[arg-type]
    random = SeededRandom(seed)
    ending_from_ms = SIGNED_MS if expire else None
    commands = random_commands(
        random, 600, prices=prices, resting=True, ending_from_ms=ending_from_ms
    )
    keys = [key for key, _ in commands]
    reused, rebuilt, model = MatchingEngine(market), MatchingEngine(market), NaiveMarket(market)
    for now_ms, (key, command) in enumerate(commands, SIGNED_MS):
        if random.below(20) == 0:
            position = reused.position
            for later_key, later in commands[now_ms - SIGNED_MS :][:8]:
                reused.apply(later_key, later, now_ms + 3)
            if random.below(2):
                reused.digest()
            if random.below(3) == 0:
                reused.encode_ahead(40)
            reused.rewind(position)
            reused.is_timed = rebuilt.is_timed  # an undo leaves it set
        if random.below(60) == 0:
            reused.encode_ahead(1)
        if random.below(40) == 0:
            reused.scrub(3)
        if random.below(80) == 0:
            old, expected = reused, rebuilt.snapshot()
            snapshot, reused = old.rotate()
            old.retire()
            model.prune()
            assert snapshot == expected
            rebuilt = MatchingEngine(market, begin=snapshot)
            assert observed(reused, keys, now_ms) == observed(rebuilt, keys, now_ms)
        reused.apply(key, command, now_ms)
        rebuilt.apply(key, command, now_ms)
        assert list(reused.events(reused.position - 1)) == model.apply(key, command, now_ms)
        if random.below(60) == 0:
            assert reused.digest().root == model.root()
    assert observed(reused, keys, now_ms) == observed(rebuilt, keys, now_ms)
    assert reused.digest().root == rebuilt.digest().root == model.root()


def with_asks(count: int = 6, *, levels: int = 2) -> MatchingEngine:
    engine = MatchingEngine(MARKET)
    for seq in range(count):
        engine.apply(
            (A, seq, 0),
            Placement(
                0, SELL, price=100 + seq % levels, quantity=5, order_type=GTC, expires_ms=9_000
            ),
            1_000 + seq,
        )
    return engine


def test_live_book_and_its_dump_have_the_same_encoding() -> None:
    engine = with_asks()
    engine.apply((B, 0, 0), Placement(0, BUY, price=100, quantity=7, order_type=GTC), 2_000)
    engine.apply((B, 1, 0), Placement(0, BUY, price=90, quantity=1, order_type=GTC), 3_000)
    engine._states[A, 2, 0].quantity += 1 << 70  # type: ignore[union-attr]
    times = (3_000,), (1_002, 1_004, 1_001, 1_003, 1_005)
    expected = MarketSnapshot(engine.totals, 7, engine._book.dump(), times, {}).encode()
    snapshot, successor = engine.rotate()
    assert snapshot == expected
    assert decode_market(snapshot).times == times
    status = successor.order((A, 4, 0))
    assert status is not None and (status.time, status.expires) == (time_at(1_004), time_at(9_000))


@pytest.mark.parametrize(("levels", "hash_count"), [(1, 1), (500, 2)])
def test_digest_after_a_rotation_hashes_only_what_changed(
    levels: int, hash_count: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One order is cancelled before the rotation, and one placed after it."""
    engine = with_asks(1_000, levels=levels)
    engine.digest()
    engine.apply((A, 1_000, 0), Cancellation(0, target_seq=7, target_index=0), 3_000)
    snapshot, successor = engine.rotate()
    rebuilt = MatchingEngine(MARKET, begin=snapshot)
    for each in (successor, rebuilt):
        each.apply((B, 0, 0), Placement(0, SELL, price=100, quantity=1, order_type=GTC), 3_000)
    expected, tags, hash_bytes = rebuilt.digest().root, [], digest.hash_bytes

    def counting(tag: bytes, *parts: bytes) -> bytes:
        tags.append(tag)
        return hash_bytes(tag, *parts)

    monkeypatch.setattr(digest, "hash_bytes", counting)
    assert successor.digest().root == expected
    assert tags.count(digest.ORDER_TAG) + tags.count(digest.LEVEL_TAG) == hash_count


def test_encode_ahead_encodes_each_large_price_level_once() -> None:
    engine = with_asks(62, levels=4)  # 16, 16, 15 and 15 orders
    assert [engine.encode_ahead(1) for _ in range(3)] == [16, 16, 0]


def test_encode_ahead_skips_level_removed_meanwhile() -> None:
    engine = with_asks(32)
    assert engine.encode_ahead(0) == 0
    engine.apply((B, 0, 0), Placement(0, BUY, price=100, quantity=80, order_type=GTC), 2_000)
    assert engine.encode_ahead(100) == 16


@pytest.mark.parametrize("slices", [1, 2])
@pytest.mark.parametrize("change", ["none", "command", "undo", "undo, then another level"])
def test_command_or_rollback_invalidates_cached_level_encoding(change: str, slices: int) -> None:
    engine = with_asks(60, levels=3)
    engine.apply((A, 60, 0), Cancellation(0, target_seq=0, target_index=0), 2_000)
    assert engine.encode_ahead(100) == 59
    if change.startswith("undo"):
        engine.rewind(60)
    if change in ("command", "undo, then another level"):
        engine.apply((A, 61, 0), Cancellation(0, target_seq=1, target_index=0), 2_000)
    if slices == 2:
        engine.encode_ahead(100)
    expected = engine.snapshot()
    snapshot, successor = engine.rotate()
    assert snapshot == expected
    successor.check()
    assert successor.initial_keys() == MatchingEngine(MARKET, begin=snapshot).initial_keys()


def test_corruption_after_encoding_appears_only_in_next_checkpoint() -> None:
    engine = with_asks(40)
    expected = engine.snapshot()
    engine.encode_ahead(40)
    ENCODED["ticket"](engine)
    snapshot, successor = engine.rotate()
    assert snapshot == expected
    successor.encode_ahead(40)
    assert successor.rotate()[0] != expected


def test_successor_engine_resumes_scrubbing_at_the_same_level() -> None:
    engine = with_asks(4, levels=4)
    engine.scrub(3)  # from the worst price on
    engine.digest()
    _, successor = engine.rotate()
    root = successor.digest().root
    successor._states[A, 0, 0].remaining -= 1  # type: ignore[union-attr]
    successor.scrub(1)
    assert successor.digest().root != root


@pytest.mark.parametrize("name", DETECTED)
def test_rotation_rejects_inconsistent_book(name: str) -> None:
    engine = with_asks()
    DETECTED[name](engine)
    with pytest.raises(AssertionError, match="corrupt book"):
        engine.rotate()


@pytest.mark.parametrize("name", REPLACED)
def test_rotation_replaces_corrupt_lookup_tables(name: str) -> None:
    engine = with_asks()
    REPLACED[name](engine)
    with pytest.raises(AssertionError):
        engine.check()
    snapshot, successor = engine.rotate()
    successor.check()
    assert snapshot == with_asks().snapshot()


@pytest.mark.parametrize("is_rotated", [False, True])
def test_book_snapshot_keeps_its_merkle_root_after_its_engine_is_replaced(
    is_rotated: bool,
) -> None:
    engine = with_asks()
    book = engine.book()
    if is_rotated:
        _, successor = engine.rotate()
        successor.apply((B, 0, 0), Placement(0, BUY, price=100, quantity=7, order_type=GTC), 2_000)
        successor.digest()
    else:
        engine.retire()
    assert book.root == with_asks().digest().root


def test_closed_orders_are_listed_newest_first_across_a_checkpoint() -> None:
    _, engine = with_asks().rotate()  # in the book: 0, 2, 4, then 1, 3, 5
    engine.apply(
        (A, 6, 0), Placement(0, BUY, price=100, quantity=15, order_type=GTC), 2_000
    )  # fills 0, 2 and 4
    engine.apply((A, 7, 0), Cancellation(0, target_seq=1, target_index=0), 2_000)
    engine.apply((A, 8, 0), Placement(0, BUY, price=90, quantity=1, order_type=GTC), 2_000)  # rests
    engine.apply(
        (A, 9, 0), Placement(0, BUY, price=90, quantity=1, order_type=GTC, expires_ms=1), 2_000
    )  # rejected: too late
    assert [seq for _, seq, _ in engine.closed_keys(A)] == [9, 6, 4, 2, 1, 0]
    assert list(engine.closed_keys(B)) == []


def test_closings_list_each_closed_order_once_from_the_last_to_close() -> None:
    _, engine = with_asks().rotate()  # in the book: 0, 2, 4, then 1, 3, 5
    engine.apply(
        (A, 6, 0), Placement(0, BUY, price=90, quantity=1, order_type=GTC, expires_ms=2_003), 2_000
    )
    engine.apply(
        (B, 0, 0), Placement(0, BUY, price=100, quantity=1, order_type=GTC), 2_000
    )  # fills part of 0
    engine.apply(
        (A, 7, 0), Placement(0, BUY, price=90, quantity=1, order_type=GTC, expires_ms=1), 2_001
    )  # rejected: too late
    engine.apply((A, 8, 0), Cancellation(0, target_seq=1, target_index=0), 2_002)
    engine.apply(
        (A, 9, 0), Cancellation(0, target_seq=1, target_index=0), 2_003
    )  # rejected, and 6 expires
    engine.apply(
        (B, 1, 0), Placement(0, BUY, price=100, quantity=5, order_type=GTC), 1_000
    )  # backdated; fills 0, and part of 2
    closings = [(time_ms, seq) for time_ms, (_, seq, _) in engine.closings(A)]
    assert closings == [(2_003, 0), (2_003, 6), (2_002, 1), (2_001, 7)]
