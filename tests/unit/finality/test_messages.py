"""The wire format: each message has one canonical encoding, and anything else raises a
`RemoteError`.
"""

from typing import Any

import cbor2
import pytest
from support.message_examples import ALICE_HEAD, EXAMPLES

from gossipbook.errors import EncodingError, ProtocolViolation, RemoteError
from gossipbook.finality.messages import KINDS, NUMBERS, decode_message, encode_message, kind_of
from gossipbook.gossip.fetching import GetEntries, News
from gossipbook.gossip.forks import GetIds
from gossipbook.util.encoding import encode

LIMIT = 1 << 20
A, B = b"a" * 32, b"b" * 32
VOTE = (1).to_bytes(8) + bytes(4) + b"\x00" + A + B + bytes(64)  # view 0: accept seal A, by B
STATE = VOTE[:12] + b"\x03" + VOTE[13:]  # checkpoint 1 has root A
CERTIFICATE = cbor2.dumps([1, B, A, STATE])
EXAMPLE_OF = {NUMBERS[type(message)]: message for message in EXAMPLES}
kinds = pytest.mark.parametrize("kind", [*range(21), *range(23, 34)])


@kinds
def test_every_message_kind_round_trips(kind: int) -> None:
    message = EXAMPLE_OF[kind]
    data = encode_message(message)
    assert cbor2.loads(data)[0] == kind
    assert decode_message(data, max_size=LIMIT) == message
    assert KINDS[kind].__name__ == type(message).__name__


def test_every_message_kind_has_an_example() -> None:
    assert [type(message) for message in EXAMPLES] == list(NUMBERS)


@pytest.mark.parametrize("fields", [[21, 1], [22, b""]])
def test_reserved_number_is_an_unknown_kind(fields: list[object]) -> None:
    with pytest.raises(ProtocolViolation, match=f"unknown message kind {fields[0]}"):
        decode_message(cbor2.dumps(fields), max_size=LIMIT)


@kinds
def test_truncated_or_padded_message_is_rejected(kind: int) -> None:
    data = encode_message(EXAMPLE_OF[kind])
    for size in range(len(data)):
        with pytest.raises(RemoteError):
            decode_message(data[:size], max_size=LIMIT)
    with pytest.raises(EncodingError):
        decode_message(data + b"\0", max_size=LIMIT)


@kinds
def test_oversized_frame_is_rejected_before_decoding(kind: int) -> None:
    data = encode_message(EXAMPLE_OF[kind])
    with pytest.raises(EncodingError, match="at most"):
        decode_message(data, max_size=len(data) - 1)


def fields(kind: int) -> list[Any]:
    return list(cbor2.loads(encode_message(EXAMPLE_OF[kind])))


@kinds
def test_message_with_mutated_fields_is_rejected_or_round_trips(kind: int) -> None:
    good = fields(kind)
    wrong = [
        [*good[:index], value, *good[index + 1 :]]
        for index in range(1, len(good))
        for value in (0, 1 << 62, b"", b"x", b"x" * 31, b"\xff" * 33, [], [b"x"], [[]])
    ]
    wrong += [good[:-1], [*good, 0], [*good, b""], [*good, []], good[:1], good[:1] * 300]
    for mutated in wrong:
        data = cbor2.dumps(mutated)
        try:
            message = decode_message(data, max_size=LIMIT)
        except RemoteError:
            continue
        assert encode_message(message) == data, mutated


@pytest.mark.parametrize("item", [0, b"", [], [b""], [[]], [27], [99, 1], [1 << 62]])
def test_message_without_known_kind_is_rejected(item: object) -> None:
    with pytest.raises(ProtocolViolation):
        decode_message(cbor2.dumps(item), max_size=LIMIT)


@pytest.mark.parametrize(
    "message",
    [
        [0, 4, b""],  # unknown flag
        [0, 0, b"x" * 79],
        [0, 0, ALICE_HEAD.pack(), 5],  # a run that is not bytes
        [1, b"a" * 32 + (1 << 63).to_bytes(8) + (1).to_bytes(4)],  # beyond the number of any entry
        [1, b"a" * 32 + (0).to_bytes(8) + (0).to_bytes(4)],  # an empty range
        [2, A, 1, 0, 0, 0, 0, ((1).to_bytes(8) + A + B) * 65],  # too many cuts
        [3, b"", b"", 0],  # parts without bits
        [3, b"", A, 2],
        [4, bytes(2_047)],
        [2, A, 1, 0, 0, 0, b""],  # one integer is missing
        [2, A, 1, 0, 0, 0, 0, 0, b""],
        [5, A],
        [5, A, *range(17)],
        [6, A, ((0).to_bytes(8) + B) * 17],
        [7],
        [7, *[b"p"] * 65],
        [10, A, b""],  # no address
        [10, A, b"x" * 129],
        [10, *[A, b"x"] * 65],
        [10, A],
        [12, ALICE_HEAD.pack() * 34],
        [12, ALICE_HEAD.pack(), 0],  # a count of 0 is omitted
        [12, b""],
        [13, b""],  # no vote
        [13, VOTE[:-1]],
        [13, STATE],  # a vote on a checkpoint
        [13, VOTE[:12] + b"\x04" + VOTE[13:]],  # unknown vote kind
        [13, VOTE[:12] + b"\x02" + VOTE[13:]],  # a "skip" vote with a seal id
        [13, VOTE * 1_025],
        [13, VOTE, *[b"s"] * 17],
        [14],
        [14, b"s"],  # a seal without a certificate
        [14, *[b"s", VOTE] * 17],
        [15, 1, 2],
        [16, b""],  # no vote
        [16, STATE[:-1]],
        [16, VOTE],  # a vote on a seal
        [16, STATE * 901],
        [16, STATE[:13] + bytes(32) + STATE[45:]],  # no root
        [17, b""],
        [18, b""],  # no checkpoint
        [18, 0, CERTIFICATE],
        [18, b"", 0],
        [18, b"", cbor2.dumps([1, B, A, STATE[:-1]])],
        [19, 1, b""],
        [20, 1, 1, 1],
        [20, 1, 1, bytes(32_769)],
    ],
)
def test_message_with_invalid_or_oversized_fields_is_rejected(message: list[Any]) -> None:
    with pytest.raises(ProtocolViolation):
        decode_message(cbor2.dumps(message), max_size=LIMIT)


@pytest.mark.parametrize(
    "message",
    [
        [16, STATE * 900],
        [18, b"", CERTIFICATE],
        [18, bytes(250_000), CERTIFICATE, CERTIFICATE],
        [20, 1, 1, bytes(32_768)],
    ],
)
def test_message_at_size_limits_is_accepted(message: list[Any]) -> None:
    data = cbor2.dumps(message)
    assert encode_message(decode_message(data, max_size=LIMIT)) == data


@pytest.mark.parametrize(
    "certificate",
    [
        b"",
        cbor2.dumps([1, B, A]),
        cbor2.dumps([b"", B, A, b""]),
        cbor2.dumps([1, B + b"b", A, b""]),  # one byte too long
        cbor2.dumps([1, B, A[1:], b""]),
        # Exceeds 8,192 bytes, which fit the votes of all witnesses.
        cbor2.dumps([1, B, A, STATE * 59]),
    ],
)
def test_malformed_checkpoint_certificate_is_rejected(certificate: bytes) -> None:
    with pytest.raises(EncodingError):
        decode_message(cbor2.dumps([18, b"", certificate]), max_size=LIMIT)


def test_news_message_encodes_its_reply_and_complete_fields_as_flag_bits() -> None:
    for flags, (reply, complete) in enumerate([(0, 0), (1, 0), (0, 1), (1, 1)]):
        news = News((), (), reply=bool(reply), complete=bool(complete))
        assert encode_message(news) == cbor2.dumps([0, flags, b""])


def test_ranges_and_ids_are_packed_in_fixed_width() -> None:
    want = encode_message(GetEntries(((A, 5, 7),)))  # type: ignore[arg-type]
    assert want == cbor2.dumps([1, A + (5).to_bytes(8) + (7).to_bytes(4)])
    assert encode_message(GetIds(A, (1, 300))) == cbor2.dumps([5, A, 1, 300])  # type: ignore[arg-type]


@pytest.mark.parametrize("items", [1, 23, 24, 255, 256, 65_536])
def test_kind_is_read_behind_an_array_header_of_any_size(items: int) -> None:
    for number in 0, 23, 24:
        assert kind_of(encode([number, *[1] * (items - 1)])) is KINDS[number]


@pytest.mark.parametrize(
    "frame", ["", "0000", "8000", "81", "9900", "8118", "8140", "818100", "8115", "811863", "ff00"]
)
def test_frame_that_begins_with_no_known_number_has_no_kind(frame: str) -> None:
    assert kind_of(bytes.fromhex(frame)) is None
