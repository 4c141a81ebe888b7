import cbor2
import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.repetition import each, example_counts

from gossipbook.errors import EncodingError, UsageError
from gossipbook.util.encoding import MAX_INTEGER, array_head, decode, encode

integers = st.one_of(
    st.integers(0, MAX_INTEGER),
    st.sampled_from(
        [edge + step for edge in (24, 256, 65_536, 1 << 32) for step in (-1, 0, 1)] + [MAX_INTEGER]
    ),
)
scalars = st.one_of(integers, st.binary(max_size=40), st.sampled_from([bytes(255), bytes(256)]))
items = scalars
for _ in range(4):
    items = st.one_of(scalars, st.lists(items, max_size=30))


@pytest.mark.long
@example_counts(in_ci=100, in_soaks=300)
@given(items)
def test_encoding_round_trips_and_is_standard_cbor(item) -> None:
    data = encode(item)
    assert decode(data, max_size=len(data)) == item
    assert cbor2.loads(data) == item


def assert_strict(data: bytes) -> None:
    try:
        item = decode(data, max_size=1000)
    except EncodingError:
        return
    assert cbor2.loads(data) == item
    assert encode(item) == data


@pytest.mark.long
@example_counts(in_ci=200, in_soaks=1000)
@given(st.binary(max_size=30))
def test_arbitrary_bytes_are_rejected_or_canonical(data) -> None:
    assert_strict(data)


heads = st.sampled_from(
    [bytes([major << 5 | low]) for major in range(8) for low in (0, 1, 2, 23, 24, 25, 26, 27, 31)]
)
pieces = st.one_of(heads, st.just(b"\x00"), st.just(b"\xff"), st.binary(min_size=1, max_size=9))


@pytest.mark.long
@example_counts(in_ci=200, in_soaks=1000)
@given(st.lists(pieces, max_size=12).map(b"".join))
def test_arbitrary_cbor_heads_are_rejected_or_canonical(data) -> None:
    assert_strict(data)


@pytest.mark.long
@example_counts(in_ci=100, in_soaks=300)
@given(items, st.data())
def test_mutated_encoding_is_rejected_or_canonical(item, data) -> None:
    encoded = bytearray(encode(item))
    position = data.draw(st.integers(0, len(encoded) - 1))
    encoded[position] = data.draw(st.integers(0, 255))
    assert_strict(bytes(encoded))


@pytest.mark.long
@example_counts(in_ci=50, in_soaks=200)
@given(items, st.data())
def test_truncated_or_extended_encoding_is_rejected(item, data) -> None:
    encoded = encode(item)
    cut = data.draw(st.integers(0, len(encoded) - 1))
    with pytest.raises(EncodingError):
        decode(encoded[:cut], max_size=10_000)
    with pytest.raises(EncodingError):
        decode(encoded + b"\x00", max_size=10_000)


def test_only_small_integers_and_empty_items_decode_from_one_byte() -> None:
    accepted = {}
    for value in range(256):
        try:
            accepted[value] = decode(bytes([value]), max_size=1)
        except EncodingError:
            continue
    assert accepted == {**{number: number for number in range(24)}, 0x40: b"", 0x80: []}


@pytest.mark.parametrize(
    ("data", "value"),
    [
        ("17", 23),
        ("1818", 24),
        ("18ff", 255),
        ("190100", 256),
        ("1a00010000", 65_536),
        ("1b0000000100000000", 1 << 32),
        ("1b7fffffffffffffff", (1 << 63) - 1),
        ("43010203", b"\x01\x02\x03"),
        ("83014102820304", [1, b"\x02", [3, 4]]),
        ("81818180", [[[[]]]]),
    ],
)
def test_valid_vectors_decode_and_encode(data: str, value) -> None:
    assert decode(bytes.fromhex(data), max_size=100) == value
    assert encode(value).hex() == data


NOT_IN_USE = ["1c", "1f", "20", "3bffffffffffffffff", "5f4100ff", "6161", "9f00ff", "a0", "c000"]
"""CBOR items outside the supported subset: negative numbers, text, maps, tags, floats and
indefinite-length items.
"""


@pytest.mark.parametrize(
    ("reason", "data"),
    each(
        ("end inside", ["", "18", "41", "5b7fffffffffffffff00", "83410182010241"]),
        ("not in its shortest form", ["1817", "1900ff", "1a0000ffff", "1b00000000ffffffff"]),
        ("not in its shortest form", ["581700", "981700"]),
        ("above 2", ["1b8000000000000000", "1bffffffffffffffff"]),
        ("not allowed", [*NOT_IN_USE, "c24101", "f4", "f6", "fb0000000000000000", "ff"]),
        ("items in", ["8201", "9b7fffffffffffffff", "9affffffff0000"]),
        ("nested deeper", ["8181818180"]),
        ("continue after", ["0000", "800000"]),
    ),
)
def test_invalid_vectors_are_rejected(reason: str, data: str) -> None:
    with pytest.raises(EncodingError, match=reason):
        decode(bytes.fromhex(data), max_size=100)


def test_size_limit_is_checked_before_parsing() -> None:
    with pytest.raises(EncodingError, match="11 bytes where at most 10"):
        decode(b"\xff" * 11, max_size=10)
    assert decode(encode(bytes(8)), max_size=9) == bytes(8)


def test_arrays_cannot_claim_more_items_than_there_are_bytes() -> None:
    nested = b"\x9a\x00\xff\xff\xff" * 4
    with pytest.raises(EncodingError, match="16777215 items in 15 bytes"):
        decode(nested, max_size=100)


@pytest.mark.parametrize("data", [bytearray(b"\x00"), memoryview(b"\x00"), "0", None])
def test_decode_takes_bytes_only(data) -> None:
    with pytest.raises(UsageError, match="takes bytes"):
        decode(data, max_size=10)


@pytest.mark.parametrize(
    "item",
    [-1, 1 << 63, True, None, 1.0, "text", bytearray(b"x"), {}, {1: 2}, [1, [None]], [[[[[]]]]]],
)
def test_encode_refuses_what_decode_would_refuse(item) -> None:
    with pytest.raises(UsageError, match="cannot be encoded"):
        encode(item)


def test_encode_rejects_self_referential_list() -> None:
    endless: list = []
    endless.append(endless)
    with pytest.raises(UsageError, match="nested deeper"):
        encode(endless)


def test_tuples_are_written_as_arrays() -> None:
    assert encode((1, (2, b"x"))) == encode([1, [2, b"x"]])


@pytest.mark.parametrize("count", [0, 23, 24, 255, 256, 65_535, 65_536])
def test_array_head_makes_an_array_of_encoded_items(count) -> None:
    assert array_head(count) + encode(7) * count == cbor2.dumps([7] * count)


def test_cbor2_decodes_byte_strings_as_long_as_the_snapshot_of_a_large_book() -> None:
    """Packed history relies on this, and cbor2 5.6.0 fails it."""
    snapshot = bytes(range(256)) * 1_000
    assert cbor2.loads(encode([snapshot])) == [snapshot]
