"""The test vectors for the upgrade seal, market table and ledger in docs/reference/wire.md.

Each is derived from the specification with cbor2 and BLAKE3 alone, and compared with what a replica
computes from the same entries.
"""

from struct import pack
from typing import Any

import cbor2
import pytest
from blake3 import blake3
from compatibility.vectors.wire_page import BLOCKS
from reference.authors import START_MS
from support import message_examples as examples

from gossipbook.finality.messages import encode_message
from gossipbook.genesis import Market, time_at
from gossipbook.gossip.overlay.pings import Ping
from gossipbook.gossip.overlay.status_flags import StatusFlag, flags_in, ping_token
from gossipbook.ledger.rows import Rows
from gossipbook.ledger.tree import decode_block, pack_references, unpack_references
from gossipbook.log.entry import NO_OP_APPROVAL
from gossipbook.log.seal import Seal
from gossipbook.replica.approval_payload import SignedListing, decode_approval, encode_listing
from gossipbook.replica.extension import Extension

ALICE, BOB, NETWORK = BLOCKS["alice"], BLOCKS["bob"], BLOCKS["sealed-network-id"]
AAA, BBB = [b"AAA", b"1", b"1", 0], [b"BBB", b"1", b"1", 0]
FINER_AAA = [b"AAA", b"0.5", b"1", 0]
ZEROS = [0, b""]


def tagged_hash(tag: str, data: bytes) -> bytes:
    return blake3(bytes([len(tag)]) + tag.encode() + data).digest()


def sums(lots: int, *other_markets: bytes) -> bytes:
    """Return the encoded totals after Alice has bought `lots` of AAA from Bob at 100 ticks."""
    quantity, value = lots.to_bytes(16), (100 * lots).to_bytes(32)
    rows = BOB + bytes(16) + quantity + bytes(32) + value
    rows += ALICE + quantity + bytes(16) + value + bytes(32)
    return cbor2.dumps([0, START_MS, rows, *other_markets])


def reference(block: bytes, rank: int, *span: int) -> bytes:
    return tagged_hash("gossipbook/1 ledger block", block) + pack(">B5Q", rank, *span)


def derived() -> dict[str, bytes]:
    """Return the vectors by name, derived from the specification."""
    alice, bob = examples.LATER_AUTHORS
    logs = BOB + (4).to_bytes(8) + bob.entries[3].id + ALICE + (4).to_bytes(8) + alice.entries[3].id
    digest = tagged_hash("gossipbook/1 trade sums", NETWORK + (1).to_bytes(8) + sums(2))
    columns: dict[str, Any] = {
        "taker": ZEROS,
        "maker": [1, b""],
        "position": [2, bytes([0, 1])],
        "time": [START_MS + 3_000, pack(">2H", 0, 300)],
        "command seq": [1, bytes([0, 1])],
        "command index": ZEROS,
        "taker seq": ZEROS,
        "taker index": ZEROS,
        "maker seq": ZEROS,
        "maker index": ZEROS,
        "price": [100, b""],
        "quantity": [1, b""],
        "side": [1, b""],
        "limit": [0, bytes([100, 0])],
        "taker expires": ZEROS,
        "maker expires": ZEROS,
    }
    rows = cbor2.dumps([AAA, 1, 2, BOB + ALICE, *columns.values()])
    block = cbor2.dumps([b"", rows])
    root = reference(block, 0, 1, 3, 4, START_MS + 3_000, START_MS + 5_000)
    columns |= {"position": [4, b""], "time": [START_MS + 6_000, b""]}
    columns |= {"command seq": [4, b""], "limit": [99, b""]}
    parent = cbor2.dumps([root, cbor2.dumps([AAA, 3, 1, BOB + ALICE, *columns.values()])])
    origin, ledgers = [START_MS + 2_000, START_MS + 1_500], [[1, 2, root], [0, 0, b""]]
    extension = [1, [BBB], [[ALICE, FINER_AAA, AAA]], sums(4, b""), origin, ledgers]
    return {
        "ping-with-flags": cbor2.dumps([8, 24 * 2**44 + 7, START_MS * 1_000]),
        "GetBlock": cbor2.dumps([27, root[:32]]),
        "Block": cbor2.dumps([28, root[:32], block]),
        "new-market": cbor2.dumps([4, BBB, 0]),
        "finer-market": cbor2.dumps([4, FINER_AAA, 1]),
        "upgrade-request": cbor2.dumps([5, 1]),
        "upgrade-seal": cbor2.dumps([2, BLOCKS["seal-id"], START_MS + 5_000, logs, [1, 0, digest]]),
        "extension": b"\0" + cbor2.dumps(extension),
        "rows": rows,
        "block": block,
        "reference": root,
        "parent-reference": reference(parent, 1, 1, 4, 5, START_MS + 3_000, START_MS + 7_000),
    }


@pytest.mark.parametrize("name", derived())
def test_vector_follows_specification(name: str) -> None:
    assert BLOCKS[name] == derived()[name]


def test_ping_message_encodes_status_flags_in_its_token_field() -> None:
    token = ping_token(StatusFlag.TUNNELS | StatusFlag.RELAY, 7)
    assert encode_message(Ping(token, START_MS * 1_000)) == BLOCKS["ping-with-flags"]
    assert (flags_in(token), flags_in(7)) == (8 + 16, 0)


def test_approvals_round_trip() -> None:
    new, finer = Market("BBB"), Market("AAA", tick_size="0.5")
    assert encode_listing(new, examples.SEALED) == BLOCKS["new-market"]
    assert encode_listing(finer, examples.SEALED) == BLOCKS["finer-market"]
    assert decode_approval(BLOCKS["new-market"]) == SignedListing(new, None)
    assert decode_approval(BLOCKS["finer-market"]) == SignedListing(finer, 0)
    assert BLOCKS["upgrade-request"] == NO_OP_APPROVAL


def test_upgrade_seal_round_trips() -> None:
    seal = Seal.decode(BLOCKS["upgrade-seal"], NETWORK)
    assert seal == examples.UPGRADE_SEAL and seal.encode() == BLOCKS["upgrade-seal"]
    assert seal.id == tagged_hash("gossipbook/1 seal", NETWORK + BLOCKS["upgrade-seal"])


def test_replica_produces_the_documented_checkpoint_and_ledger_bytes() -> None:
    first, second, third = examples.UPGRADED.checkpoints[1:]
    assert first.extension is None and first.parts[-1] == BLOCKS["market-part"]
    assert len(second.parts) == 4 and second.parts[-1] == BLOCKS["extension"]
    assert Extension.decode(BLOCKS["extension"]).encode() == BLOCKS["extension"]
    block, parent = examples.UPGRADED.unwritten
    assert block.data == BLOCKS["block"] and decode_block(block.data) == ((), BLOCKS["rows"])
    assert decode_block(parent.data)[0] == unpack_references(BLOCKS["reference"])
    assert third.extension is not None
    assert pack_references(third.extension.ledgers[0].roots) == BLOCKS["parent-reference"]


def test_ledger_rows_decode_to_trades() -> None:
    rows = Rows.decode(BLOCKS["rows"])
    trades = [rows.trade(index) for index in range(rows.count)]
    assert rows.first == 1
    assert [(trade.taker, trade.maker, trade.price, trade.quantity) for trade in trades] == [
        (("AAA", BOB, seq, 0), ("AAA", ALICE, 0, 0), 100, 1) for seq in (1, 2)
    ]
    assert [trade.time for trade in trades] == [time_at(START_MS + ms) for ms in (3_000, 3_300)]
