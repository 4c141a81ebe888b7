"""The test vectors in docs/reference/wire.md match their descriptions and the code's encodings."""

import io
from base64 import b64encode
from hashlib import sha256

import cbor2
import pytest
from blake3 import blake3
from compatibility.vectors.wire_page import BLOCKS, PAGE
from nacl import bindings
from reference.authors import GENESIS, START_MS, at
from support import message_examples as examples
from support.protocol_driver import Peer, outputs_of, sent_messages

from gossipbook.book.digest import (
    account_digest,
    book_root,
    flat_digest,
    market_digest,
    order_record,
    outcomes_digest,
    queue_digest,
)
from gossipbook.book.order_types import GTC, IOC, POST_ONLY
from gossipbook.book.outcomes import NO_TOTALS, Totals
from gossipbook.book.payload import (
    BUY,
    SELL,
    Cancellation,
    Placement,
    Replacement,
    decode_calls,
    decode_payload,
    encode_payload,
)
from gossipbook.finality.continuation.last_word import LastWord
from gossipbook.finality.messages import KINDS, NUMBERS, decode_message, encode_message
from gossipbook.genesis import Genesis, Market
from gossipbook.gossip.framework.interface import DropLink, LinkId, Received
from gossipbook.gossip.overlay.pings import Pong
from gossipbook.identity import Keypair
from gossipbook.log.entry import Header, decode_run, encode_run
from gossipbook.log.fork import ForkProof
from gossipbook.log.frontier import Frontier, Head, pack_heads, unpack_heads
from gossipbook.log.seal import FinalSeal, Seal, pack_votes, unpack_votes
from gossipbook.peer.connections import FRAME_PREFIX
from gossipbook.replica.approval_payload import (
    LegacyListing,
    decode_approval,
    decode_change,
    encode_change,
)
from gossipbook.replica.checkpoint import Checkpoint, Contents
from gossipbook.replica.member_changes import Admit
from gossipbook.replica.trade_sums import TradeTotals
from gossipbook.storage.tape import TapeReader, write_tape
from gossipbook.transport.handshake import Hello, Transcript, decode_hello, decode_proof
from gossipbook.util.merkle import EMPTY_ROOT, MerkleTree

ALICE, BOB, CAROL = (Keypair.from_seed(bytes([n]) * 32).peer_id for n in (1, 2, 3))
MEMBERS = sorted([ALICE, BOB])
NETWORK = BLOCKS["network-id"]


def test_every_hex_block_is_parsed() -> None:
    assert len(BLOCKS) == PAGE.count("```hex ") == 132


def test_example_keys_derive_from_their_seeds() -> None:
    assert (BLOCKS["alice"], BLOCKS["bob"]) == (ALICE, BOB)


def test_genesis_and_network_id_match_vectors() -> None:
    genesis = Genesis.decode(BLOCKS["genesis"])
    assert genesis == Genesis("test", [Market("AAA"), Market("BBB")], start=1_767_225_600_000)
    assert genesis == GENESIS and genesis.encode() == BLOCKS["genesis"]
    markets = [[b"AAA", b"1", b"1", 0], [b"BBB", b"1", b"1", 0]]
    fields = [3, b"test", 1_767_225_600_000, markets, [], [], 0, 16_384]
    assert BLOCKS["genesis"] == cbor2.dumps(fields)
    assert genesis.network_id == NETWORK
    assert blake3(b"\x14gossipbook/1 network" + BLOCKS["genesis"]).digest() == NETWORK


def test_payloads_round_trip() -> None:
    commands = (
        Placement(0, BUY, price=6_400_001, quantity=5_000, order_type=GTC),
        Placement(1, SELL, price=0, quantity=300, order_type=IOC),
        Cancellation(0, target_seq=3, target_index=1),
        Replacement(0, target_seq=4, target_index=0, price=0, quantity=0, reduce_by=20),
    )
    assert decode_payload(BLOCKS["payload"], 2) == commands
    assert encode_payload(commands) == BLOCKS["payload"]
    ends = Placement(0, BUY, price=100, quantity=5, order_type=GTC, expires_ms=START_MS + 60_000)
    assert decode_calls(BLOCKS["payload-of-a-call"], 2) == ((ends,), (7,))
    assert encode_payload([ends], [7]) == BLOCKS["payload-of-a-call"]


def test_entry_header_id_and_signature_match_vectors() -> None:
    header = Header.decode(BLOCKS["header"])
    assert header.encode() == BLOCKS["header"]
    assert (header.author, header.seq, header.kind) == (ALICE, 1, 0)
    assert header.hlc == (1_767_225_600_000 + 1_000) * 65_536 + 1
    payload = encode_payload([Placement(0, SELL, price=6_400_002, quantity=300, order_type=GTC)])
    assert BLOCKS["entry-payload"] == payload and header.payload_size == len(payload)
    assert BLOCKS["names"] == BOB + (1).to_bytes(8)
    hashed = b"\x14gossipbook/1 payload" + BLOCKS["names"] + payload
    assert header.payload_hash == blake3(hashed).digest()
    entry_id = blake3(b"\x12gossipbook/1 entry" + NETWORK + BLOCKS["header"]).digest()
    assert header.id(GENESIS.network_id) == entry_id == BLOCKS["entry-id"]
    signed = b"gossipbook/1 entry signature\0" + entry_id
    assert len(signed) == 61
    assert bindings.crypto_sign_open(BLOCKS["signature"] + signed, ALICE) == signed


def test_run_of_consecutive_entries_round_trips() -> None:
    entries = decode_run(BLOCKS["run"], NETWORK)
    assert encode_run(entries) == BLOCKS["run"]
    assert [(entry.author, entry.seq) for entry in entries] == [(ALICE, 0), (ALICE, 1)]
    assert entries[1].prev == entries[0].id
    assert (entries[0].names, entries[1].names) == ((), ((BOB, 1),))
    assert (entries[1].id, entries[1].signature) == (BLOCKS["entry-id"], BLOCKS["signature"])


def test_fork_proof_round_trips_and_verifies() -> None:
    proof = ForkProof.decode(BLOCKS["fork-proof"], NETWORK)
    proof.check(NETWORK)
    assert (proof.author, proof.seq) == (ALICE, 1)
    assert proof.encode() == BLOCKS["fork-proof"]
    assert BLOCKS["header"] in (proof.first.header.encode(), proof.second.header.encode())


def test_head_record_round_trips() -> None:
    (head,) = unpack_heads(BLOCKS["head"])
    assert head == Head(ALICE, 2, BLOCKS["entry-id"], None)  # type: ignore[arg-type]
    assert pack_heads([head]) == BLOCKS["head"] and len(BLOCKS["head"]) == 80


def test_seal_vote_and_certificate_follow_specification() -> None:
    """Derive the vectors with cbor2, BLAKE3 and libsodium, independently of the seal code."""
    market = [b"AAA", b"1", b"1", 0]
    fields = [3, b"sealed", START_MS, [market], MEMBERS, MEMBERS, 0, 1]
    network = blake3(b"\x14gossipbook/1 network" + cbor2.dumps(fields)).digest()
    assert BLOCKS["sealed-genesis"] == cbor2.dumps(fields)
    assert BLOCKS["sealed-network-id"] == network
    assert Genesis.decode(BLOCKS["sealed-genesis"]).witnesses == tuple(MEMBERS)
    alice, bob = examples.WITNESSES
    heads = BOB + (1).to_bytes(8) + bob.entries[0].id + ALICE + (2).to_bytes(8)
    logs = heads + alice.entries[1].id
    assert BLOCKS["seal"] == cbor2.dumps([1, bytes(32), START_MS + 2_000, logs])
    seal_id = blake3(b"\x11gossipbook/1 seal" + network + BLOCKS["seal"]).digest()
    assert BLOCKS["seal-id"] == seal_id
    votes = [BLOCKS["vote"], BLOCKS["certificate"][:141], BLOCKS["certificate"][141:]]
    for vote, kind, witness in zip(votes, (0, 1, 1), (ALICE, ALICE, BOB), strict=True):
        vote_fields = (1).to_bytes(8) + bytes(4) + bytes([kind]) + seal_id
        assert vote[:77] == vote_fields + witness
        signed = b"gossipbook/1 vote\0" + network + vote_fields
        assert len(signed) == 95 and (kind or signed == BLOCKS["vote-signs"])
        assert bindings.crypto_sign_open(vote[77:] + signed, witness) == signed


def test_seal_and_certificate_round_trip() -> None:
    network = BLOCKS["sealed-network-id"]
    seal = Seal.decode(BLOCKS["seal"], network)
    assert seal.encode() == BLOCKS["seal"] and seal.id == BLOCKS["seal-id"]
    certificate = unpack_votes(BLOCKS["certificate"])
    assert pack_votes(certificate) == BLOCKS["certificate"]
    assert FinalSeal(seal, certificate).is_certified([ALICE, BOB], 2, network)


def test_membership_change_round_trips() -> None:
    assert BLOCKS["change"] == cbor2.dumps([0, CAROL, 1])
    assert decode_change(BLOCKS["change"]) == Admit(CAROL, witness=True)
    sealed = Genesis.decode(BLOCKS["sealed-genesis"])
    assert encode_change(Admit(CAROL, witness=True), sealed) == BLOCKS["change"]
    approval = examples.WITNESSES[0].entries[1]
    assert (approval.kind, approval.payload) == (1, BLOCKS["change"])


def test_checkpoint_follows_specification() -> None:
    """Derive the checkpoint by hand. Bob has the lower key, so his sell of 2 lots at 100 comes
    first, and Alice's buy of 5 fills it.
    """
    alice, bob = examples.WITNESSES
    keys = b"".join(MEMBERS)
    logs = [
        (BOB, 1, bob.entries[0].id, at(1_000) + 1),
        (ALICE, 2, alice.entries[1].id, at(1_500) + 1),
    ]
    packed = b"".join(
        [key + n.to_bytes(8) + id_ + t.to_bytes(8) + b"\0" for key, n, id_, t in logs]
    )
    first = [BLOCKS["seal-id"], START_MS + 2_000, root_of(0, genesis_first_part(), b"")]
    first += [keys, [keys], [ALICE + BLOCKS["change"]], packed, b""]
    assert BLOCKS["first-part"] == cbor2.dumps(first)
    sums = [(2, 8), (1, 8), (0, 8), (2, 16), (200, 32), (0, 16)]
    order = [(0, 8), (0, 2), (100, 8), (2, 16), (3, 8), (1, 8), (0, 1), (0, 8)]
    order += [(START_MS + 1_000, 8)]
    assert BLOCKS["market-part"] == cbor2.dumps(
        [pack_integers(sums), 2, ALICE + pack_integers(order), b""]
    )
    parts = BLOCKS["first-part"], BLOCKS["market-part"]
    assert BLOCKS["contents"] == contents_of(*parts)
    assert BLOCKS["checkpoint.hash"] == root_of(1, *parts)
    vote_fields = (1).to_bytes(8) + bytes(4) + b"\3" + BLOCKS["checkpoint.hash"]
    signed = b"gossipbook/1 vote\0" + BLOCKS["sealed-network-id"] + vote_fields
    vote = BLOCKS["state-vote"]
    assert vote[:77] == vote_fields + ALICE
    assert bindings.crypto_sign_open(vote[77:] + signed, ALICE) == signed


def genesis_first_part() -> bytes:
    keys = b"".join(MEMBERS)
    return cbor2.dumps([bytes(32), 0, bytes(32), keys, [keys], [], b"", b""])


def pack_integers(fields: list[tuple[int, int]]) -> bytes:
    return b"".join([value.to_bytes(size) for value, size in fields])


def contents_of(*parts: bytes) -> bytes:
    """Return the encoded contents of a checkpoint whose parts have at most one chunk each."""
    hashes = [blake3(b"\x12gossipbook/1 chunk" + part).digest() for part in parts if part]
    return cbor2.dumps([[len(part) for part in parts], b"".join(hashes)])


def root_of(number: int, *parts: bytes) -> bytes:
    """Return the root of a checkpoint of the network "sealed", with Alice and Bob as witnesses."""
    contents = blake3(b"\x15gossipbook/1 contents" + contents_of(*parts)).digest()
    hashed = BLOCKS["sealed-network-id"] + number.to_bytes(8) + b"".join(MEMBERS) + contents
    return blake3(b"\x17gossipbook/1 checkpoint" + hashed).digest()


def test_checkpoint_round_trips() -> None:
    sealed = Genesis.decode(BLOCKS["sealed-genesis"])
    parts = BLOCKS["first-part"], BLOCKS["market-part"]
    checkpoint = Checkpoint(1, tuple(MEMBERS), parts)
    checkpoint.check(sealed)
    assert checkpoint.state(sealed).encode() == BLOCKS["first-part"]
    assert Contents.decode(BLOCKS["contents"]) == checkpoint.contents
    assert checkpoint.contents.encode() == BLOCKS["contents"]
    assert checkpoint.vouched.root(sealed.network_id) == BLOCKS["checkpoint.hash"]
    stored = cbor2.dumps([1, b"".join(MEMBERS), b"", *parts])
    assert checkpoint.encode() == stored and Checkpoint.decode(stored) == checkpoint


def test_continued_genesis_follows_specification() -> None:
    """The new network starts from the last checkpoint of the network "sealed". Its first checkpoint
    adds an empty market BBB, and has the old checkpoint's root as its previous root.
    """
    listed = [b"BBB", b"1", b"1", 0]
    assert BLOCKS["listing"] == cbor2.dumps([3, listed])
    assert decode_approval(BLOCKS["listing"]) == LegacyListing(Market("BBB"))
    first_part = cbor2.loads(BLOCKS["first-part"])
    first_part[2] = BLOCKS["checkpoint.hash"]
    parts = cbor2.dumps(first_part), BLOCKS["market-part"], b""
    contents = blake3(b"\x15gossipbook/1 contents" + contents_of(*parts)).digest()
    traded = (2, 0, 200, 0), (0, 2, 0, 200)
    sums = TradeTotals(0, START_MS, (dict(zip((ALICE, BOB), traded, strict=True)), {})).encode()
    digest = blake3(b"\x1dgossipbook/1 first trade sums" + sums).digest()
    fields = cbor2.loads(BLOCKS["sealed-genesis"])
    fields[3].append(listed)
    end = [BLOCKS["sealed-network-id"], 1, 1, BLOCKS["seal-id"], contents, 0, digest]
    assert BLOCKS["continued-genesis"] == cbor2.dumps([*fields, end])
    genesis = Genesis.decode(BLOCKS["continued-genesis"])
    assert genesis.continues is not None and genesis.encode() == BLOCKS["continued-genesis"]


def test_last_word_message_has_a_valid_witness_signature() -> None:
    body = ALICE + (1).to_bytes(8) + BLOCKS["seal-id"] + bytes(36)
    signed = b"gossipbook/1 last word\0" + BLOCKS["sealed-network-id"] + body + bytes(64)
    signature = BLOCKS["last-word"].removeprefix(body)
    assert bindings.crypto_sign_open(signature + signed, ALICE) == signed
    line = b64encode(BLOCKS["last-word"]).decode()
    word = LastWord.parse(line)
    assert len(line) == 232 == len(str(word)) and word.is_good(BLOCKS["sealed-network-id"])


def test_handovers_message_holds_genesis_and_latest_certificate() -> None:
    """Checkpoint 0 has no votes, and checkpoint 1 has the votes of both witnesses."""
    keys, parts = b"".join(MEMBERS), (BLOCKS["first-part"], BLOCKS["market-part"])
    hashes = [
        blake3(b"\x15gossipbook/1 contents" + contents).digest()
        for contents in (contents_of(genesis_first_part(), b""), contents_of(*parts))
    ]
    kind, contents, first, latest = cbor2.loads(BLOCKS["Handovers"])
    assert (kind, contents) == (18, BLOCKS["contents"])
    assert cbor2.loads(first) == [0, keys, hashes[0], b""]
    number, witnesses, contents_hash, votes = cbor2.loads(latest)
    assert (number, witnesses, contents_hash) == (1, keys, hashes[1])
    assert votes[:141] == BLOCKS["state-vote"] and len(votes) == 282
    assert votes[141:218] == votes[:45] + BOB
    signed = b"gossipbook/1 vote\0" + BLOCKS["sealed-network-id"] + votes[141:186]
    assert bindings.crypto_sign_open(votes[218:] + signed, BOB) == signed


def test_empty_tape_round_trips() -> None:
    hashed = [b"\x13gossipbook/1 market", BLOCKS["empty.hash"] * 2, bytes(88)]
    nothing = blake3(b"\x15gossipbook/1 outcomes").digest()
    markets = [
        blake3(hashed[0] + symbol + hashed[1] + hashed[2] + nothing + BLOCKS["empty.hash"]).digest()
        for symbol in (b"AAA", b"BBB")
    ]
    root = blake3(b"\x11gossipbook/1 book" + b"".join(markets)).digest()
    frames = [BLOCKS["genesis"], b"", cbor2.dumps([0, root])]
    expected_frames = b"".join([len(frame).to_bytes(4) + frame for frame in frames])
    assert BLOCKS["tape"] == b"gossipbook tape 6\n" + expected_frames
    reader = TapeReader(io.BytesIO(BLOCKS["tape"]))
    assert list(reader.read()) == [] and reader.end == (0, root) and reader.genesis == GENESIS
    file = io.BytesIO()
    write_tape(file, GENESIS, [], book_root=root)
    assert file.getvalue() == BLOCKS["tape"]


def test_handshake_frames_round_trip_and_verify() -> None:
    dialler = Hello(NETWORK, ALICE, b"\xd1" * 32, BOB, b":7000", (6,))
    listener = Hello(NETWORK, BOB, b"\xd2" * 32, None, b"203.0.113.5:7000", (6,))
    for name, hello in (("dialler-hello", dialler), ("listener-hello", listener)):
        assert decode_hello(BLOCKS[name]) == hello
        assert hello.encode() == BLOCKS[name]
    hellos = [
        len(BLOCKS[name]).to_bytes(4, "big") + BLOCKS[name]
        for name in ("dialler-hello", "listener-hello")
    ]
    rest = b"".join([sha256(b"certificate").digest(), *hellos])
    assert BLOCKS["listener-signs"] == b"gossipbook/1 link\0\x01" + rest
    transcript = Transcript(b"certificate", BLOCKS["dialler-hello"], BLOCKS["listener-hello"])
    for role, peer_id, name in ((0, ALICE, "dialler-proof"), (1, BOB, "listener-proof")):
        signature = decode_proof(BLOCKS[name])
        signed = b"gossipbook/1 link\0" + bytes([role]) + rest
        assert bindings.crypto_sign_open(signature + signed, peer_id) == signed
        transcript.check(bytes([role]), peer_id, signature)
    assert BLOCKS["refusal"] == bytes.fromhex("8302005820") + NETWORK


def test_tunnel_hello_frame_names_the_target_witness() -> None:
    data = BLOCKS["leg-hello"]
    assert data == cbor2.dumps([0, [6, 1_000], NETWORK, ALICE, b"\xd1" * 32, BOB, b""])
    hello = decode_hello(data)
    assert hello.tunnel_target == BOB and hello.encode() == data


def test_signature_of_seeking_message_excludes_the_address() -> None:
    kind, witness, time_ms, signature, *rest = cbor2.loads(BLOCKS["Seeking"])
    assert (kind, witness, time_ms) == (29, ALICE, START_MS)
    assert rest == [b"", BOB, b"203.0.113.5:7000"]
    fields = BLOCKS["sealed-network-id"] + ALICE + START_MS.to_bytes(8) + BOB
    signed = b"gossipbook/1 seeking\0" + fields
    assert BLOCKS["seeking-signs"] == signed
    assert bindings.crypto_sign_open(signature + signed, ALICE) == signed


def test_name_is_signed_and_hashed_as_documented() -> None:
    kind, after, last, claim = cbor2.loads(BLOCKS["Names"])
    content = ALICE + (1).to_bytes(8) + b"alice"
    assert (kind, after, last, claim[:40] + claim[104:]) == (33, 0, 1, content)
    signed = b"gossipbook/1 name signature\0" + NETWORK + content
    assert bindings.crypto_sign_open(claim[40:104] + signed, ALICE) == signed
    root = blake3(b"\x11gossipbook/1 name" + content).digest()
    assert BLOCKS["NameSummary"] == cbor2.dumps([31, root, 1])
    assert BLOCKS["GetNames"] == cbor2.dumps([32, 0])


@pytest.mark.parametrize("kind", NUMBERS.values())
def test_message_round_trips(kind: int) -> None:
    data = BLOCKS[KINDS[kind].__name__]
    message = decode_message(data, max_size=1 << 20)
    (example,) = [known for known in examples.EXAMPLES if type(known) is KINDS[kind]]
    assert type(message) is KINDS[kind] and message == example
    assert encode_message(message) == data
    head = bytes([kind]) if kind < 24 else bytes([0x18, kind])
    assert data[1:].startswith(head) and 0x80 <= data[0] < 0x98


def test_message_vectors_contain_their_documented_values() -> None:
    assert BLOCKS["run"] in BLOCKS["News"] and BLOCKS["fork-proof"] in BLOCKS["ForkProofs"]
    assert BLOCKS["YourHead"].endswith(BLOCKS["head"])
    assert BLOCKS["Goodbye"] == b"\x81\x0b"
    assert BLOCKS["Peers"].endswith(b"203.0.113.5:7000")
    assert BLOCKS["seal"] in BLOCKS["Votes"] and BLOCKS["vote"] in BLOCKS["Votes"]
    assert BLOCKS["Seals"].endswith(BLOCKS["certificate"]) and BLOCKS["seal"] in BLOCKS["Seals"]
    assert BLOCKS["GetSeals"] == b"\x83\x0f\x01\x01"
    roots = b"\xa1" * 32 + b"\xb1" * 32
    packed = b"".join((START_MS // 1_000 + at).to_bytes(8) + roots for at in (3, 4))
    assert BLOCKS["Compare"] == cbor2.dumps([2, b"\xa2" * 32, 2, 900, 3, 812, 640, packed])
    assert BLOCKS["StateVotes"] == cbor2.dumps([16, BLOCKS["state-vote"]])
    assert BLOCKS["GetHandovers"] == cbor2.dumps([17, 0])
    assert BLOCKS["GetChunk"] == cbor2.dumps([19, 1, 1])
    assert BLOCKS["Chunk"] == cbor2.dumps([20, 1, 1, BLOCKS["market-part"]])
    assert BLOCKS["TunnelCall"] == cbor2.dumps([30, ALICE])


@pytest.mark.parametrize(("name", "token"), [("Ping", 7), ("ping-with-flags", 24 * 2**44 + 7)])
def test_ping_is_answered_and_keeps_its_link(name: str, token: int) -> None:
    assert BLOCKS[name] == cbor2.dumps([8, token, START_MS * 1_000])
    peer = Peer()
    peer.link(LinkId(1), 2, b"bob", dialled=False)
    outputs = peer.handle(Received(LinkId(1), BLOCKS[name]))
    assert [pong.token for pong in sent_messages(outputs, Pong)] == [token]
    assert not outputs_of(outputs, DropLink)


def test_frame_is_the_link_version_and_a_message() -> None:
    assert BLOCKS["frame"] == b"\x06" + BLOCKS["Goodbye"] == FRAME_PREFIX + BLOCKS["Goodbye"]


def test_messages_for_trade_totals_follow_the_specification() -> None:
    """Derive the vectors by hand: Bob sold 500 lots to Alice at 6,400 ticks."""
    (lots, nothing), (value, free) = (
        (n.to_bytes(size), bytes(size)) for n, size in TOTALS_AND_SIZES
    )
    rows = BOB + nothing + lots + free + value + ALICE + lots + nothing + value + free
    sums = cbor2.dumps([0, START_MS, rows])
    hashed = b"\x17gossipbook/1 trade sums" + BLOCKS["sealed-network-id"] + (1).to_bytes(8) + sums
    digest = blake3(hashed).digest()
    assert BLOCKS["SumsPart"] == cbor2.dumps([24, digest, 0, 1, sums])
    assert BLOCKS["GetSums"] == cbor2.dumps([23, 1, digest, 0])


TOTALS_AND_SIZES = (500, 16), (500 * 6_400, 32)


@pytest.mark.parametrize("name", [name for name in BLOCKS if f"{name}.hash" in BLOCKS])
def test_hash_vector_is_blake3_of_its_tagged_input(name: str) -> None:
    data = BLOCKS[name]
    assert blake3(data).digest() == BLOCKS[f"{name}.hash"]
    assert data[1 : 1 + data[0]].startswith(b"gossipbook/1 ")


def test_merkle_roots_match_vectors() -> None:
    tree = MerkleTree(1)
    assert tree.root() == EMPTY_ROOT == BLOCKS["empty.hash"]
    tree.set(b"\x12", b"\xaa" * 32)
    assert tree.root() == BLOCKS["leaf.hash"]
    tree.set(b"\x1a", b"\xbb" * 32)
    assert tree.root() == BLOCKS["node.hash"]
    assert tree.roots_by_first_byte()[0x12] == BLOCKS["leaf.hash"]


def test_frontier_root_matches_vector() -> None:
    frontier = Frontier()
    frontier.set(Head(ALICE, 2, BLOCKS["entry-id"]))  # type: ignore[arg-type]
    assert frontier.tree().get(ALICE) == BLOCKS["frontier-leaf.hash"]
    assert frontier.root() == BLOCKS["frontier-root"]


def test_book_digests_match_vectors() -> None:
    records = [
        order_record((ALICE, 0, 0), 5, GTC, 0),
        order_record((BOB, 3, 1), 7, POST_ONLY, 1_767_225_660_000),
    ]
    assert all(len(record) == 59 for record in records)
    assert flat_digest(100, records) == BLOCKS["level.hash"]
    assert BLOCKS["order"] == b"\x12gossipbook/1 order" + records[0]
    assert queue_digest(100, 65, b"\xcc" * 32) == BLOCKS["queue.hash"]
    bids, nothing = MerkleTree(8), MerkleTree(8)
    bids.set((100).to_bytes(8), BLOCKS["level.hash"])
    assert account_digest((12, 12, 1_200, 1_200), (0, 0)) == BLOCKS["account.hash"]
    accounts = MerkleTree(32)
    accounts.set(ALICE, BLOCKS["account.hash"])
    market = market_digest(
        "AAA",
        bids,
        nothing,
        Totals(9, 2, 1, 12, 1_200, 4),
        BLOCKS["outcomes.hash"],
        accounts.root(),
    )
    quiet = market_digest("BBB", nothing, nothing, NO_TOTALS, outcomes_digest(b""), EMPTY_ROOT)
    assert outcomes_digest(bytes([0] * 8 + [21])) == BLOCKS["outcomes.hash"]
    assert market.root == BLOCKS["market.hash"]
    assert book_root([market, quiet]) == BLOCKS["book.hash"]
