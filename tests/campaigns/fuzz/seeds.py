"""The seed corpus: valid inputs for each fuzz target.

The seeds are the examples of ``docs/reference/wire.md``, the pool's presigned entries, and scripts
that reach the protocol's longer code paths.
"""

import io
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace
from datetime import timedelta
from functools import cache
from pathlib import Path

from campaigns.fuzz.ledger_targets import (
    EXTENDED,
    FUNDED,
    ITEMS,
    OWNER,
    ROWS,
    SLOT_NAMES,
    SLOTS,
    TRADED,
    TRADED_SLOTS,
)
from campaigns.fuzz.pool import pool_of
from campaigns.fuzz.scenarios import scripts
from campaigns.fuzz.script import ATTACKERS, MEMBERS_ONLY
from campaigns.fuzz.targets import CACHE_STAMP
from reference.authors import GENESIS
from support.message_examples import (
    CERTIFICATE,
    CHECKPOINT,
    EXAMPLES,
    PROOF,
    PROPOSAL,
    RUN,
    SEAL,
    SEALED,
    STATE_VOTES,
    UPGRADE_SEAL,
    UPGRADED,
    WITNESSES,
)
from support.old_replicas import OldReplica
from support.scenario import trade
from support.tiny_windows import tiny_windows

import gossipbook as gb
from gossipbook.book.annotated import EntryCommands
from gossipbook.book.holdings import inherited, pack_holdings
from gossipbook.book.order_types import IOC, POST_ONLY
from gossipbook.book.payload import BUY, SELL, Cancellation, Placement, Replacement, encode_payload
from gossipbook.book.snapshot import decode_market
from gossipbook.book.trade_columns import TradeColumns
from gossipbook.finality.continuation.last_word import LastWord
from gossipbook.finality.messages import encode_message
from gossipbook.identity import Keypair
from gossipbook.ledger.rows import encode_rows
from gossipbook.ledger.tree import Segment, Span, append, block_id, pack_references
from gossipbook.log.entry import encode_run
from gossipbook.log.seal import Seal, SealId, pack_votes
from gossipbook.randomness import SeededRandom
from gossipbook.replica.approval_payload import encode_listing
from gossipbook.replica.extension import Approval, MarketLedger
from gossipbook.storage.sqlite.cache_file import write_cache
from gossipbook.storage.tape import write_tape
from gossipbook.transport import join_frames
from gossipbook.transport.framing import framed
from gossipbook.transport.handshake import Hello, encode_proof, encode_refusal
from gossipbook.util.encoding import decode, encode

ORDERS = (
    Placement(0, BUY, price=100, quantity=3, order_type=POST_ONLY, expires_ms=1 << 40),
    Placement(1, SELL, price=0, quantity=3, order_type=IOC),
    Cancellation(0, target_seq=1_000, target_index=255),
    Replacement(1, target_seq=0, target_index=1, price=99, quantity=0, reduce_by=2),
    Replacement(
        1, target_seq=0, target_index=1, price=0, quantity=0, reduce_by=0, expires_ms=1 << 41
    ),
)
"""One command of each form that does not occur in the presigned logs."""

CAPPED = replace(FUNDED, max_open_orders=1)

ADDRESSES = (
    b"203.0.113.5:7000",
    b":7000",
    b"0.0.0.0:1",
    b"[::]:65535",
    b"[2001:db8::5]:7000",
    b"[fe80::1%eth0]:80",
    b"localhost:7000",
    b"example.org:00080",
    b"127.0.0.1:7000",
    "b\u00fccher.example:7000".encode(),
)


WEB_ORDERS = (
    b'{"market": "TEA", "side": "buy", "price": "9.50", "quantity": 3}',
    b'{"market":"TEA","side":"sell","quantity":"1e2","type":"market"}',
    b'{"market": "TEA", "side": "buy", "price": 0.1, "quantity": 1, "time_in_force": "ioc"}',
    b'{"market":"TEA","side":"buy","price":5,"quantity":1,"post_only":true,"expires_s":1.5}',
)

TIMES = (
    b"2030-01-31",
    b"2030-01-31T17:30:00.250+01:00",
    b"2030-01-31 16:30:00 UTC",
    b"20300131T1730-0530",
    b"2030-W05-4t16z",
)

TOML_DOCUMENTS = (
    b'name = "a.b # c"  # it\'s\n[[markets]]\nfunds = { cash = 1_000, quantity = "0.5" }\n',
    b"a.b.'c.d' = [[1.5, 2.5], [true]]\nopens = 2030-01-31T17:30:00+01:00\n",
    b'a = """' + b"x." * 40 + b'\\"""""\n' + b"b = '''\n" + b"y." * 40 + b"''''\n",
)

REVISIONS = (
    b"revision BBB 0.01 5 allow",
    b"revision AAA 0.001 0.5 cancel-both\nrevision AAA 0.0001 0.5 cancel-both",
    b"a comment\nrevision BBB 1e2 1 cancel-resting\nrevision CCC 1 1 allow",
    b"revision BBB 0.5 1 allow\nhours 1767225600000 1767229200000\nfunds * 5 500.5",
    b"revision AAA 1 1 allow\nfunds %b 5 0\nhours 0 1" % OWNER.hex().encode(),
    b"revision AAA 1 1 allow\nmax-open-orders 10000",
    b"revision ITEM/* 1 1 allow\nfamily 0 0 0\nrevision * 1 1 allow",
    b"revision CPU/* 1 1 allow\ncap 5\nfamily 900000 96 1000\nfunds * 8 500",
)


@cache
def seeds(target: str) -> tuple[bytes, ...]:
    """Return a target's seeds, which are the same in every process."""
    return tuple(dict.fromkeys(_SEEDS[target]()))


def write_seeds(target: str, folder: Path) -> None:
    """Write a target's seeds into a libFuzzer corpus folder."""
    folder.mkdir(parents=True, exist_ok=True)
    for number, data in enumerate(seeds(target)):
        (folder / f"seed-{number:03}").write_bytes(data)


# -------------------------------------------------------------------- by target


def _messages() -> Iterator[bytes]:
    return map(encode_message, EXAMPLES)


def _runs() -> Iterator[bytes]:
    yield RUN
    pool = pool_of(GENESIS, ATTACKERS)
    for author in pool.authors:
        for branch in range(4):
            entries = pool.entries_of(author, branch)
            yield from (encode_run(entries), encode_run(entries[:1]), encode_run(entries[-2:]))


def _proofs() -> Iterator[bytes]:
    assert PROOF is not None
    yield PROOF.encode()
    pool = pool_of(GENESIS, ATTACKERS)
    for author in pool.authors:
        yield from pool.proofs[author]


def _geneses() -> Iterator[bytes]:
    yield GENESIS.encode()
    yield MEMBERS_ONLY.encode()
    market = gb.Market("BTC-USD", tick_size="0.01", lot_size="0.0001", self_trade="cancel-both")
    markets = [market, gb.Market("X", lot_size=1_000)]
    genesis = gb.Genesis(
        "d\u00e9mo", markets, witnesses=[WITNESSES[0].author], checkpoint_every=300
    )
    yield genesis.encode()
    end = gb.Continued((bytes(32), bytes(32)), 8, 7, bytes(32), bytes(32), 3, bytes(32))
    yield genesis.changed(continues=end).encode()
    yield gb.Genesis(
        "terms", [FUNDED, gb.Market("X", closes=gb.HALTED)], [OWNER], witnesses=[OWNER]
    ).encode()
    yield gb.Genesis(
        "caps", [CAPPED, gb.Market("X", max_open_orders=2**32 - 1)], [OWNER], witnesses=[OWNER]
    ).encode()
    patient = [replace(CAPPED, patient=True), gb.Market("X", patient=True)]
    yield gb.Genesis("patient", patient, [OWNER], witnesses=[OWNER]).encode()
    families = [ITEMS, SLOTS, gb.Market("*", family=True), gb.Market("CPU/spot")]
    yield gb.Genesis("families", families, [OWNER], witnesses=[OWNER]).encode()


def _statements() -> Iterator[bytes]:
    first, second, third = (bytes([number]) * 32 for number in (1, 2, 3))
    names = [[0, first, 1, b"ann"], [0, third, 2, b"Ann"], [2, second, 1, b"b.c"]]
    successions = [[1, first, 1, second], [1, second, 2, first], [3, third, 0, b""]]
    for rows in ([], names, successions, [*names, *successions, [4, first, 1, b""]]):
        yield encode([6, *rows])


def _listings() -> Iterator[bytes]:
    for size in ("0.01", "5", "1000"):
        for policy in ("allow", "cancel-both"):
            market = gb.Market("SOL" if policy == "allow" else "AAA", size, size, policy)
            yield from (encode_listing(market, GENESIS), encode([3, market.fields()]))
    for changes in ({}, {"tick_size": "0.5"}, {"funds": None}, {"opens": None, "closes": None}):
        yield encode_listing(replace(FUNDED, **changes), GENESIS)
    for market in CAPPED, ITEMS, SLOTS, replace(SLOTS, offset=timedelta(seconds=7), funds=None):
        yield encode_listing(market, GENESIS)


def _approvals() -> Iterator[bytes]:
    other = WITNESSES[1].author
    level_1 = [0, other, 1], [1, other], [2, OWNER, other], [4, FUNDED.fields(), 1], [5, 2]
    level_2 = [7, other], [8, b"BBB"], [9, OWNER], [4, CAPPED.fields(), 1]
    return map(encode, [*level_1, *level_2, [4, SLOTS.fields(), 0]])


def _holdings() -> Iterator[bytes]:
    traded = decode_market(TRADED).holdings
    yield pack_holdings(traded)
    for new in (WITNESSES[1].author, Keypair.from_seed(b"\x09" * 32).peer_id):
        yield pack_holdings(inherited(traded, FUNDED, old=OWNER, new=new, active=()))


def _last_words() -> Iterator[bytes]:
    keypair = Keypair.from_seed(b"\x01" * 32)
    for number, view in ((0, 0), (1, 0), (7, 1), (812, 3), (1 << 40, 9)):
        last_word = LastWord(keypair.peer_id, number, SealId(bytes(32)), view, SealId(bytes(32)))
        yield str(last_word.signed_by(keypair, bytes(32))).encode()


def _payloads() -> Iterator[bytes]:
    yield encode_payload(ORDERS)
    yield encode_payload(ORDERS, client_ids=[7, 7, 0, 1 << 62, 8])
    pool = pool_of(GENESIS, ATTACKERS)
    for author in pool.authors:
        for branch in range(4):
            yield from (entry.payload for entry in pool.entries_of(author, branch))


def _annotated_payloads() -> Iterator[bytes]:
    for digest in 0, 7, 2**32 - 1:
        yield encode([encode_payload(ORDERS, [7] * len(ORDERS)), [digest] * len(ORDERS)])
    for suffix in b"", b"sword", SLOT_NAMES[0]:
        offer = Placement(0, SELL, 5, 1, POST_ONLY, 60_000, label=suffix + " jöb 7".encode())
        changes = [command._replace(target_seq=1, label=suffix) for command in ORDERS[2:]]
        commands = [ORDERS[0], offer, ORDERS[1]._replace(side=BUY, label=suffix), *changes]
        for digests in [], [7] * len(commands):
            yield EntryCommands(commands, [7] * len(commands), digests).encode()[1]


def _family_fields() -> Iterator[bytes]:
    labels, slots = decode(TRADED_SLOTS, max_size=len(TRADED_SLOTS))[-1]
    return map(encode, ([labels, slots], [b"", slots[:1]], [b"\nsword j\xc3\xb6b", []]))


def _seals() -> Iterator[bytes]:
    yield SEAL.encode()
    yield UPGRADE_SEAL.encode()
    yield replace(UPGRADE_SEAL, level=2, totals_since=0, totals_digest=bytes(32)).encode()
    yield pack_votes(CERTIFICATE)
    yield pack_votes([PROPOSAL])
    yield pack_votes(STATE_VOTES)
    pool = pool_of(GENESIS, ATTACKERS)
    proofs = [pool.proofs[author][0] for author in pool.authors[:2]]
    yield Seal.make(GENESIS.network_id, 2, SEAL.id, 0, SEAL.logs[:1], proofs[:1]).encode()
    yield Seal.make(GENESIS.network_id, 2, SEAL.id, 0, ()).encode()


def _tapes() -> Iterator[bytes]:
    for orders, witnesses in ((0, 0), (2, 0), (5, 0), (3, 1)):
        genesis = gb.Genesis("scenario", [gb.Market("ONE"), gb.Market("TWO")])
        cluster = gb.sim.Cluster(genesis, peers=2, seed=1, witnesses=witnesses)
        cluster.run_for(1)
        trade(cluster, orders, at=[0, 1])
        cluster.run_until_converged()
        peer = cluster.peers[0]
        file = io.BytesIO()
        entries, seals = peer.replica.merged_entries(), peer.final_seals
        write_tape(file, cluster.genesis, entries, seals=seals, book_root=peer.root)
        yield file.getvalue()
    file, later = io.BytesIO(), WITNESSES[0].branch(2).write()
    write_tape(file, SEALED, [later], checkpoint=CHECKPOINT, book_root=bytes(32))
    yield file.getvalue()
    file = io.BytesIO()
    write_tape(file, SEALED, [], checkpoint=EXTENDED, book_root=bytes(32))
    yield file.getvalue()


def _trade_rows() -> Iterator[bytes]:
    yield ROWS
    takers, makers = [OWNER] * 3, [author.author for author in (*WITNESSES, WITNESSES[1])]
    for spread in (1, 1 << 8, 1 << 16, 1 << 40):  # each width of a column
        columns = TradeColumns(takers, makers, *[[7, 7 + spread, 8]] * 14)
        yield encode_rows(SEALED.markets[0], spread, columns._replace(taker_sides=[0, 1, 0]))
    for market, suffix in (SEALED.markets[0], b""), (ITEMS, b"sword"), (SLOTS, SLOT_NAMES[0]):
        labels = [suffix + b" job", suffix, suffix], [suffix, suffix, suffix + b" rack 7"]
        columns = TradeColumns(takers, makers, *[[1, 0, 1]] * 14, *labels)
        yield encode_rows(market.without_terms(), 0, columns)


def _blocks() -> Iterator[bytes]:
    segments = [Segment(Span(first, first + 2, first + 3, 5, 6), ROWS) for first in range(0, 16, 2)]
    return (block.data for block in append((), segments, sealed_ms=7)[1])


def _extensions() -> Iterator[bytes]:
    extension = EXTENDED.extension
    assert extension is not None
    totals = [MarketLedger(total.trades, total.commands) for total in EXTENDED.totals]
    variants = extension, extension._replace(approvals=()), extension._replace(ledgers=(*totals,))
    outdated = Approval(OWNER, CAPPED, FUNDED, is_outdated=True)
    variants += (
        extension._replace(level=1, revisions=(FUNDED, replace(FUNDED, closes=None))),
        extension._replace(level=2, revisions=(FUNDED, CAPPED), approvals=(outdated,)),
    )
    return (variant.encode()[1:] for variant in variants)


def _checkpoints() -> Iterator[bytes]:
    yield from (checkpoint.encode() for checkpoint in UPGRADED.checkpoints)
    yield replace(EXTENDED, beside=next(_local_metadata())).encode()


def _missed() -> Iterator[bytes]:
    """Yield encoded ``MissedOrders`` records for each order type, with a cancellation and a
    replacement.
    """
    changes = [b"9 7 0 0 0 0 0 0 0", b"9 8 0 5 1 101 4 0 0"]
    for order_type in range(4):
        orders = [b"0 0 0 100 5 %d 0 7 2 0" % order_type, b"5 1 1 99 3 %d 9 8 0 1" % order_type]
        gap = b"1 3 %d 10 %d" % (order_type - 1, order_type % 2)
        yield encode([SEALED.markets[0].fields(), gap, orders, changes[:order_type]])
    yield encode([SLOTS.fields(), gap, orders, changes, b"%b job\n%b" % SLOT_NAMES])


def _local_metadata() -> Iterator[bytes]:
    assert EXTENDED.extension is not None
    closed = [0, 9, 0, 1, 0, b"100", b"5", b"2", b"requested", 7]
    anchors = [[b"AAA", pack_references(EXTENDED.extension.ledgers[0].roots[:1])]]
    for missed in _missed():
        yield encode([1, b"", closed, [3, 0, b"late"], encode([[missed], anchors])])
    yield encode([1, b"", [*closed, b" job"]])
    yield encode([1, b"", encode([[], [[b64encode(encode([5, 2])), b""]]])])


def _salvaged() -> Iterator[bytes]:
    """Yield ledger rows in SQLite's record format, with timestamps of 0, 1 and 2 bytes."""
    for time_type, time in ((8, b""), (1, b"\7"), (2, b"\1\0")):
        yield bytes([4, 76, time_type, 12 + 2 * 4]) + block_id(b"data") + time + b"data"
    yield bytes([6, 76, 1, 0x81, 0x80, 0]) + bytes(33)  # a row that overflows its page


def _caches() -> Iterator[bytes]:
    """Yield each record of a small cache, and the whole file."""
    with tiny_windows():
        old = OldReplica()
        old.write(old.owner, Placement(0, BUY, 1, 1, 0))
        old.trade(4)
        records = [*old.packer.summarize()]
    yield from records
    file = io.BytesIO()
    write_cache(file, CACHE_STAMP, [b"", *records])
    yield file.getvalue()


def _handshakes() -> Iterator[bytes]:
    keypair = Keypair.from_seed(b"\x01" * 32)
    for genesis in (GENESIS, MEMBERS_ONLY):
        for expected, address in ((None, None), (keypair.peer_id, b"203.0.113.5:7000")):
            hello = Hello(genesis.network_id, keypair.peer_id, bytes(32), expected, address)
            yield hello.encode()
        yield from (encode_refusal(reason, genesis.network_id) for reason in range(4))
    yield encode_proof(bytes(64))


def _join_frames() -> Iterator[bytes]:
    key = Keypair.from_seed(b"\x01" * 32).peer_id
    frames = [
        join_frames.Knock(key[:12], bytes(32)),
        join_frames.Identity(key, bytes(32), bytes(64)),
        join_frames.Request(key, bytes(8), "José", b"", bytes(64)),
        join_frames.Request(key, bytes(8), "bob", GENESIS.network_id, bytes(64)),
        join_frames.Welcome("gossipbook network 1", f"7:{key.hex()}"),
        join_frames.Waiting("ben must approve"),
        join_frames.Refusal("it was revoked"),
    ]
    return map(join_frames.encode_frame, frames)


def _streams() -> Iterator[bytes]:
    for limit in (0, 7, 63):
        for cuts in ((), (1, 2, 3), (4, 4, 9, 0, 2)):
            head = bytes([limit, len(cuts), *cuts, *[0, 1] * 8][: 2 + 2 * len(cuts) + 1])
            yield head + framed([b"", b"frame", bytes(8), bytes(64)])


def _rows() -> Iterable[bytes]:
    random = SeededRandom(2)
    return [random.bits(8 * 80).to_bytes(80, "big") for _ in range(20)]


_SEEDS: dict[str, Callable[[], Iterable[bytes]]] = {
    "encoding": lambda: [*_messages(), *_payloads()],
    "message": _messages,
    "run": _runs,
    "seal": _seals,
    "proof": _proofs,
    "genesis": _geneses,
    "listing": _listings,
    "approval": _approvals,
    "statements": _statements,
    "word": _last_words,
    "payload": _payloads,
    "annotated": _annotated_payloads,
    "row": _rows,
    "tape": _tapes,
    "handshake": _handshakes,
    "join": _join_frames,
    "invitation": lambda: [address + b"/" + b"a2" * 16 for address in ADDRESSES],
    "framing": _streams,
    "address": lambda: ADDRESSES,
    "web_order": lambda: WEB_ORDERS,
    "time": lambda: TIMES,
    "toml": lambda: TOML_DOCUMENTS,
    "rows": _trade_rows,
    "block": _blocks,
    "extension": _extensions,
    "checkpoint": _checkpoints,
    "metadata": _local_metadata,
    "holdings": _holdings,
    "family": _family_fields,
    "missed": _missed,
    "revisions": lambda: REVISIONS,
    "salvage": _salvaged,
    "cache": _caches,
    "protocol": scripts,
}
