"""Payload encoding: hand-written vectors, round trips and malformed input."""

from datetime import timedelta
from decimal import Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.payloads import LIMIT, instructions

from gossipbook.book.commands import CancelOrder, CommandId, LimitOrder, MarketOrder, ReplaceOrder
from gossipbook.book.order_types import FOK, GTC, IOC, POST_ONLY
from gossipbook.book.payload import (
    BUY,
    MAX_PAYLOAD_BYTES,
    SELL,
    Cancellation,
    Placement,
    Replacement,
    dated,
    decode_calls,
    decode_payload,
    encode_payload,
    to_integers,
    user_command,
)
from gossipbook.errors import EncodingError, InvalidCommand, UnknownMarket
from gossipbook.genesis import Genesis, Market
from gossipbook.identity import Keypair
from gossipbook.util.encoding import encode

ME, OTHER = (Keypair.from_seed(bytes([n]) * 32).peer_id for n in (1, 2))
GENESIS = Genesis("g", [Market("BTC-USD", "0.01", "0.0001"), Market("A/B", "5", "2")])
YEAR_10000_MS = 253_402_300_800_000


def test_payload_bytes_are_frozen():
    commands = (
        Placement(0, BUY, price=6_400_001, quantity=5_000, order_type=GTC),
        Placement(1, SELL, price=0, quantity=7, order_type=IOC),
        Cancellation(0, target_seq=300, target_index=2),
        Replacement(1, target_seq=23, target_index=24, price=0, quantity=65_536, reduce_by=0),
        Placement(0, BUY, price=1, quantity=1, order_type=GTC, expires_ms=1_767_225_600_000),
        Replacement(
            0,
            target_seq=0,
            target_index=0,
            price=0,
            quantity=0,
            reduce_by=0,
            expires_ms=1_767_225_600_001,
        ),
    )
    by_hand = bytes.fromhex(
        "86"  # six commands
        "86 00 00 00 1a0061a801 191388 00"
        "84 01 01 01 07"
        "84 02 00 19012c 02"
        "87 03 01 17 1818 00 1a00010000 00"
        "87 00 00 00 01 01 00 1b0000019b76daa800"
        "88 03 00 00 00 00 00 00 1b0000019b76daa801"
    )
    assert encode_payload(commands) == by_hand
    assert decode_payload(by_hand, 2) == commands


def test_client_id_is_encoded_before_its_commands():
    cancel = Cancellation(0, target_seq=1, target_index=1)
    data = encode_payload([cancel] * 5, [0, 7, 7, 9, 0])
    assert data == encode([[2, 0, 1, 1], 7, *[[2, 0, 1, 1]] * 2, 9, [2, 0, 1, 1], 0, [2, 0, 1, 1]])
    assert decode_calls(data, 2) == ((cancel,) * 5, (0, 7, 7, 9, 0))
    assert decode_calls(encode_payload([cancel]), 2) == ((cancel,), ())


@pytest.mark.long
@given(st.lists(st.tuples(instructions(2), st.integers(0, 2)), min_size=1, max_size=20))
def test_payload_round_trips(submitted):
    commands, client_ids = zip(*submitted, strict=True)
    assert decode_payload(encode_payload(commands), 2) == commands
    data = encode_payload(commands, client_ids)
    assert decode_calls(data, 2) == (commands, client_ids if any(client_ids) else ())


def test_relative_expiry_becomes_absolute_at_signing():
    order = LimitOrder("A/B", "buy", price=5, quantity=2, expires=timedelta(seconds=2))
    placement = to_integers(order, GENESIS, ME)
    assert dated([placement, Cancellation(0, target_seq=1, target_index=1)], 10_000) == (
        Placement(1, BUY, price=1, quantity=1, order_type=GTC, expires_ms=12_000),
        Cancellation(0, target_seq=1, target_index=1),
    )
    assert dated([placement._replace(expires_ms=7)], 10_000)[0].expires_ms == 7


@given(instructions(2, latest_ms=YEAR_10000_MS - 1))
def test_instruction_round_trips_through_user_command(instruction):
    command = user_command(instruction, GENESIS.markets[instruction.market], ME)
    if isinstance(instruction, Placement) and instruction.price == 0:
        assert isinstance(command, MarketOrder)
    assert to_integers(command, GENESIS, ME) == instruction


@given(st.binary(max_size=80))
def test_arbitrary_bytes_are_rejected_or_canonical(data):
    try:
        commands, client_ids = decode_calls(data, 2)
    except EncodingError:
        return
    assert encode_payload(commands, client_ids or None) == data


GOOD = {
    "limit": [0, 0, 1, 1, 1, 3],
    "market": [1, 1, 1, 1],
    "cancel": [2, 0, 0, 255],
    "replace": [3, 0, LIMIT, 255, 1, 0, 1],
}


@pytest.mark.parametrize(
    "item",
    [
        *[
            [command]
            for command in (
                [0, 0, 1, 0, 1, 0],  # price 0
                [0, 0, 1, 1, 0, 0],  # quantity 0
                [0, 0, 2, 1, 1, 0],  # side
                [0, 0, 1, 1, 1, 4],  # time in force
                [0, 2, 1, 1, 1, 0],  # no such market
                [0, 0, 1, 1, 1],
                [0, 0, 1, 1, 1, 0, 0],  # expiry 0
                [0, 0, 1, 1, 1, 0, 5, 5],
                [0, 0, 1, 1, b"", 0],
                [1, 0, 2, 1],
                [1, 0, 0, 0],
                [1, 2, 0, 1],
                [1, 0, 0, 1, 1],
                [2, 0, 0, 256],
                [2, 2, 0, 0],
                [2, 0, 0, 0, 0],
                [3, 0, 0, 0, 0, 0, 0],  # nothing changes
                [3, 0, 0, 0, 0, 1, 1],  # both sizes
                [3, 0, 0, 256, 1, 0, 0],
                [3, 2, 0, 0, 1, 0, 0],
                [3, 0, 0, 0, 1, 0],
                [3, 0, 0, 0, 1, 0, 0, 0],  # expiry 0
                [4, 0, 0, 0],
                [0],
                [],
                [[0], 0, 1, 1, 1, 0],
                7,
                b"",
            )
        ],
        [],
        7,
        b"abc",
        [GOOD["limit"]] * 257,
        [GOOD["limit"], [9, 0, 0, 0]],
        [7],
        [0, GOOD["limit"]],  # clears a client id that was never set
        [GOOD["limit"], 0, GOOD["limit"]],
        [7, GOOD["limit"], 7, GOOD["limit"]],  # the same id again
        [7, 8, GOOD["limit"]],
        [GOOD["limit"], 7],  # an id without commands
    ],
)
def test_malformed_or_out_of_range_payload_is_rejected(item):
    with pytest.raises(EncodingError):
        decode_payload(encode(item), 2)


def test_payload_with_boundary_values_is_accepted():
    assert len(decode_payload(encode([*GOOD.values()] * 64), 2)) == 256


def test_payload_is_accepted_only_up_to_the_size_limit():
    worst = Replacement(
        1023,
        target_seq=LIMIT,
        target_index=255,
        price=LIMIT,
        quantity=LIMIT,
        reduce_by=0,
        expires_ms=LIMIT,
    )
    assert len(encode_payload([worst] * 256, [LIMIT - n for n in range(256)])) < MAX_PAYLOAD_BYTES
    with pytest.raises(EncodingError, match="at most 65536"):
        decode_payload(bytes(MAX_PAYLOAD_BYTES + 1), 2)


def test_commands_become_ticks_and_lots():
    order = LimitOrder("BTC-USD", "sell", price="64000.01", quantity="0.5", time_in_force="fok")
    assert to_integers(order, GENESIS, ME) == Placement(
        0, SELL, price=6_400_001, quantity=5_000, order_type=FOK
    )
    order = LimitOrder("A/B", "buy", price=10, quantity=Decimal("4"), post_only=True)
    assert to_integers(order, GENESIS, ME) == Placement(
        1, BUY, price=2, quantity=2, order_type=POST_ONLY
    )
    assert to_integers(MarketOrder("A/B", "buy", quantity=6), GENESIS, ME) == Placement(
        1, BUY, price=0, quantity=3, order_type=IOC
    )
    mine = CommandId("A/B", ME, 9, 1)
    assert to_integers(CancelOrder(mine), GENESIS, ME) == Cancellation(
        1, target_seq=9, target_index=1
    )
    assert to_integers(ReplaceOrder(mine, price=5, reduce_by=2), GENESIS, ME) == Replacement(
        1, target_seq=9, target_index=1, price=1, quantity=0, reduce_by=1
    )


def test_to_integers_rejects_invalid_commands():
    theirs = CommandId("BTC-USD", OTHER, 0, 0)
    for command in (CancelOrder(theirs), ReplaceOrder(theirs, price=1)):
        with pytest.raises(InvalidCommand, match="only the author"):
            to_integers(command, GENESIS, ME)
    with pytest.raises(InvalidCommand):
        to_integers(LimitOrder("BTC-USD", "buy", price="0.001", quantity=1), GENESIS, ME)
    with pytest.raises(InvalidCommand):
        to_integers(MarketOrder("A/B", "buy", quantity=3), GENESIS, ME)
    with pytest.raises(InvalidCommand):
        to_integers(LimitOrder("A/B", "buy", price=5 * 2**63, quantity=2), GENESIS, ME)
    with pytest.raises(UnknownMarket):
        to_integers(MarketOrder("NO", "buy", quantity=3), GENESIS, ME)
    with pytest.raises(UnknownMarket):
        to_integers(CancelOrder(CommandId("NO", ME, 0, 0)), GENESIS, ME)
    with pytest.raises(InvalidCommand, match="not a command"):
        to_integers("buy", GENESIS, ME)
