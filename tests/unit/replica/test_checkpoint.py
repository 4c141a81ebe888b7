"""Checkpoints: encoding, validation of untrusted input, and certificate chains."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from reference.authors import START_MS, TestAuthor, at, buy, sell
from support.flipped_bits import count_refused

from gossipbook.errors import RemoteError, UsageError
from gossipbook.finality.replica.trust_chain import proven
from gossipbook.genesis import Genesis, Market
from gossipbook.identity import PeerId
from gossipbook.log.author_log import LogBegin
from gossipbook.log.entry import NO_ENTRY, signed_header
from gossipbook.log.fork import ForkProof, prove_fork
from gossipbook.log.seal import NO_SEAL, STATE, SealId, Vote
from gossipbook.replica.approval_payload import encode_change
from gossipbook.replica.calls import Call
from gossipbook.replica.checkpoint import (
    CHUNK_BYTES,
    MAX_CHUNKS,
    Checkpoint,
    CheckpointCertificate,
    Contents,
    LogSnapshot,
    NetworkSnapshot,
    chunk_hash,
)
from gossipbook.replica.latest_seal import parse_checkpoint
from gossipbook.replica.member_changes import Remove
from gossipbook.replica.membership import Membership
from gossipbook.util.encoding import decode, encode

MARKETS = [Market("AAA"), Market("BBB")]
KEYS = [TestAuthor(number).author for number in range(1, 7)]
GENESIS = Genesis("sealed", MARKETS, KEYS[:3], START_MS, witnesses=KEYS[:3])
ANOTHER = Genesis("another", MARKETS, KEYS[:3], START_MS, witnesses=KEYS[:3])
ALICE, BOB, CAROL, DAVE = (TestAuthor(number, GENESIS) for number in (1, 2, 3, 4))


def forked(author: TestAuthor) -> ForkProof:
    author.write(buy(1), hlc=at(1))
    other = author.branch(0).write(sell(2), hlc=at(2))
    proof = prove_fork(GENESIS.network_id, signed_header(author.entries[0]), signed_header(other))
    assert proof is not None
    return proof


PROOF = forked(BOB)
LOGS = (
    LogSnapshot(ALICE.author, LogBegin(7, PROOF.first.header.id(GENESIS.network_id), at(5)), False),
    LogSnapshot(BOB.author, LogBegin(0, NO_ENTRY, -1), True),
)


CALLS = (Call(ALICE.author, 7, 2, 0, 1), Call(ALICE.author, 1 << 62, 3, 255, 256))


def state_of(members: tuple[PeerId, ...] | None, approvals: int) -> NetworkSnapshot:
    change = encode_change(Remove(BOB.author), GENESIS)
    waiting = tuple((key, change) for key in KEYS[:approvals])
    membership = Membership(GENESIS.witnesses, members, False, waiting)
    return NetworkSnapshot(
        SealId(b"s" * 32), START_MS, b"b" * 32, membership, LOGS, CALLS, (PROOF,)
    )


STATE_PART = state_of(GENESIS.members, 2).encode()
CHECKPOINT = Checkpoint(9, GENESIS.witnesses, (STATE_PART, b"", b""), GENESIS.witnesses)


# ------------------------------------------------------------------ round trips


@pytest.mark.parametrize("members", [None, (), GENESIS.members], ids=["all", "none", "some"])
@pytest.mark.parametrize("approvals", [0, 2])
def test_checkpoint_state_round_trips_through_its_encoding(
    members: tuple[PeerId, ...] | None, approvals: int
) -> None:
    state = state_of(members, approvals)
    assert NetworkSnapshot.decode(state.encode(), GENESIS) == state


def test_genesis_checkpoint_is_empty() -> None:
    checkpoint = Checkpoint.of(GENESIS)
    checkpoint.check(GENESIS)
    state = checkpoint.state(GENESIS)
    assert state == NetworkSnapshot(NO_SEAL, 0, bytes(32), Membership.of(GENESIS), (), (), ())
    assert (checkpoint.number, checkpoint.begins) == (0, {})


def test_checkpoint_survives_encoding_and_has_log_heads_and_client_ids() -> None:
    assert Checkpoint.decode(CHECKPOINT.encode()) == CHECKPOINT
    assert CHECKPOINT.begins == {log.author: log.begin for log in LOGS}
    assert CHECKPOINT.calls == CALLS


@pytest.mark.parametrize("parts", [(b"one",), (b"", b""), (b"x" * CHUNK_BYTES, b"", b"y" * 70_000)])
def test_chunks_reassemble_into_the_original_parts(parts: tuple[bytes, ...]) -> None:
    checkpoint = Checkpoint(1, (), parts)
    contents = checkpoint.contents
    assert Contents.decode(contents.encode()) == contents
    chunks = [checkpoint.chunk(place) or b"" for place in range(len(contents.hashes))]
    assert checkpoint.chunk(len(chunks)) is None
    assert all(0 < len(chunk) <= CHUNK_BYTES for chunk in chunks)
    assert tuple(map(chunk_hash, chunks)) == contents.hashes
    assert contents.joined(chunks) == parts


def test_root_hash_depends_on_number_witnesses_contents_and_network() -> None:
    parts, keys = (b"state", b"market"), GENESIS.witnesses
    others = [
        Checkpoint(2, keys, parts),
        Checkpoint(1, keys[1:], parts),
        Checkpoint(1, keys, (b"state", b"markeT")),
        Checkpoint(1, keys, (b"statem", b"arket")),
        Checkpoint(1, keys, parts),
    ]
    roots = {other.vouched.root(GENESIS.network_id) for other in others}
    assert len(roots) == 5
    assert others[-1].vouched.root(ANOTHER.network_id) not in roots


# ------------------------------------------------------------------ untrusted input

READERS: dict[str, tuple[Callable[[bytes], Any], bytes]] = {
    "state": (lambda data: NetworkSnapshot.decode(data, GENESIS), STATE_PART),
    "checkpoint": (lambda data: Checkpoint.decode(data).check(GENESIS), CHECKPOINT.encode()),
    "contents": (Contents.decode, CHECKPOINT.contents.encode()),
    "certificate": (CheckpointCertificate.decode, CHECKPOINT.vouched.encode()),
}


@pytest.mark.parametrize("reader", READERS)
def test_flipped_bits_raise_only_remote_error(reader: str) -> None:
    read, good = READERS[reader]
    read(good)
    assert count_refused(read, good, RemoteError, step=13)


@pytest.mark.parametrize("reader", READERS)
def test_fields_of_the_wrong_type_raise_only_remote_error(reader: str) -> None:
    read, good = READERS[reader]
    fields: Any = decode(good, max_size=len(good))
    for place in range(len(fields)):
        for other in (7, b"x", [], [7], [b"x"], [[]], [b"", b""]):
            with suppress(RemoteError):
                read(encode([*fields[:place], other, *fields[place + 1 :]]))
        with pytest.raises(RemoteError):
            read(encode([*fields[:place], [[]], *fields[place + 1 :]]))


VALUES = st.integers(0, 300) | st.binary(max_size=100) | st.sampled_from([bytes(32), KEYS[0]])
FIELDS = st.lists(VALUES | st.lists(VALUES, max_size=3), max_size=8)


@pytest.mark.long
@pytest.mark.parametrize("reader", READERS)
@given(st.binary(max_size=200) | FIELDS.map(encode))
def test_arbitrary_bytes_raise_only_remote_error(reader: str, data: bytes) -> None:
    with suppress(RemoteError):
        READERS[reader][0](data)


@pytest.mark.parametrize(
    ("sizes", "count"), [([1], 0), ([], 1), ([CHUNK_BYTES + 1], 1), ([1 << 62], 3)]
)
def test_manifest_needs_one_hash_per_chunk(sizes: list[int], count: int) -> None:
    with pytest.raises(RemoteError, match="invalid checkpoint manifest"):
        Contents.decode(encode([sizes, bytes(32 * count)]))


def test_manifest_above_the_chunk_limit_is_refused() -> None:
    for chunks, is_read in ((MAX_CHUNKS, True), (MAX_CHUNKS + 1, False)):
        data = encode([[chunks * CHUNK_BYTES], bytes(32 * chunks)])
        if is_read:
            assert len(Contents.decode(data).hashes) == chunks
        else:
            with pytest.raises(RemoteError):
                Contents.decode(data)


def test_checkpoint_with_the_wrong_number_of_markets_is_refused() -> None:
    with pytest.raises(RemoteError, match=r"wrong number of markets \(1\)"):
        Checkpoint(9, (), (STATE_PART, b"")).check(GENESIS)


@pytest.mark.parametrize(
    "change",
    [
        {"time_ms": 1 << 47},
        {"logs": (LogSnapshot(BOB.author, LogBegin(1, NO_ENTRY, 1 << 63), False),)},
    ],
    ids=["seal", "log"],
)
def test_checkpoint_with_a_time_that_no_entry_can_have_is_refused(change: dict[str, Any]) -> None:
    CHECKPOINT.check(GENESIS)
    state = replace(state_of(GENESIS.members, 0), **change)
    with pytest.raises(RemoteError, match="out of range"):
        replace(CHECKPOINT, parts=(state.encode(), b"", b"")).check(GENESIS)


# ------------------------------------------------------------------ certificates


def signed(
    number: int, *witnesses: TestAuthor, by: Sequence[TestAuthor] = ()
) -> CheckpointCertificate:
    """Return a certificate, signed by ``by``, for a checkpoint that lists these witnesses."""
    certificate = CheckpointCertificate(
        number, tuple(author.author for author in witnesses), bytes([number]) * 32
    )
    root = SealId(certificate.root(GENESIS.network_id))
    votes = [
        Vote(number, 0, STATE, root, author.author).signed_by(author.keypair, GENESIS.network_id)
        for author in by
    ]
    return certificate._replace(votes=tuple(votes))


FIRST = [ALICE, BOB, CAROL]


def test_quorum_of_the_previous_witnesses_certifies_a_checkpoint() -> None:
    keys = [author.author for author in FIRST]
    step = signed(5, DAVE, by=FIRST)
    assert step.is_certified(GENESIS, keys)
    assert CheckpointCertificate.decode(step.encode()) == step
    assert not signed(5, DAVE, by=FIRST[1:]).is_certified(GENESIS, keys), "a vote is missing"
    assert not signed(5, DAVE, by=[*FIRST[1:], DAVE]).is_certified(GENESIS, keys), "not a witness"
    assert not step._replace(contents_hash=bytes(32)).is_certified(GENESIS, keys)
    assert not step._replace(number=6).is_certified(GENESIS, keys)
    assert not step._replace(witnesses=(BOB.author,)).is_certified(GENESIS, keys)


def test_certificates_form_a_chain_of_trust_from_the_genesis() -> None:
    """Checkpoints that leave the witness set unchanged need no votes."""
    genesis = Checkpoint.of(GENESIS).vouched
    known = [
        genesis,
        signed(3, *FIRST),
        signed(5, DAVE, by=FIRST),
        signed(7, DAVE),
        signed(8, DAVE, by=[DAVE]),
    ]
    assert proven(known, GENESIS) == known


def test_chain_of_trust_restarts_at_a_trusted_checkpoint() -> None:
    """The witness set changed in history that state sync skipped, so unknown witnesses signed the
    checkpoint.
    """
    genesis = Checkpoint.of(GENESIS).vouched
    trusted, latest = signed(9, DAVE, ALICE, by=[DAVE]), signed(12, ALICE, by=[DAVE, ALICE])
    assert proven([genesis, trusted], GENESIS) == [trusted]
    assert proven([genesis, signed(3, *FIRST), trusted, latest], GENESIS) == [trusted, latest]


# ------------------------------------------------------------------ user input


def test_checkpoint_name_round_trips() -> None:
    certificate = CHECKPOINT.vouched
    name = certificate.name(GENESIS.network_id)
    assert name.startswith("9:")
    assert parse_checkpoint(f" {name}\n") == (9, certificate.root(GENESIS.network_id))


@pytest.mark.parametrize(
    "text",
    ["", "9", "9:", f":{'0' * 64}", f"9:{'0' * 63}", f"9:{'0' * 65}", f"-9:{'0' * 64}",
     f"9:{'G' * 64}", f"\u0669:{'0' * 64}", f"\u00b2:{'0' * 64}", b"9", None, (9, bytes(32))],
)  # fmt: skip
def test_parse_checkpoint_rejects_malformed_input(text: Any) -> None:
    with pytest.raises(UsageError, match="give the `checkpoint` of another peer"):
        parse_checkpoint(text)
