"""What a checkpoint says, and who can prove it."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from reference.authors import START_MS, TestAuthor, at, buy, sell
from support.flipped_bits import count_refused

from gossipbook.encoding import decode, encode
from gossipbook.errors import RemoteError, UsageError
from gossipbook.genesis import Genesis, Market
from gossipbook.identity import PeerId
from gossipbook.log.author_log import LogBegin
from gossipbook.log.entry import NO_ENTRY, signed_header
from gossipbook.log.fork import ForkProof, prove_fork
from gossipbook.log.seal import NO_SEAL, STATE, SealId, Vote
from gossipbook.replica.calls import Call
from gossipbook.replica.checkpoint import (
    CHUNK_BYTES,
    MAX_CHUNKS,
    CarriedLog,
    CarriedState,
    Checkpoint,
    Contents,
    Vouched,
    chunk_hash,
    parse_checkpoint,
    proven,
)
from gossipbook.replica.membership import Membership, Remove, encode_change

MARKETS = [Market("AAA"), Market("BBB")]
KEYS = [TestAuthor(number).author for number in range(1, 7)]
GENESIS = Genesis("sealed", MARKETS, KEYS[:3], START_MS)
ANOTHER = Genesis("another", MARKETS, KEYS[:3], START_MS)
ALICE, BOB, CAROL, DAVE = (TestAuthor(number, GENESIS) for number in (1, 2, 3, 4))


def forked(author: TestAuthor) -> ForkProof:
    author.write(buy(1), hlc=at(1))
    other = author.branch(0).write(sell(2), hlc=at(2))
    proof = prove_fork(GENESIS.network_id, signed_header(author.entries[0]), signed_header(other))
    assert proof is not None
    return proof


PROOF = forked(BOB)
LOGS = (
    CarriedLog(ALICE.author, LogBegin(7, PROOF.first.header.id(GENESIS.network_id), at(5)), False),
    CarriedLog(BOB.author, LogBegin(0, NO_ENTRY, -1), True),
)


CALLS = (Call(ALICE.author, 7, 2, 0, 1), Call(ALICE.author, 1 << 62, 3, 255, 256))


def state_of(members: tuple[PeerId, ...] | None, approvals: int) -> CarriedState:
    change = encode_change(Remove(BOB.author), GENESIS)
    waiting = tuple((key, change) for key in KEYS[:approvals])
    membership = Membership(GENESIS.witnesses, members, False, waiting)
    return CarriedState(SealId(b"s" * 32), START_MS, b"b" * 32, membership, LOGS, CALLS, (PROOF,))


STATE_PART = state_of(GENESIS.members, 2).encode()
CHECKPOINT = Checkpoint(9, GENESIS.witnesses, (STATE_PART, b"", b""), GENESIS.witnesses)


# ------------------------------------------------------------------ what is written can be read


@pytest.mark.parametrize("members", [None, (), GENESIS.members], ids=["all", "none", "some"])
@pytest.mark.parametrize("approvals", [0, 2])
def test_logs_and_members_are_read_as_they_were_written(
    members: tuple[PeerId, ...] | None, approvals: int
) -> None:
    state = state_of(members, approvals)
    assert CarriedState.decode(state.encode(), GENESIS) == state


def test_the_genesis_is_a_checkpoint_of_nothing() -> None:
    checkpoint = Checkpoint.of(GENESIS)
    checkpoint.check(GENESIS)
    state = checkpoint.state(GENESIS)
    assert state == CarriedState(NO_SEAL, 0, bytes(32), Membership.of(GENESIS), (), (), ())
    assert (checkpoint.number, checkpoint.begins) == (0, {})


def test_a_checkpoint_is_read_as_it_was_written_and_says_where_logs_go_on() -> None:
    assert Checkpoint.decode(CHECKPOINT.encode()) == CHECKPOINT
    assert CHECKPOINT.begins == {log.author: log.begin for log in LOGS}
    assert CHECKPOINT.calls == CALLS


@pytest.mark.parametrize("parts", [(b"one",), (b"", b""), (b"x" * CHUNK_BYTES, b"", b"y" * 70_000)])
def test_chunks_make_the_parts_that_they_were_cut_from(parts: tuple[bytes, ...]) -> None:
    checkpoint = Checkpoint(1, (), parts)
    contents = checkpoint.contents
    assert Contents.decode(contents.encode()) == contents
    chunks = [checkpoint.chunk(place) or b"" for place in range(len(contents.hashes))]
    assert checkpoint.chunk(len(chunks)) is None
    assert all(0 < len(chunk) <= CHUNK_BYTES for chunk in chunks)
    assert tuple(map(chunk_hash, chunks)) == contents.hashes
    assert contents.joined(chunks) == parts


def test_a_root_stands_for_the_number_the_witnesses_and_every_byte() -> None:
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


# ------------------------------------------------------------------ what others may send

READERS: dict[str, tuple[Callable[[bytes], Any], bytes]] = {
    "state": (lambda data: CarriedState.decode(data, GENESIS), STATE_PART),
    "checkpoint": (lambda data: Checkpoint.decode(data).check(GENESIS), CHECKPOINT.encode()),
    "contents": (Contents.decode, CHECKPOINT.contents.encode()),
    "vouched": (Vouched.decode, CHECKPOINT.vouched.encode()),
}


@pytest.mark.parametrize("reader", READERS)
def test_no_flipped_bit_raises_anything_but_a_remote_error(reader: str) -> None:
    read, good = READERS[reader]
    read(good)
    assert count_refused(read, good, RemoteError, step=13)


@pytest.mark.parametrize("reader", READERS)
def test_fields_of_another_kind_are_refused_if_they_make_no_sense(reader: str) -> None:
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


@pytest.mark.parametrize("reader", READERS)
@given(st.binary(max_size=200) | FIELDS.map(encode))
def test_other_bytes_raise_nothing_but_a_remote_error(reader: str, data: bytes) -> None:
    with suppress(RemoteError):
        READERS[reader][0](data)


@pytest.mark.parametrize(
    ("sizes", "count"), [([1], 0), ([], 1), ([CHUNK_BYTES + 1], 1), ([1 << 62], 3)]
)
def test_contents_name_a_hash_for_each_chunk(sizes: list[int], count: int) -> None:
    with pytest.raises(RemoteError, match="no checkpoint has"):
        Contents.decode(encode([sizes, bytes(32 * count)]))


def test_contents_of_more_than_a_frame_holds_are_refused() -> None:
    for chunks, is_read in ((MAX_CHUNKS, True), (MAX_CHUNKS + 1, False)):
        data = encode([[chunks * CHUNK_BYTES], bytes(32 * chunks)])
        if is_read:
            assert len(Contents.decode(data).hashes) == chunks
        else:
            with pytest.raises(RemoteError):
                Contents.decode(data)


def test_a_checkpoint_of_other_markets_is_refused() -> None:
    with pytest.raises(RemoteError, match="a checkpoint of 1 markets"):
        Checkpoint(9, (), (STATE_PART, b"")).check(GENESIS)


# ------------------------------------------------------------------ who can prove it


def signed(number: int, *witnesses: TestAuthor, by: Sequence[TestAuthor] = ()) -> Vouched:
    """A checkpoint after which these witnesses decide."""
    vouched = Vouched(number, tuple(one.author for one in witnesses), bytes([number]) * 32)
    root = SealId(vouched.root(GENESIS.network_id))
    votes = [
        Vote(number, 0, STATE, root, one.author).signed_by(one.keypair, GENESIS.network_id)
        for one in by
    ]
    return vouched._replace(votes=tuple(votes))


FIRST = [ALICE, BOB, CAROL]


def test_a_quorum_of_the_witnesses_before_it_certifies_a_checkpoint() -> None:
    keys = [one.author for one in FIRST]
    step = signed(5, DAVE, by=FIRST)
    assert step.is_certified(GENESIS, keys)
    assert Vouched.decode(step.encode()) == step
    assert not signed(5, DAVE, by=FIRST[1:]).is_certified(GENESIS, keys), "one is missing"
    assert not signed(5, DAVE, by=[*FIRST[1:], DAVE]).is_certified(GENESIS, keys), "no witness yet"
    assert not step._replace(contents_hash=bytes(32)).is_certified(GENESIS, keys)
    assert not step._replace(number=6).is_certified(GENESIS, keys)
    assert not step._replace(witnesses=(BOB.author,)).is_certified(GENESIS, keys)


def test_checkpoints_prove_each_other_from_the_genesis_on() -> None:
    """Those at which the witnesses stayed need no votes of their own."""
    genesis = Checkpoint.of(GENESIS).vouched
    known = [
        genesis,
        signed(3, *FIRST),
        signed(5, DAVE, by=FIRST),
        signed(7, DAVE),
        signed(8, DAVE, by=[DAVE]),
    ]
    assert proven(known, GENESIS) == known


def test_what_came_before_a_checkpoint_taken_on_trust_proves_nothing() -> None:
    """Others signed it than those whom we know to decide: the witnesses changed in between."""
    genesis = Checkpoint.of(GENESIS).vouched
    trusted, latest = signed(9, DAVE, ALICE, by=[DAVE]), signed(12, ALICE, by=[DAVE, ALICE])
    assert proven([genesis, trusted], GENESIS) == [trusted]
    assert proven([genesis, signed(3, *FIRST), trusted, latest], GENESIS) == [trusted, latest]


# ------------------------------------------------------------------ what users give


def test_a_checkpoint_s_name_is_read_again() -> None:
    vouched = CHECKPOINT.vouched
    name = vouched.name(GENESIS.network_id)
    assert name.startswith("9:")
    assert parse_checkpoint(f" {name}\n") == (9, vouched.root(GENESIS.network_id))


@pytest.mark.parametrize(
    "text",
    ["", "9", "9:", f":{'0' * 64}", f"9:{'0' * 63}", f"9:{'0' * 65}", f"-9:{'0' * 64}",
     f"9:{'G' * 64}", f"\u0669:{'0' * 64}", f"\u00b2:{'0' * 64}", b"9", None, (9, bytes(32))],
)  # fmt: skip
def test_what_names_no_checkpoint_says_what_to_give(text: Any) -> None:
    with pytest.raises(UsageError, match="give what another peer's `checkpoint` says"):
        parse_checkpoint(text)
