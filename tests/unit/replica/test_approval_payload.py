"""The one decoder accepts, ignores and counts the same payloads as the decoders of release 0.6."""

from itertools import product
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st
from reference.approvals import MAX_BYTES, meaning_of
from support.approvals import decoded_meaning
from support.repetition import example_counts
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.log.entry import KIND_APPROVAL, KIND_COMMANDS
from gossipbook.replica.approval_payload import (
    SignedListing,
    Tag,
    Withdrawal,
    decode_approval,
    decode_approvals,
)
from gossipbook.replica.statements import Claim, Kind, Statement
from gossipbook.util.encoding import encode

ANN, BOB = keypair(1).peer_id, keypair(2).peer_id
TEA = gb.Market("TEA")
CAPPED = gb.Market("TEA", max_open_orders=1)
FUNDED = gb.Market("TEA", funds={ANN: gb.Funds(1, 2)})
FIELDS = [
    *(0, 1, 2, ANN, BOB, bytes(32), ANN[:31], b"", b"TEA", b"\xff", b"A" * 60, b"A" * 61, []),
    *(market.fields() for market in (TEA, CAPPED, FUNDED)),
    [b"TEA", b"1.0", b"1", 0],
    [*FUNDED.fields(), 0],
    *([0, ANN, 1, b"ann"], [3, ANN, 1, BOB], [1, ANN, 1, ANN], [4, ANN, 1, b""]),
]


def payloads_of(*counts):
    return [
        encode([tag, *fields])
        for count in counts
        for tag in range(11)
        for fields in product(FIELDS, repeat=count)
    ]


@pytest.mark.long
def test_every_combination_of_fields_means_what_it_meant():
    for data in [*payloads_of(0, 1, 2), encode([]), encode(0), encode([b"", ANN]), b""]:
        assert decoded_meaning(data) == meaning_of(data), data.hex()


@pytest.mark.long
@example_counts(in_ci=100, in_soaks=300)
@given(st.data())
def test_damaged_payload_means_what_it_meant(data):
    tag, fields = data.draw(st.sampled_from(VALID))
    payload = encode([tag, *fields, *data.draw(st.lists(st.sampled_from(FIELDS), max_size=1))])
    start = data.draw(st.integers(0, len(payload)))
    end = start + data.draw(st.integers(0, 2))
    damaged = payload[:start] + data.draw(st.binary(max_size=2)) + payload[end:]
    assert decoded_meaning(damaged) == meaning_of(damaged)


VALID = [
    *[(0, [ANN, 1]), (1, [ANN]), (2, [ANN, BOB]), (3, [TEA.fields()]), (4, [FUNDED.fields(), 1])],
    *[(4, [CAPPED.fields(), 0]), (5, [2]), (6, [[0, ANN, 1, b"ann"]]), (7, [ANN]), (8, [b"TEA"])],
    (9, [ANN]),
]


@pytest.mark.parametrize("excess", [0, 1])
def test_payload_beyond_the_size_of_an_entry_is_ignored(excess):
    row = [0, ANN, 1, b"ann"]
    padding = MAX_BYTES - len(encode([6, row, b""])) - 2 + excess
    data = encode([6, row, bytes(padding)])
    assert len(data) == MAX_BYTES + excess
    assert (decode_approval(data) is None) == bool(excess)


def test_approvals_are_filtered_by_kind_author_and_level():
    def entry(key, *fields, kind=KIND_APPROVAL):
        return Mock(key=key, kind=kind, payload=encode(fields))

    entries = [
        entry(ANN, 4, TEA.fields(), 0),
        entry(ANN, 4, CAPPED.fields(), 3),
        entry(BOB, 1, ANN),
        entry(BOB, 1, BOB, kind=KIND_COMMANDS),
        entry(BOB, 1),
    ]

    def found(*tags, **filters):
        return [payload for _, payload in decode_approvals(entries, *tags, **filters)]

    plain, capped, removal = SignedListing(TEA, None), SignedListing(CAPPED, 2), gb.Remove(ANN)
    assert found() == [plain, capped, removal]
    assert found(level=1) == [plain, removal]
    assert found(authors=[BOB]) == found([Tag.REMOVE]) == [removal]


def test_table_of_funds_is_decoded_only_on_request(monkeypatch):
    monkeypatch.setattr(gb.Market, "read_strictly", Mock(side_effect=AssertionError))
    assert decode_approval(encode([4, FUNDED.fields(), 77]), [Tag.ADMIT]) is None


def test_withdrawal_ends_what_is_about_its_subject():
    named = Statement(Kind.PROPOSED_NAME, ANN, Claim(1, b"ann"))
    things = [gb.Admit(ANN), gb.Replace(ANN, BOB), gb.Demote(BOB), named, FUNDED]
    assert list(map(Withdrawal(ANN).ends, things)) == [True, True, False, True, False]
    assert list(map(Withdrawal(BOB).ends, things)) == [False, True, True, False, False]
    assert list(map(Withdrawal("TEA").ends, things)) == [False, False, False, False, True]
