"""An annotated payload has a digest for each command, and a digest tells given expiries apart."""

import cbor2
import pytest
from reference.authors import buy

from gossipbook.book.annotated import EntryCommands, decode_entry, expiry_digest
from gossipbook.book.payload import Cancellation, encode_payload
from gossipbook.errors import EncodingError

PLAIN = encode_payload([buy(1), buy(2)], [7, 0])


def test_only_digests_make_an_entry_annotated():
    plain = EntryCommands((buy(1), buy(2)), (7, 0))
    annotated = plain._replace(digests=[2**32 - 1, 0])
    assert plain.encode() == (0, PLAIN)
    assert annotated.encode() == (2, cbor2.dumps([PLAIN, [2**32 - 1, 0]]))
    assert [decode_entry(*each.encode(), 1) for each in (plain, annotated)] == [plain, annotated]
    assert decode_entry(1, PLAIN, 1).commands == ()


@pytest.mark.parametrize("digests", [[], [1], [1, 2, 3], [1, 2**32], [1, 2, b""], 7])
def test_each_command_needs_one_digest(digests):
    with pytest.raises(EncodingError):
        decode_entry(2, cbor2.dumps([PLAIN, digests]), 1)


@pytest.mark.parametrize(
    ("kind", "item"),
    [(2, cbor2.loads(PLAIN)), (2, [PLAIN, [1, 2], 0]), (2, [b"", []]), (0, [PLAIN, [1, 2]])],
)
def test_any_other_form_is_malformed(kind, item):
    with pytest.raises(EncodingError):
        decode_entry(kind, cbor2.dumps(item), 1)


def test_digest_covers_each_expiry_and_its_place():
    def digest(*expiries_ms):
        return expiry_digest([buy(1)._replace(expires_ms=ms) for ms in expiries_ms])

    assert digest(0, 0) == expiry_digest([Cancellation(0, 1, 2)]) == 0
    assert len({0, digest(5, 0), digest(0, 5), digest(-5, 0), digest(6, 0), digest(5, 5)}) == 6
