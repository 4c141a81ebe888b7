"""Fuzz targets for the ledger, extended checkpoints and market revisions.

Most of these inputs are certified by a quorum or come from the peer's own store, so their encoding
need not be canonical. But accepted input must be usable: no later step may raise on it.
"""

from base64 import b64encode
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from itertools import pairwise

from support.message_examples import LEDGER_BLOCK, SEALED, UPGRADED, WITNESSES
from support.store_files import folder_in_memory

from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, SELL, Placement
from gossipbook.book.snapshot import decode_market
from gossipbook.errors import EncodingError, HistoryForgotten, RemoteError, UsageError
from gossipbook.finality.replica.history.missed_orders import MissedOrders
from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.genesis import Funds, Genesis, Market, time_at
from gossipbook.ledger.query import Query, Reading
from gossipbook.ledger.rows import MAX_ROWS, Rows, encode_rows
from gossipbook.ledger.tree import Roots, block_id, decode_block, pack_references
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.extension import MARKER, Extension
from gossipbook.storage.restoring import new_replica
from gossipbook.storage.sqlite.ledger_salvage import PAGE_BYTES, salvage_blocks
from gossipbook.util.encoding import MAX_INTEGER, decode, encode
from gossipbook.util.merkle import hash_bytes

OWNER = WITNESSES[0].author
EXTENDED = UPGRADED.checkpoints[-1]
ROWS = decode_block(LEDGER_BLOCK.data)[1]
FUNDED = Market(
    "AAA",
    funds={OWNER: Funds(quantity=5), None: Funds(cash=500)},
    opens=time_at(1_000),
    closes=time_at(1 << 41),
)


ITEMS = Market("ITEM/*", family=True)
SLOTS = Market("CPU/*", every=timedelta(minutes=1), ahead=2, funds=FUNDED.funds)
SLOT_NAMES = b"1970-01-01T00:01", b"1970-01-01T00:02"


def traded(market: Market, *labels: bytes, expires_ms: int = 0) -> bytes:
    """Return a market's checkpoint section after a trade and a resting order with each label."""
    engine, buyer = MatchingEngine(market), WITNESSES[1].author
    for seq, label in enumerate(labels):
        offer = Placement(0, SELL, 100, 5, GTC, expires_ms, label=label)
        engine.apply((OWNER, seq, 0), offer, 1_000)
        engine.apply((buyer, seq, 0), offer._replace(side=BUY, quantity=2), 1_000)
    return engine.snapshot()


TRADED = traded(FUNDED, b"")
"""The checkpoint section of the market ``FUNDED``, containing a resting order and holdings."""
TRADED_SLOTS = traded(SLOTS, SLOT_NAMES[0] + b" job", SLOT_NAMES[1], expires_ms=60_000)


def rows(data: bytes) -> None:
    """Check that a block's trades are readable, and survive an encoding round trip."""
    try:
        found = Rows.decode(data)
        columns = found.columns
    except EncodingError:
        return
    assert 0 < found.count <= MAX_ROWS, "too many trades for a block"
    filled = columns if columns.maker_labels else columns[:-2]
    assert {len(column) for column in filled} == {found.count}
    places = sorted({0, found.count // 2, found.count - 1})
    for place, trade in zip(places, map(found.trade, places), strict=True):
        for author in (trade.taker.author, trade.maker.author):
            assert place in found.places_of(author)
        if suffix := found.market._suffix_of(trade.market):
            assert place in found.places_in(suffix)
    if max(map(max, columns[2:-2])) <= MAX_INTEGER:
        again = Rows.decode(encode_rows(found.market, found.first, columns))
        assert (again.market, again.first, again.columns) == (found.market, found.first, columns)


def block(data: bytes) -> None:
    """Check that blocks are encoded canonically, and that their children cover consecutive
    trades."""
    try:
        children, encoded = decode_block(data)
    except EncodingError:
        return
    again = encode([pack_references(children), encoded])
    assert again == data, "accepted a non-canonical encoding"
    _check_references(children)


def _check_references(references: Roots) -> None:
    assert all(span.first < span.end for _, _, span in references), "a reference to no trades"
    for older, newer in pairwise(references):
        assert older.span.end == newer.span.first, "a reader would skip or repeat trades"
        assert older.rank > newer.rank


def extension(data: bytes) -> None:
    """Check that a checkpoint extension is encoded canonically, and is usable in a checkpoint.
    ``data`` omits the leading ``MARKER``.
    """
    try:
        found = Extension.decode(MARKER + data)
    except EncodingError:
        return
    assert found.encode() == MARKER + data, "accepted a non-canonical encoding"
    for ledger in found.ledgers:
        _check_references(ledger.roots)
    _use(replace(EXTENDED, parts=(*EXTENDED.parts[:-1], MARKER + data)))


def checkpoint(data: bytes) -> None:
    """Check that a replica can start from any checkpoint that passes ``check``."""
    try:
        found = Checkpoint.decode(data)
    except RemoteError:
        return
    assert Checkpoint.decode(found.encode()) == found, "the stored form does not round-trip"
    _use(found)


def metadata(data: bytes) -> None:
    """Check that arbitrary local metadata of a checkpoint is usable or ignored, and never fatal."""
    assert _use(replace(EXTENDED, beside=data)), "local metadata makes a checkpoint invalid"


def _use(found: Checkpoint) -> bool:
    """Load and store a checkpoint as a peer does. Return whether it passed ``check``."""
    try:
        found.check(SEALED)
    except RemoteError:
        return False
    replica = SealedReplica(SEALED, checkpoint=found, owner=OWNER)
    for market, totals in zip(replica.genesis.markets, found.totals, strict=True):
        reading = Reading(replica.queries.ledger(market.symbol), Query())
        with suppress(HistoryForgotten):
            while reading.advance() is not None:
                reading.supply(None)
        end = Reading(replica.queries.ledger(market.symbol), Query(start=totals.trades))
        assert end.advance() is None and end.page.next == totals.trades, "wrong ledger length"
        roots = replica.queries.ledger(market.symbol).roots
        assert not roots or roots[-1].span.end == totals.trades, "wrong ledger length"
    replica.pruned_history.note_trades(Rows.decode(ROWS))
    stored = Checkpoint.decode(replica.checkpointer.to_store(found).encode())
    again = SealedReplica(SEALED, checkpoint=stored, owner=OWNER).checkpointer.to_store(stored)
    assert again.beside == stored.beside, "the stored form does not round-trip"
    return True


def holdings(data: bytes) -> None:
    """Check that a checkpoint's holdings are canonical, and that an engine preserves them."""
    part = encode([*decode(TRADED, max_size=len(TRADED))[:4], data])
    try:
        found = decode_market(part)
    except EncodingError:
        return
    engine = MatchingEngine(FUNDED, begin=part)
    assert found.encode() == part == engine.snapshot(), "accepted a non-canonical encoding"
    assert all(engine.available(author) is not None for author in found.holdings)


def family(data: bytes) -> None:
    """Check that the labels and slot totals of a market's section are canonical, and that an engine
    can hash them, read them and pass them on. ``data`` is the section's last item.
    """
    *fields, _ = decode(TRADED_SLOTS, max_size=len(TRADED_SLOTS))
    part = encode([*fields, 0]).removesuffix(encode(0)) + data
    try:
        found = decode_market(part)
    except EncodingError:
        return
    if found.holdings:  # a byte string, which has a target of its own
        return
    assert found.encode() == part, "accepted a non-canonical encoding"
    for market in FUNDED, ITEMS, SLOTS:
        engine = MatchingEngine(market, begin=part)
        assert engine.digest() == engine.successor().digest() and str(engine.book().orders)
        assert decode_market(engine.snapshot()).labels == found.labels, "a label is lost"
    for slot, authors in decode_market(engine.snapshot()).slots.items():
        assert authors == found.slots[slot]
        assert all(engine.available(author, 0, slot) is not None for author in authors)


def missed(data: bytes) -> None:
    """Check that a decoded ``MissedOrders`` record (orders that closed while the peer was offline)
    can be encoded again, and gives each order a final status.
    """
    try:
        found = MissedOrders.decode(data, OWNER)
    except EncodingError:
        return
    assert MissedOrders.decode(found.encode(), OWNER).encode() == found.encode()
    found.note(Rows.decode(ROWS))
    statuses = found.statuses()
    assert len(statuses) == len(found.orders)
    assert all(found.includes(status.order_id) and status.final for status in statuses)


def revisions(data: bytes) -> None:
    """Check that comments in a network file with a valid checksum never change the network."""
    comments = [f"# {line}".strip() for line in data.decode(errors="replace").split("\n")]
    lines = ["gossipbook network 1", "# sealed", f"id {SEALED.network_id.hex()}", *comments]
    lines += ["genesis", b64encode(SEALED.encode()).decode()]
    checksum = hash_bytes(b"gossipbook/1 network file", "\n".join(lines).encode()).hex()[:16]
    with folder_in_memory() as folder:
        (folder / "given").write_text("\n".join([*lines, f"end {checksum}"]), encoding="utf-8")
        try:
            found = Genesis.load(folder / "given")
        except UsageError as error:
            assert "checksum" not in str(error) or not data.isascii() or b"\r" in data, error
            return
        assert found.encode() == SEALED.encode(), "a comment changes the network"
        found.save(folder / "saved")
        assert Genesis.load(folder / "saved").revisions == found.revisions, "a revision is lost"
    new_replica(found).expected_genesis  # noqa: B018


def salvage(data: bytes) -> None:
    """Check that every block salvaged from a corrupt ledger file has a valid hash and time."""
    with folder_in_memory() as folder:
        (folder / "ledger").write_bytes(data.ljust(PAGE_BYTES, b"\1") + data)
        for found in salvage_blocks(folder / "ledger"):
            assert found.id == block_id(found.data), "a block does not match its hash"
            assert -MAX_INTEGER - 1 <= found.time_ms <= MAX_INTEGER, "a time that SQLite refuses"
