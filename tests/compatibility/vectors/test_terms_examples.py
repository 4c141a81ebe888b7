"""The test vectors for funds and hours in docs/reference/wire.md, derived from the specification
with cbor2.
"""

from datetime import UTC, datetime

import cbor2
from compatibility.vectors.wire_page import BLOCKS

from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, SELL, Placement
from gossipbook.book.snapshot import decode_market
from gossipbook.finality.replica.revisions.revising import revised
from gossipbook.genesis import HALTED, Funds, Genesis, Market
from gossipbook.identity import Keypair
from gossipbook.replica.approval_payload import encode_listing
from gossipbook.replica.member_changes import Replace
from gossipbook.util.encoding import encode

ALICE, BOB = BLOCKS["alice"], BLOCKS["bob"]
NEW_KEY = Keypair.from_seed(b"\3" * 32).peer_id
OPENS_MS, CLOSES_MS = 1_767_225_600_000, 1_767_229_200_000
MARKET = Market(
    "AAA",
    tick_size="0.5",
    funds={ALICE: Funds(quantity=5), None: Funds(cash=500)},
    opens=datetime(2026, 1, 1, 0, tzinfo=UTC),
    closes=datetime(2026, 1, 1, 1, tzinfo=UTC),
)


def test_market_with_funds_and_hours_round_trips() -> None:
    rows = bytes(32) + (1_000).to_bytes(8) + bytes(8) + ALICE + bytes(8) + (5).to_bytes(8)
    data = BLOCKS["funded-market"]
    assert data == cbor2.dumps([b"AAA", b"0.5", b"1", 0, OPENS_MS, CLOSES_MS, rows])
    assert encode(MARKET.fields()) == data and Market.read_strictly(cbor2.loads(data)) == MARKET


def test_holdings_match_vector_after_trade_and_key_replacement() -> None:
    rows = [
        BOB + BOB + (-200).to_bytes(32, signed=True) + (2).to_bytes(32),
        ALICE + bytes(96),
        NEW_KEY + ALICE + (200).to_bytes(32) + (-2).to_bytes(32, signed=True),
    ]
    assert BLOCKS["holdings"] == b"".join(sorted(rows))
    engine = MatchingEngine(MARKET)
    engine.apply((ALICE, 0, 0), Placement(0, SELL, price=100, quantity=2, order_type=GTC), OPENS_MS)
    assert len(cbor2.loads(engine.snapshot())) == 4
    engine.apply((BOB, 0, 0), Placement(0, BUY, price=100, quantity=2, order_type=GTC), OPENS_MS)
    replaced = [Replace(ALICE, NEW_KEY)]
    part = revised(engine.snapshot(), MARKET, MARKET, sealed_ms=OPENS_MS, replaced=replaced)
    assert cbor2.loads(part)[1:] == [1, b"", b"", BLOCKS["holdings"]]
    assert decode_market(part).encode() == part
    assert MatchingEngine(MARKET, begin=part).available(NEW_KEY) == Funds(quantity=3, cash=100)


def test_rejections_for_hours_and_funds_have_the_documented_codes() -> None:
    engine = MatchingEngine(MARKET)
    for seq, time_ms in enumerate((OPENS_MS - 1, OPENS_MS)):
        engine.apply(
            (ALICE, seq, 0), Placement(0, SELL, price=100, quantity=6, order_type=GTC), time_ms
        )
    assert engine.outcome_codes() == bytes([24, 25])


def test_patient_market_and_its_halt_round_trip() -> None:
    market = Market("AAA", closes=MARKET.closes, patient=True)
    data = BLOCKS["patient-market"]
    assert data == cbor2.dumps([b"AAA", b"1", b"1", 0, 0, CLOSES_MS, b"", 0, 1])
    assert encode(market.fields()) == data and Market.read_strictly(cbor2.loads(data)) == market
    halted = Market("AAA", closes=HALTED, patient=True)
    genesis = Genesis("test", [market], witnesses=[ALICE])
    assert BLOCKS["patient-halt"] == cbor2.dumps([4, [b"AAA", b"1", b"1", 0, 0, 1, b"", 0, 1], 1])
    assert encode_listing(halted, genesis) == BLOCKS["patient-halt"]
