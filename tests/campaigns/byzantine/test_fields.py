"""The fields that the generator derives, and how it rewrites them."""

from random import Random

import pytest
from campaigns.byzantine.case import Rule
from campaigns.byzantine.fields import EXEMPT, FIELDS
from campaigns.byzantine.forms import Entry, Signer
from campaigns.byzantine.liar import name_of
from campaigns.byzantine.mutations import Mutator
from campaigns.byzantine.rewriter import Rewriter, decode_frame
from campaigns.byzantine.sweep import field_shards

from gossipbook import Keypair
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, Placement, decode_payload, encode_payload
from gossipbook.finality.messages import NUMBERS, Block, Votes, encode_message
from gossipbook.gossip.forks import GetIds
from gossipbook.log.seal import ACCEPT, NO_SEAL, Seal, Vote

NETWORK_ID = bytes(32)
LIAR, OTHER = (Keypair.from_seed(bytes([n]) * 32) for n in (1, 2))


@pytest.fixture
def rewriter():
    return Rewriter(Signer(LIAR, NETWORK_ID), Mutator(Random(0), [LIAR.peer_id, OTHER.peer_id]))


def rewritten(rewriter, message, *rule):
    return decode_frame(rewriter.rewrite_frame(encode_message(message), Rule(*rule)))


def accept(keypair, seal):
    return Vote(1, 0, ACCEPT, seal.id, keypair.peer_id).signed_by(keypair, NETWORK_ID)


def test_each_field_is_in_the_sweep_or_exempt_with_a_reason():
    swept = [path for paths in field_shards().values() for path in paths]
    assert sorted([*swept, *EXEMPT]) == sorted(FIELDS)
    assert all(EXEMPT.values())
    for kind in NUMBERS:
        for name in kind._fields:
            assert any(f"{path}.".startswith(f"{kind.__name__}.{name}.") for path in FIELDS)


def test_only_own_vote_is_changed_and_signed_again(rewriter):
    seal = Seal.make(NETWORK_ID, 1, NO_SEAL, 5, ())
    votes = accept(LIAR, seal), accept(OTHER, seal)
    own, other = rewritten(rewriter, Votes(votes), "Votes.votes.*.view", "+1").votes
    assert own.view == 1 and own.is_good(NETWORK_ID)
    assert other == votes[1]


def test_own_vote_proposes_the_altered_seal(rewriter):
    seal, altered = (Seal.make(NETWORK_ID, 1, NO_SEAL, time_ms, ()) for time_ms in (5, 4))
    proposal = Votes((accept(LIAR, seal),), (seal.encode(),))
    expected = Votes((accept(LIAR, altered),), (altered.encode(),))
    assert rewritten(rewriter, proposal, "Votes.seals.*.time_ms", "-1") == expected


def test_list_is_filled_to_its_limit_and_one_beyond(rewriter):
    message = GetIds(LIAR.peer_id, (0,))
    assert rewritten(rewriter, message, "GetIds.seqs", "at limit").seqs == tuple(range(16))
    overlong = rewriter.rewrite_frame(encode_message(message), Rule("GetIds.seqs", "over limit"))
    assert overlong == encode_message(GetIds(LIAR.peer_id, tuple(range(17))))


def test_command_is_changed_inside_its_payload(rewriter):
    body = Entry(1, 0, (), encode_payload([Placement(0, BUY, price=7, quantity=1, order_type=GTC)]))
    changed = rewriter.rewrite_entry(body, Rule("Commands.placements.*.price", "max"))
    assert decode_payload(changed.payload, 1) == (
        Placement(0, BUY, price=2**63 - 1, quantity=1, order_type=GTC),
    )


def test_frame_is_named_without_decoding():
    assert name_of(encode_message(Block(bytes(32), b""))) == "Block"
    for count in (1, 30, 300):
        assert name_of(encode_message(GetIds(LIAR.peer_id, (0,) * count))) == "GetIds"
