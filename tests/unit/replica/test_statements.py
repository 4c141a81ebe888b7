"""The encoding of statements about names and key successions."""

import pytest
from compatibility.vectors.wire_page import BLOCKS
from support.trio_peers import keypair

from gossipbook.book.payload import MAX_PAYLOAD_BYTES
from gossipbook.replica.approval_payload import REPEAT_REQUEST, decode_statements, encode_statements
from gossipbook.replica.statements import STATEMENTS_PER_ENTRY, Claim, Kind, Statement
from gossipbook.util.encoding import MAX_INTEGER, encode

OLD, NEW = b"\x01" * 32, b"\x02" * 32
NAMED = Statement(Kind.NAME, OLD, Claim(1, b"gina"))


def test_encoding_matches_the_wire_format():
    proposal = Statement(Kind.PROPOSED_NAME, keypair(3).peer_id, Claim(1, b"carol"))
    assert encode_statements([proposal]) == BLOCKS["statement"]
    assert REPEAT_REQUEST.hex() == "8106"


def test_largest_statements_fit_into_an_entry():
    longest_name = ("𠮷" * 32).encode()
    assert len(longest_name) == 128
    statements = [Statement(Kind.NAME, OLD, Claim(MAX_INTEGER, longest_name))]
    statements *= STATEMENTS_PER_ENTRY
    data = encode_statements(statements)
    assert len(data) <= MAX_PAYLOAD_BYTES and decode_statements(data) == statements


@pytest.mark.parametrize(
    "row",
    [
        7,
        [0, OLD, 1],
        [4, OLD, 1, b"gina"],
        [0, OLD[1:], 1, b"gina"],
        [0, OLD, b"1", b"gina"],
        *[
            [0, OLD, 1, name]
            for name in (b"", b"a b", b"=1", b"a\n", b"\x1b[2J", b"\xff", b"a" * 33)
        ],
        [2, OLD, 1, "gi\u0308na".encode()],
        [1, OLD, 1, NEW[1:]],
        [3, OLD, 1, OLD],
    ],
)
def test_invalid_row_is_skipped(row):
    assert decode_statements(encode([6, row, [0, OLD, 1, b"gina"]])) == [NAMED]


@pytest.mark.parametrize("data", [b"", b"\xff", encode(6), encode([5, [0, OLD, 1, b"gina"]])])
def test_other_approval_has_no_statements(data):
    assert decode_statements(data) == []
