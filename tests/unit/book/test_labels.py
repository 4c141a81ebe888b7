import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossipbook.book.annotated import EntryCommands, decode_entry
from gossipbook.book.commands import CancelOrder, CommandId, LimitOrder, MarketOrder, ReplaceOrder
from gossipbook.book.labels import checked_label, label_for, ref_in, suffix_in
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import (
    MAX_PAYLOAD_BYTES,
    Cancellation,
    Placement,
    encode_payload,
    to_integers,
    user_command,
)
from gossipbook.book.repeats import with_call_ids
from gossipbook.errors import EncodingError, InvalidCommand
from gossipbook.genesis import Genesis, Market
from gossipbook.util.encoding import MAX_INTEGER, encode

ME = b"A" * 32
GENESIS = Genesis("game", [Market("GOLD"), Market("ITEM/*", family=True)])
SWORD = CommandId("ITEM/sword", ME, 3, 0)
ORDER = Placement(0, 0, 5, 1, GTC)


@pytest.mark.parametrize(
    ("command", "market", "label"),
    [
        (LimitOrder("GOLD", "buy", price=5, quantity=1), 0, b""),
        (LimitOrder("GOLD", "buy", price=5, quantity=1, ref="gtc"), 0, b" gtc"),
        (LimitOrder("ITEM/sword", "buy", price=5, quantity=1, ref="a b"), 1, b"sword a b"),
        (MarketOrder("ITEM/sword", "buy", quantity=1, ref=" ä"), 1, b"sword  \xc3\xa4"),
        (CancelOrder(SWORD), 1, b"sword"),
        (ReplaceOrder(SWORD, price=6), 1, b"sword"),
    ],
)
def test_command_round_trips_through_its_label_and_its_entry(command, market, label):
    instruction = to_integers(command, GENESIS, ME)
    assert (instruction.market, instruction.label) == (market, label)
    kind, payload = EntryCommands([instruction]).encode()
    plain = encode_payload([instruction])
    assert (kind, payload) == ((2, encode([plain, [], [label]])) if label else (0, plain))
    (decoded,) = decode_entry(kind, payload, 2).commands
    assert user_command(decoded, GENESIS.markets[market], ME) == command
    assert ("ref=" in repr(command)) == (b" " in label)


def test_order_for_a_whole_family_is_refused():
    with pytest.raises(InvalidCommand, match="is a family of markets; name one, as in ITEM/x"):
        to_integers(MarketOrder("ITEM/*", "buy", quantity=1), GENESIS, ME)


@pytest.mark.parametrize(
    "ref", ["", "x" * 129, "ä" * 65, "a\nb", "\x1b[2J", "\x7f", "\x9b", "\ud800", b"job", 17]
)
def test_reference_must_be_short_text(ref):
    with pytest.raises(InvalidCommand, match="ref is"):
        LimitOrder("GOLD", "buy", price=5, quantity=1, ref=ref)


@given(st.text(max_size=130))
def test_peers_accept_exactly_the_references_that_an_order_can_have(ref):
    try:
        MarketOrder("GOLD", "buy", quantity=1, ref=ref)
    except InvalidCommand:
        with pytest.raises(EncodingError):
            checked_label(b"sword " + ref.encode())
    else:
        label = checked_label(label_for(b"sword", ref))
        assert (suffix_in(label), ref_in(label)) == (b"sword", ref)


@pytest.mark.parametrize(
    "labels",
    [
        [],
        [b""],
        [b"a", b"b"],
        [7],
        [[b"a"]],
        [b"a/b"],
        [b"x" * 33],
        [b"a "],
        [b"a \xff"],
        [b"a \xed\xa0\x80"],
        [b"a b\n"],
    ],
)
def test_malformed_labels_make_the_payload_invalid(labels):
    with pytest.raises(EncodingError):
        decode_entry(2, encode([encode_payload([ORDER]), [], labels]), 1)


def test_only_an_order_has_a_reference():
    with pytest.raises(EncodingError, match="only an order"):
        decode_entry(*EntryCommands([Cancellation(0, 1, 0, b"sword job")]).encode(), 1)


def test_largest_call_fits_an_entry():
    order = Placement(65_535, 1, MAX_INTEGER, MAX_INTEGER, GTC, MAX_INTEGER)
    orders = [order._replace(label=label_for(b"x" * 32, "y" * 128))] * 256
    client_ids = range(MAX_INTEGER - 256, MAX_INTEGER)
    commands = EntryCommands(orders, tuple(client_ids), [2**32 - 1] * 256)
    kind, payload = commands.encode()
    assert len(payload) <= MAX_PAYLOAD_BYTES and decode_entry(kind, payload, 65_536) == commands


def test_call_with_another_label_is_no_repeat():
    def call_id(*labels):
        call = [ORDER._replace(label=label) for label in labels]
        return with_call_ids(ME, call, [7] * len(call))[0].call_id

    calls = [(b"", b""), (b"a", b""), (b"", b"a"), (b"a", b"a"), (b"a x", b""), (b"a y", b"")]
    assert len({call_id(*labels) for labels in calls}) == len(calls)
