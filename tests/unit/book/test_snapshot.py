"""Market snapshots: a restored engine behaves like the original."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from reference.matching import NaiveMarket, random_commands
from support.flipped_bits import count_refused

from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC, POST_ONLY
from gossipbook.book.outcomes import Totals
from gossipbook.book.payload import BUY, SELL, Cancellation, Placement
from gossipbook.book.snapshot import MarketSnapshot, decode_market
from gossipbook.errors import EncodingError
from gossipbook.genesis import SELF_TRADE_POLICIES, Market
from gossipbook.identity import PeerId
from gossipbook.randomness import SeededRandom
from gossipbook.util.encoding import encode

A, B = PeerId(b"a" * 32), PeerId(b"b" * 32)
SIGNED_MS = 1_767_225_600_000


def market(self_trade: str = "allow") -> Market:
    return Market("X-Y", tick_size="0.5", lot_size="0.1", self_trade=self_trade)  # type: ignore[arg-type]


@pytest.mark.long
@pytest.mark.parametrize("policy", SELF_TRADE_POLICIES)
@settings(max_examples=25)
@given(seed=st.integers(0, 1 << 32), places=st.lists(st.integers(1, 120), max_size=3))
def test_engine_restored_from_snapshot_matches_reference_model(
    policy: str, seed: int, places: list[int]
) -> None:
    """Only the engine is restored from each snapshot. The reference model just discards its closed
    orders at the same points.
    """
    engine, model = MatchingEngine(market(policy)), NaiveMarket(market(policy))
    for place, (key, command) in enumerate(
        random_commands(SeededRandom(seed), 120, ending_from_ms=SIGNED_MS)
    ):
        if place in places:
            engine = MatchingEngine(market(policy), begin=engine.snapshot())
            model.prune()
        expected = model.apply(key, command, SIGNED_MS + place)
        engine.apply(key, command, SIGNED_MS + place)
        assert list(engine.events(engine.position - 1)) == expected
    engine.check()
    orders = [
        (order.order_id, order.side, order.price, order.quantity) for order in engine.book().orders
    ]
    assert orders == model.orders()
    assert tuple(engine.totals) == model.totals()
    assert engine.digest().root == model.root()
    for order_id, *_ in orders:
        assert engine.order(order_id[1:]) == model.statuses[order_id[1:]]


def test_snapshot_bytes_are_independent_of_rollbacks_and_restores() -> None:
    commands = random_commands(SeededRandom(3), 200, ending_from_ms=0)
    straight, rewound = MatchingEngine(market()), MatchingEngine(market())
    for place, (key, command) in enumerate(commands):
        straight.apply(key, command, place)
    for place, (key, command) in enumerate(commands[:150]):
        rewound.apply(key, command, place)
    for key, command in random_commands(SeededRandom(4), 20):
        rewound.apply((B, *key[1:]), command, 0)
    rewound.rewind(150)
    rewound = MatchingEngine(market(), begin=rewound.snapshot())
    for place, (key, command) in enumerate(commands[150:], 150):
        rewound.apply(key, command, place)
    assert rewound.snapshot() == straight.snapshot()


def test_snapshot_contains_only_resting_orders_and_totals() -> None:
    engine = MatchingEngine(market())
    engine.apply((A, 0, 0), Placement(0, SELL, price=100, quantity=5, order_type=GTC), 1_000)
    engine.apply(
        (A, 1, 0),
        Placement(0, SELL, price=101, quantity=4, order_type=POST_ONLY, expires_ms=9_000),
        2_000,
    )
    engine.apply((B, 0, 0), Placement(0, BUY, price=100, quantity=2, order_type=GTC), 3_000)
    engine.apply((A, 1, 1), Placement(0, BUY, price=90, quantity=1, order_type=GTC), 4_000)
    engine.apply((A, 2, 0), Cancellation(0, target_seq=1, target_index=1), 5_000)
    asks = ((A, 0, 0), 100, 5, 3, 0, GTC, 0), ((A, 1, 0), 101, 4, 4, 1, POST_ONLY, 9_000)
    totals = Totals(commands=5, trades=1, rejections=0, lots=2, notional=200, cancelled=1)
    data = engine.snapshot()
    assert decode_market(data) == MarketSnapshot(totals, 3, ((), asks), ((), (1_000, 2_000)), {})


def test_snapshot_supports_filled_quantity_above_64_bits() -> None:
    """Repeated replacements let the filled quantity grow without limit."""
    order = (A, 7, 1), 100, (1 << 70) + 3, 3, 9, GTC, 0
    dump, totals = ((order,), ()), Totals(1, 2, 3, 1 << 100, 1 << 200, 1 << 100)
    market = MarketSnapshot(totals, 10, dump, ((50,), ()), {})
    assert decode_market(market.encode()) == market


SUMS = bytes(88)


@pytest.mark.parametrize(
    "fields",
    [
        [SUMS, 0, b""],
        [SUMS[:-1], 0, b"", b""],
        [SUMS, b"", b"", b""],
        [SUMS, 0, bytes(98), b""],
        [SUMS, 0, b"", bytes(100)],
        7,
    ],
)
def test_malformed_snapshot_is_rejected(fields: object) -> None:
    with pytest.raises(EncodingError, match="a market snapshot must be"):
        decode_market(encode(fields))  # type: ignore[arg-type]


def test_bit_flips_in_snapshot_raise_only_encoding_error() -> None:
    engine = MatchingEngine(market())
    for key, command in random_commands(SeededRandom(1), 12, resting=True):
        engine.apply(key, command)
    data = engine.snapshot()
    assert engine.resting_count > 3
    assert count_refused(decode_market, data, EncodingError)
