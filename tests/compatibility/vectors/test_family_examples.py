"""The test vectors for labels, families and slots in docs/reference/wire.md.

Each is derived from the specification with cbor2 and BLAKE3 alone, and compared with what the
library computes from the same two orders.
"""

from datetime import timedelta
from struct import pack

import cbor2
import pytest
from blake3 import blake3
from compatibility.vectors.wire_page import BLOCKS
from reference.authors import START_MS
from reference.merkle import naive_root

from gossipbook.book.annotated import EntryCommands
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, SELL, Placement
from gossipbook.book.repeats import HASH_MASK, with_call_ids
from gossipbook.genesis import Funds, Market
from gossipbook.ledger.rows import encode_rows
from gossipbook.util.encoding import encode

ALICE, BOB = BLOCKS["alice"], BLOCKS["bob"]
SLOT, CLOSE_MS = b"2026-01-01T00:15", START_MS + 900_000
CPU = Market("CPU/*", every=timedelta(minutes=15), ahead=2, funds=Funds(8, 500))
OFFER = Placement(0, SELL, 9, 5, GTC, CLOSE_MS, label=SLOT)
BID = Placement(0, BUY, 9, 2, GTC, CLOSE_MS, label=SLOT + b" job-17")


def tagged(name: str, *parts: bytes) -> bytes:
    tag = f"gossipbook/1 {name}".encode()
    return bytes([len(tag)]) + tag + b"".join(parts)


def packed(values: tuple[int, ...], widths: tuple[int, ...]) -> bytes:
    return b"".join(value.to_bytes(width) for value, width in zip(values, widths, strict=True))


def derived() -> dict[str, bytes]:
    """Return the vectors by name, derived from the specification."""

    def market(funds: bytes) -> list:
        return [b"CPU/*", b"1", b"1", 0, 0, 0, funds, 0, 2, 900_000, 2, 0]

    totals = {BOB: (2, 0, 18, 0), ALICE: (0, 2, 0, 18)}
    leaves = {
        author: blake3(tagged("account", packed(row, (32,) * 4))).digest()
        for author, row in totals.items()
    }
    accounts = b"".join(author + packed(row, (16, 16, 32, 32)) for author, row in totals.items())
    sums = packed((2, 1, 0, 2, 18, 0), (8, 8, 8, 16, 32, 16))
    ask = ALICE + packed((0, 0, 9, 2, 3, 0, 0, CLOSE_MS, START_MS), (8, 2, 8, 16, 8, 8, 1, 8, 8))
    values = 0, 1, 1, START_MS, 0, 0, 0, 0, 0, 0, 9, 2, 0, 9, CLOSE_MS, CLOSE_MS, 0, 1
    columns = [[value, b""] for value in values]
    payload = cbor2.dumps([7, [0, 0, 0, 9, 2, 0, CLOSE_MS]])
    return {
        "slot-family": cbor2.dumps(market(bytes(32) + pack(">QQ", 500, 8))),
        "labelled-payload": cbor2.dumps([payload, [], [BID.label]]),
        "labelled-call": tagged("call", BOB, pack(">QB5Q", 7, 0, 0, 0, 9, 2, 0), BID.label),
        "family-level": tagged("family level", pack(">Q", 9), SLOT),
        "slots": tagged("slots", SLOT, naive_root(leaves)),
        "family-part": cbor2.dumps([sums, 1, b"", ask, [SLOT, [[SLOT, accounts]]]]),
        "labelled-rows": cbor2.dumps(
            [market(b""), 0, 1, BOB + ALICE, *columns, BID.label + b"\n" + SLOT]
        ),
    }


@pytest.mark.parametrize(("name", "data"), derived().items(), ids=derived())
def test_vector_follows_from_the_specification(name: str, data: bytes) -> None:
    assert BLOCKS[name] == data


def test_family_and_labelled_call_are_encoded_as_published() -> None:
    assert encode(CPU.fields()) == BLOCKS["slot-family"]
    assert Market.read_strictly(cbor2.loads(BLOCKS["slot-family"])) == CPU
    assert EntryCommands([BID], [7]).encode() == (2, BLOCKS["labelled-payload"])
    (marked,) = with_call_ids(BOB, [BID], [7])
    assert (marked.call_id & HASH_MASK).to_bytes(8) == BLOCKS["labelled-call.hash"][:8]


def test_trade_in_a_slot_gives_the_published_hashes_snapshot_and_rows() -> None:
    engine = MatchingEngine(CPU)
    engine.apply((ALICE, 0, 0), OFFER, START_MS)
    engine.apply((BOB, 0, 0), BID, START_MS)
    assert [key for key, _ in engine.digest().asks.items()] == [BLOCKS["family-level.hash"]]
    assert engine._slots.root() == BLOCKS["slots.hash"]
    assert engine.snapshot() == BLOCKS["family-part"]
    columns = engine.trade_columns([0], offset=0)
    assert encode_rows(CPU.without_terms(), 0, columns) == BLOCKS["labelled-rows"]
