"""The frontier: the encoding of log heads, and Merkle roots that depend only on the heads."""

from itertools import groupby
from struct import pack

import pytest
from blake3 import blake3
from hypothesis import given
from hypothesis import strategies as st
from reference.merkle import naive_root

from gossipbook.errors import ProtocolViolation, RemoteError
from gossipbook.identity import PeerId
from gossipbook.log.entry import NO_ENTRY, EntryId
from gossipbook.log.frontier import (
    ALL_PARTS,
    HEAD_BYTES,
    Frontier,
    Head,
    Section,
    pack_heads,
    unpack_heads,
)
from gossipbook.util.merkle import EMPTY_ROOT

AUTHORS = [PeerId(bytes([n]) * 32) for n in range(1, 7)]
NO_FORK = (1 << 64) - 1


def head_id(author: PeerId, length: int) -> EntryId:
    return EntryId(blake3(author + bytes([length])).digest()) if length else NO_ENTRY


def head(author: PeerId, length: int, k: int | None = None) -> Head:
    return Head(author, length, head_id(author, length), k)


def naive_frontier_root(heads: list[Head]) -> bytes:
    leaves = {}
    for leaf in heads:
        if leaf.length or leaf.forked_at is not None:
            packed = pack(
                ">32sQ32sQ",
                leaf.author,
                leaf.length,
                leaf.head_id,
                NO_FORK if leaf.forked_at is None else leaf.forked_at,
            )
            leaves[bytes(leaf.author)] = blake3(b"\x11gossipbook/1 head" + packed).digest()
    return naive_root(leaves)


def test_head_encodes_in_80_bytes() -> None:
    packed = head(AUTHORS[0], 5).pack()
    assert HEAD_BYTES == len(packed) == 80
    assert packed == AUTHORS[0] + (5).to_bytes(8) + head_id(AUTHORS[0], 5) + b"\xff" * 8
    assert head(AUTHORS[0], 5, 9).pack()[-8:] == (9).to_bytes(8)


def test_heads_round_trip() -> None:
    heads = [
        head(AUTHORS[0], 0, 0),
        head(AUTHORS[1], 3),
        head(AUTHORS[2], 3, 3),
        head(AUTHORS[3], 1),
    ]
    assert list(unpack_heads(pack_heads(heads))) == heads
    assert list(unpack_heads(b"")) == []


@pytest.mark.parametrize(
    "record",
    [
        pack(">32sQ32sQ", b"a" * 32, 0, b"h" * 32, NO_FORK),  # empty, with a head
        pack(">32sQ32sQ", b"a" * 32, 3, NO_ENTRY, NO_FORK),  # not empty, without one
        pack(">32sQ32sQ", b"a" * 32, 1 << 63, b"h" * 32, NO_FORK),
        pack(">32sQ32sQ", b"a" * 32, 1, b"h" * 32, 1 << 63),
        b"x",
        b"x" * 79,
        b"x" * 81,
    ],
)
def test_invalid_head_is_a_protocol_violation(record: bytes) -> None:
    with pytest.raises(ProtocolViolation):
        list(unpack_heads(record))


def test_highest_fork_seq_is_accepted() -> None:
    forked = head(AUTHORS[0], 1, (1 << 63) - 1)
    assert list(unpack_heads(forked.pack())) == [forked]


@pytest.mark.parametrize("seq", [1 << 63, NO_FORK - 1])
def test_fork_seq_above_63_bits_is_a_protocol_violation(seq: int) -> None:
    with pytest.raises(ProtocolViolation, match=f"fork seq {seq} exceeds"):
        list(unpack_heads(head(AUTHORS[0], 1, seq).pack()))


def test_log_head_with_length_beyond_fork_seq_is_accepted() -> None:
    (head,) = unpack_heads(pack(">32sQ32sQ", b"a" * 32, 4, b"h" * 32, 3))
    assert (head.length, head.forked_at) == (4, 3)


@given(st.binary(max_size=200))
def test_random_bytes_raise_remote_error_or_round_trip(data: bytes) -> None:
    try:
        heads = list(unpack_heads(data))
    except RemoteError:
        return
    assert pack_heads(heads) == data


@pytest.mark.long
@given(st.lists(st.tuples(st.sampled_from(AUTHORS), st.integers(0, 9), st.booleans())))
def test_frontier_root_depends_on_the_heads_only(changes: list[tuple[PeerId, int, bool]]) -> None:
    frontier = Frontier()
    latest: dict[PeerId, Head] = {}
    for author, length, forked in changes:
        latest[author] = head(author, length, length if forked else None)
        frontier.set(latest[author])
    heads = sorted(leaf for leaf in latest.values() if not leaf.is_empty)
    assert frontier.heads() == heads and len(frontier) == len(heads)
    assert frontier.root() == naive_frontier_root(heads)


def test_root_of_many_new_heads_matches_reference_also_after_a_change() -> None:
    heads = [head(PeerId(blake3(number.to_bytes(2)).digest()), 1) for number in range(300)]
    frontier = Frontier()
    for leaf in heads:
        frontier.set(leaf)
    assert frontier.root() == naive_frontier_root(heads)
    heads[0] = head(heads[0].author, 2)
    frontier.set(heads[0])
    assert frontier.root() == naive_frontier_root(heads)


def test_section_has_the_logs_of_its_parts_from_its_start_to_below_its_end() -> None:
    frontier = Frontier()
    for author in AUTHORS:
        frontier.set(head(author, 1))
    section = Section(ALL_PARTS & ~(1 << 3), start=AUTHORS[1], end=AUTHORS[4])
    assert section.select(AUTHORS) == [AUTHORS[1], AUTHORS[3]]
    assert [leaf.author for leaf in frontier.heads_in(section)] == [AUTHORS[1], AUTHORS[3]]


def test_empty_log_without_a_fork_is_omitted_from_the_frontier() -> None:
    frontier = Frontier()
    frontier.set(head(AUTHORS[0], 2))
    frontier.set(head(AUTHORS[0], 0))
    assert frontier.root() == EMPTY_ROOT and len(frontier) == 0
    assert frontier.get(AUTHORS[0]) == head(AUTHORS[0], 0)


@pytest.mark.long
@given(st.lists(st.tuples(st.sampled_from(AUTHORS), st.integers(0, 9))), st.integers(0, ALL_PARTS))
def test_partitions_split_heads_by_first_byte_of_author(
    changes: list[tuple[PeerId, int]], parts: int
) -> None:
    frontier = Frontier()
    for author, length in changes:
        frontier.set(head(author, length))
    chosen = [leaf for leaf in frontier.heads() if parts >> leaf.author[0] & 1]
    assert [*frontier.heads_in(Section(parts))] == chosen
    by_part = groupby(frontier.heads(), key=lambda leaf: leaf.author[0])
    assert frontier.part_roots() == {part: naive_frontier_root([*below]) for part, below in by_part}
