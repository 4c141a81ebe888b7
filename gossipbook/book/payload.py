"""Entry payloads: commands in integer units (instructions), and their wire encoding.

A payload is an array of 1 to 256 commands, each an array that begins with its kind. A cancel or
replacement identifies its target by seq and index only. The author is always the signer, so a
cancel of another author's order cannot be expressed.

    [0, market, side, price, quantity, order type(, expires)]       limit order
    [1, market, side, quantity]                                     market order
    [2, market, seq, index]                                         cancel
    [3, market, seq, index, price, quantity, reduce_by(, expires)]  replace (0 = leave as it is)

Prices are in ticks and quantities in lots. A market is a revision number, and an expiry is in
milliseconds since 1970. An integer between commands sets the client id (idempotency key) of the
commands that follow; 0 clears it. Labels travel beside the payload (`annotated.py`).
"""

import re
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any, Final, NamedTuple, TypeAlias

import cbor2

from gossipbook.book.commands import (
    SIDES,
    CancelOrder,
    Command,
    CommandId,
    Expiry,
    LimitOrder,
    MarketOrder,
    ReplaceOrder,
)
from gossipbook.book.labels import label_for, ref_in, suffix_in
from gossipbook.book.order_types import IOC, NUMBERS, ORDER_TYPES, RESTING_TYPES
from gossipbook.errors import EncodingError, InvalidCommand
from gossipbook.genesis import Genesis, Market, ms_at, time_at
from gossipbook.identity import PeerId, short
from gossipbook.util.encoding import MAX_INTEGER, Encodable, encode

BUY = 0
SELL = 1

MAX_PAYLOAD_BYTES = 65_536
MAX_COMMANDS = 256

_LIMIT_ORDER, _MARKET_ORDER, _CANCEL, _REPLACE = range(4)
"""The kinds of commands on the wire."""

_MS = timedelta(milliseconds=1)
_LATEST_MS = ms_at(datetime.max.replace(tzinfo=UTC))


class Placement(NamedTuple):
    """A new order. `price` 0 means a market order, whose `order_type` is IOC.

    `expires_ms` is the expiry in milliseconds since 1970, or 0 for none. A negative value is a
    duration, which `dated` converts to a time when the command is signed. `call_id` is not encoded,
    but derived from the client id (`repeats.py`); 0 without one. `label` has the order's market
    within its family, and its reference (`labels.py`).
    """

    market: int
    side: int
    price: int
    quantity: int
    order_type: int
    expires_ms: int = 0
    call_id: int = 0
    label: bytes = b""


class Cancellation(NamedTuple):
    """An instruction to cancel the signer's order (`target_seq`, `target_index`)."""

    market: int
    target_seq: int
    target_index: int
    label: bytes = b""


class Replacement(NamedTuple):
    """An instruction to change the signer's order (`target_seq`, `target_index`). A value of 0
    leaves that field of the order unchanged.
    """

    market: int
    target_seq: int
    target_index: int
    price: int
    quantity: int
    reduce_by: int
    expires_ms: int = 0
    call_id: int = 0
    label: bytes = b""


class OversizedPlacement(Placement):
    """A placement that exceeds 2^63 - 1 ticks or lots after conversion to smaller units."""

    __slots__ = ()


class OversizedReplacement(Replacement):
    """A replacement that exceeds 2^63 - 1 ticks or lots after conversion to smaller units."""

    __slots__ = ()


Instruction: TypeAlias = Placement | Cancellation | Replacement


def dated(instructions: Iterable[Instruction], time_ms: int) -> tuple[Instruction, ...]:
    """Return the commands with each relative expiry converted to an absolute time. `time_ms` is the
    signing time.
    """
    return tuple(
        [
            instruction._replace(expires_ms=time_ms - instruction.expires_ms)
            if not isinstance(instruction, Cancellation) and instruction.expires_ms < 0
            else instruction
            for instruction in instructions
        ]
    )


def with_expiry_capped(command: Placement | Replacement, closes_ms: int) -> Placement | Replacement:
    """Return the command with its expiry capped at the market's closing time. An order that cannot
    rest in the book is returned unchanged.
    """
    if isinstance(command, Replacement):
        is_longer = command.expires_ms > closes_ms
    else:
        is_longer = command.order_type in RESTING_TYPES and not 0 < command.expires_ms <= closes_ms
    if not is_longer:
        return command
    # Both kinds end in the same three fields; `_replace` would take longer than matching the order.
    return _new_tuple(type(command), (*command[:-3], closes_ms, command.call_id, command.label))


def in_finer_units(instruction: Instruction, market: int, ticks: int, lots: int) -> Instruction:
    """Convert a command to the smaller tick and lot sizes of the market revision `market`.

    Prices are multiplied by `ticks`, and sizes by `lots`. On overflow, the result is an
    `OversizedPlacement` or `OversizedReplacement`, which the engine rejects.
    """
    if isinstance(instruction, Cancellation):
        return instruction._replace(market=market)
    price, quantity = instruction.price * ticks, instruction.quantity * lots
    scaled = instruction._replace(market=market, price=price, quantity=quantity)
    if isinstance(scaled, Replacement):
        scaled = scaled._replace(reduce_by=min(scaled.reduce_by * lots, MAX_INTEGER))
    if max(price, quantity) <= MAX_INTEGER:
        return scaled
    if isinstance(scaled, Replacement):
        return OversizedReplacement(*scaled)
    return OversizedPlacement(*scaled)


def in_units(instruction: Instruction, market: int, ticks: int, lots: int) -> Instruction:
    """Convert a command to smaller tick and lot sizes, for signing again in a successor network.

    Unlike in `in_finer_units`, the result must be encodable, so price and quantity are capped at
    2^63 - 1.
    """
    scaled = in_finer_units(instruction, market, ticks, lots)
    if isinstance(scaled, Cancellation):
        return scaled
    assert not isinstance(instruction, Cancellation)
    price, quantity = min(scaled.price, MAX_INTEGER), min(scaled.quantity, MAX_INTEGER)
    return type(instruction)._make(scaled._replace(price=price, quantity=quantity))


def encode_payload(
    instructions: Sequence[Instruction], client_ids: Sequence[int] | None = None
) -> bytes:
    """Encode commands without their labels. `client_ids` has one client id for each command, or 0
    where a command has none.
    """
    assert 1 <= len(instructions) <= MAX_COMMANDS, (
        f"invalid command count for one entry: {len(instructions)}"
    )
    items: list[Encodable] = [*map(_to_array, instructions)]
    if client_ids is not None:
        items = _with_ids(items, client_ids)
    data = cbor2.dumps(items)
    # What matches the grammar needs none of the slower checks of `encode`.
    return data if _PAYLOAD.fullmatch(data) else encode(items)


def _with_ids(commands: list[Encodable], client_ids: Sequence[int]) -> list[Encodable]:
    """Return a payload's items: the commands, and before them each change of the client id."""
    items: list[Encodable] = []
    latest = 0
    for command, client_id in zip(commands, client_ids, strict=True):
        if client_id != latest:
            items.append(client_id)
            latest = client_id
        items.append(command)
    return items


def decode_payload(data: bytes, market_count: int) -> tuple[Instruction, ...]:
    """Decode a payload's commands. Raises `EncodingError` if it is malformed or out of range."""
    return decode_calls(data, market_count)[0]


def decode_calls(data: bytes, market_count: int) -> tuple[tuple[Instruction, ...], tuple[int, ...]]:
    """Decode a payload's commands and their client ids. The ids are empty if no command has one.

    Raises `EncodingError` if the payload is malformed or out of range.
    """
    if len(data) > MAX_PAYLOAD_BYTES:
        raise EncodingError(
            f"payload has {len(data)} bytes; at most {MAX_PAYLOAD_BYTES} are allowed"
        )
    form = _PAYLOAD.fullmatch(data)
    if form is None:
        raise EncodingError(f"malformed payload: expected 1 to {MAX_COMMANDS} valid commands")
    array_head = form[1]  # a count below 24 is part of its first byte
    count = int.from_bytes(array_head[1:]) or array_head[0] - 0x80
    # Decode as an indefinite-length array, and compare the declared length afterwards.
    items: list[Any] = cbor2.loads(b"\x9f" + data[len(array_head) :] + b"\xff")
    if count != len(items):
        raise EncodingError(f"payload declares {count} items, but has {len(items)}")
    commands: list[Instruction] = []
    for item in items:
        if type(item) is int:
            continue  # a client id
        if item[1] >= market_count:
            raise EncodingError(f"unknown market {item[1]}; there are only {market_count}")
        if len(item) == 6:  # a limit order without an expiry; this is faster than the constructor
            commands.append(_new_tuple(Placement, (*item[1:], 0, 0, b"")))
        else:
            commands.append(_KINDS[item[0]](*item[1:]))
    return tuple(commands), _client_ids_in(items) if len(commands) < count else ()


def _client_ids_in(items: list[Any]) -> tuple[int, ...]:
    """Return the client id of each command among a payload's items."""
    client_ids = []
    latest = 0
    for item in items:
        if type(item) is not int:
            client_ids.append(latest)
        elif item == latest:
            raise EncodingError("payload has a redundant client id")
        else:
            latest = item
    return tuple(client_ids)


def to_instructions(
    command: Command | Sequence[Command], genesis: Genesis, author: PeerId
) -> tuple[Instruction, ...]:
    """Convert one command, or a list of 1 to 256, to the instructions that `author` signs.

    Raises `UnknownMarket`, and `InvalidCommand` for a command that is invalid in any book.
    """
    commands = command if isinstance(command, list | tuple) else (command,)
    if not 1 <= len(commands) <= MAX_COMMANDS:
        raise InvalidCommand(f"the list has {len(commands)} commands; give 1 to {MAX_COMMANDS}")
    return tuple([to_integers(command, genesis, author) for command in commands])


def to_integers(command: Command, genesis: Genesis, author: PeerId) -> Instruction:
    """Convert a command to ticks and lots, as `author` would sign it.

    Raises `UnknownMarket`. Raises `InvalidCommand` if an amount is not a multiple of the tick or
    lot size or exceeds 2^63 - 1 units, if the target is another author's order, for an expiry in a
    patient market, or for the symbol of a whole family.
    """
    if isinstance(command, LimitOrder):
        index, suffix = genesis._revision_for_order(command.market)
        market = genesis.revisions[index]
        fields = (
            index,
            SIDES.index(command.side),
            market.price_to_ticks(command.price),
            market.quantity_to_lots(command.quantity),
            NUMBERS[command.time_in_force, command.post_only],
            _expires_ms(command.expires, market),
            0,
            label_for(suffix, command.ref),
        )
        return _new_tuple(Placement, fields)
    if isinstance(command, MarketOrder):
        index, suffix = genesis._revision_for_order(command.market)
        lots = genesis.revisions[index].quantity_to_lots(command.quantity)
        label = label_for(suffix, command.ref)
        return Placement(index, SIDES.index(command.side), 0, lots, IOC, label=label)
    if isinstance(command, CancelOrder):
        index, suffix = _target_market(command.order_id, genesis, author)
        return Cancellation(index, command.order_id.seq, command.order_id.index, suffix)
    if isinstance(command, ReplaceOrder):
        index, suffix = _target_market(command.order_id, genesis, author)
        market = genesis.revisions[index]
        return Replacement(
            index,
            command.order_id.seq,
            command.order_id.index,
            0 if command.price is None else market.price_to_ticks(command.price),
            0 if command.quantity is None else market.quantity_to_lots(command.quantity),
            0 if command.reduce_by is None else market.quantity_to_lots(command.reduce_by),
            _expires_ms(command.expires, market),
            label=suffix,
        )
    raise InvalidCommand(
        f"{command!r} is not a command; "
        "write a LimitOrder, MarketOrder, CancelOrder or ReplaceOrder"
    )


def user_command(instruction: Instruction, market: Market, author: PeerId) -> Command:
    """Convert an instruction that `author` signed back to a command in user units."""
    symbol = market._symbol_with(suffix_in(instruction.label))
    if isinstance(instruction, Placement):
        side, ref = SIDES[instruction.side], ref_in(instruction.label)
        quantity = market.lots_to_quantity(instruction.quantity)
        if instruction.price == 0:
            return MarketOrder(symbol, side, quantity=quantity, ref=ref)
        return LimitOrder(
            symbol,
            side,
            price=market.ticks_to_price(instruction.price),
            quantity=quantity,
            expires=expiry(instruction.expires_ms),
            ref=ref,
            **ORDER_TYPES[instruction.order_type].arguments,
        )
    order_id = CommandId(symbol, author, instruction.target_seq, instruction.target_index)
    if isinstance(instruction, Cancellation):
        return CancelOrder(order_id)
    price, quantity_lots, reduce_by = instruction.price, instruction.quantity, instruction.reduce_by
    return ReplaceOrder(
        order_id,
        price=market.ticks_to_price(price) if price else None,
        quantity=market.lots_to_quantity(quantity_lots) if quantity_lots else None,
        reduce_by=market.lots_to_quantity(reduce_by) if reduce_by else None,
        expires=expiry(instruction.expires_ms),
    )


def expiry(expires_ms: int) -> datetime | None:
    """Convert an expiry to UTC, capped at the largest `datetime`; None for 0."""
    return time_at(min(expires_ms, _LATEST_MS)) if expires_ms else None


def _expires_ms(expires: Expiry | None, market: Market) -> int:
    if expires is None:
        return 0
    if market.patient:
        raise InvalidCommand(
            f"expires={expires} is not allowed: {market.symbol} is patient, so its orders rest "
            "until it is halted. Omit `expires`, and cancel the order to end it earlier"
        )
    return -(expires // _MS) if isinstance(expires, timedelta) else ms_at(expires)


def _target_market(order_id: CommandId, genesis: Genesis, author: PeerId) -> tuple[int, bytes]:
    index, suffix = genesis._revision_for_order(order_id.market)
    if order_id.author != author:
        raise InvalidCommand(
            f"order {order_id} belongs to {short(order_id.author)}, not to {short(author)}; "
            "only the author of an order may cancel or replace it"
        )
    return index, suffix


def _to_array(instruction: Instruction) -> list[Encodable]:
    array: list[Encodable]
    if isinstance(instruction, Placement):
        market, side, price, quantity, order_type, expires_ms, _, _ = instruction
        if price == 0:
            return [_MARKET_ORDER, market, side, quantity]
        array = [_LIMIT_ORDER, market, side, price, quantity, order_type]
    elif isinstance(instruction, Replacement):
        array, expires_ms = [_REPLACE, *instruction[:-3]], instruction.expires_ms
    else:
        return [_CANCEL, *instruction[:-1]]
    return [*array, expires_ms] if expires_ms else array


def _market_order(market: int, side: int, quantity: int) -> Placement:
    return Placement(market, side, 0, quantity, IOC)


_new_tuple = tuple.__new__

_KINDS: Final[tuple[Callable[..., Instruction], ...]] = (
    Placement,
    _market_order,
    Cancellation,
    Replacement,
)

# The payload grammar: integers in their shortest form, in arrays that begin with their length and
# kind. Matching it takes a fifth of the time of checking each number in Python. Only input that
# matches reaches `cbor2`, which supports many features that untrusted data must not trigger.
_NUMBER = rb"(?:[\0-\x17]|\x18[\x18-\xff]|\x19(?!\0)..|\x1a(?!\0\0).{4}|\x1b(?!\0{4})[\0-\x7f].{7})"
_ABOVE_0 = rb"(?!\0)" + _NUMBER
_TARGET = _NUMBER * 2 + rb"(?:[\0-\x17]|\x18[\x18-\xff])"  # market, seq, index
_SIZES = _NUMBER + rb"(?:\0" + _NUMBER + rb"|" + _ABOVE_0 + rb"\0)"  # price, quantity or reduce_by
_ORDER_TYPE = rb"[\0-\x%02x]" % (len(ORDER_TYPES) - 1)
_COMMANDS = (
    rb"\x86\0" + _NUMBER + rb"[\0\x01]" + _ABOVE_0 * 2 + _ORDER_TYPE,
    rb"\x87\0" + _NUMBER + rb"[\0\x01]" + _ABOVE_0 * 2 + _ORDER_TYPE + _ABOVE_0,
    rb"\x84\x01" + _NUMBER + rb"[\0\x01]" + _ABOVE_0,
    rb"\x84\x02" + _TARGET,
    rb"\x87\x03" + _TARGET + rb"(?!\0\0\0)" + _SIZES,
    rb"\x88\x03" + _TARGET + _SIZES + _ABOVE_0,
)
_PAYLOAD = re.compile(
    rb"([\x81-\x97]|\x98[\x18-\xff]|\x99(?!\0)..)(?:%b?(?:%b)){1,%d}"
    % (_NUMBER, b"|".join(_COMMANDS), MAX_COMMANDS),
    re.DOTALL,
)
