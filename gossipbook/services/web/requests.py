"""Requests of programs in other languages: parameters, and orders in JSON. Nothing in them may be
misspelt."""

import asyncio
import json
import re
from collections.abc import Iterable, Mapping
from datetime import timedelta
from decimal import Decimal
from typing import Any

from starlette.exceptions import HTTPException
from starlette.requests import HTTPConnection, Request

from gossipbook.book.commands import LimitOrder, MarketOrder, OrderId, ReplaceOrder
from gossipbook.errors import InvalidCommand, UsageError
from gossipbook.identity import PeerId, is_valid_peer_id
from gossipbook.services.fields import Fields

CANDLES = ("1s", "5s", "15s", "1m", "5m", "15m", "1h", "4h", "1d")
MOST_ROWS = 1_000
MOST_BODY_BYTES = 65_536
BODY_S = 10.0
LIMIT_FIELDS = ("time_in_force", "post_only", "expires_s")
REPLACE_FIELDS = ("price", "quantity", "reduce_by", "expires_s")


def read_query(request: HTTPConnection, *known: str) -> Mapping[str, str]:
    """The parameters of a request. Raises UsageError for one that is unknown or there twice."""
    query = request.query_params
    check_names(query, known)
    if twice := [name for name in query if len(query.getlist(name)) > 1]:
        raise UsageError(f"{twice[0]!r} is there twice")
    return query


def market_in(query: Mapping[str, str]) -> str:
    if "market" not in query:
        raise UsageError("which market? add ?market=SYMBOL; /api/peer lists them")
    return query["market"]


def count_in(query: Mapping[str, str], name: str, default: int) -> int:
    text = query.get(name, str(default))
    if not (text.isascii() and text.isdigit() and len(text) < 10 and 0 < int(text) <= MOST_ROWS):
        raise UsageError(f"{name}={text[:60]!r}; give a number from 1 to {MOST_ROWS:,}")
    return int(text)


def flag_in(query: Mapping[str, str], name: str) -> bool:
    text = query.get(name, "false")
    if text not in ("true", "false"):
        raise UsageError(f"{name}={text[:60]!r}; write true or false")
    return text == "true"


def author_in(query: Mapping[str, str], names: Mapping[PeerId, str]) -> PeerId | None:
    """Return the key that `author` gives by name or in hex; None if the parameter is absent."""
    if (text := query.get("author")) is None:
        return None
    if re.fullmatch("[0-9a-fA-F]{64}", text) and is_valid_peer_id(key := bytes.fromhex(text)):
        return PeerId(key)
    named = [key for key, name in names.items() if name.lower() == text.lower()]
    if len(named) != 1:
        raise UsageError(
            f"author={text[:70]!r} does not identify a key; give a member's name, or the 64 hex "
            "digits of its peer_id"
        )
    return named[0]


def candle_in(query: Mapping[str, str], name: str) -> str:
    length = query.get(name, "1m")
    if length not in CANDLES:
        raise UsageError(f"{name}={length[:60]!r}; give one of {', '.join(CANDLES)}")
    return length


async def body_of(request: Request) -> bytes:
    body = b""
    try:
        async with asyncio.timeout(BODY_S):
            async for part in request.stream():
                body += part
                if len(body) > MOST_BODY_BYTES:
                    raise HTTPException(413, f"send at most {MOST_BODY_BYTES:,} bytes")
    except TimeoutError:
        raise HTTPException(408, f"the body did not come within {BODY_S:g} s") from None
    return body


# ---------------------------------------------------------------- orders


def read_object(body: bytes) -> Fields:
    """A JSON object. Numbers with a point are read exactly. Raises UsageError."""
    try:
        fields = json.loads(
            body, parse_float=Decimal, parse_constant=refuse_constant, object_pairs_hook=read_pairs
        )
    except (ValueError, RecursionError) as error:
        raise UsageError(f"the body is no JSON: {str(error)[:200]}") from None
    if not isinstance(fields, dict):
        raise UsageError('send one JSON object, such as {"market": "TEA", "side": "buy", ...}')
    return fields


def refuse_constant(text: str) -> None:
    raise ValueError(f"{text} is no number")


def read_pairs(pairs: list[tuple[str, Any]]) -> Fields:
    fields = dict(pairs)
    if len(fields) < len(pairs):
        names = [name for name, _ in pairs]
        twice = next(name for name in names if names.count(name) > 1)
        raise ValueError(f"{twice[:60]!r} is there twice")
    return fields


def as_order(fields: Fields) -> LimitOrder | MarketOrder:
    """The order to place. Raises UsageError, also for a field that it does not know."""
    kind = fields.get("type", "limit")
    if kind not in ("limit", "market"):
        raise InvalidCommand(f'type is {str(kind)[:60]!r}; write "limit" or "market"')
    needed = ("market", "side", "quantity") + ("price",) * (kind == "limit")
    check_names(fields, (*needed, "type", *(LIMIT_FIELDS if kind == "limit" else ())))
    if missing := [name for name in needed if fields.get(name) is None]:
        raise InvalidCommand(f"{missing[0]!r} is missing; an order has {', '.join(needed)}")
    market, side, quantity = fields["market"], fields["side"], fields["quantity"]
    if kind == "market":
        return MarketOrder(market, side, quantity=quantity)
    how = {name: fields[name] for name in ("time_in_force", "post_only") if name in fields}
    expires = lifetime(fields)
    return LimitOrder(
        market, side, price=fields["price"], quantity=quantity, expires=expires, **how
    )


def as_replacement(order_id: OrderId, fields: Fields) -> ReplaceOrder:
    """The change of an order. Raises UsageError."""
    check_names(fields, REPLACE_FIELDS)
    changes = {name: fields.get(name) for name in ("price", "quantity", "reduce_by")}
    return ReplaceOrder(order_id, **changes, expires=lifetime(fields))


def check_names(given: Iterable[str], known: Iterable[str]) -> None:
    """Raise UsageError for a name that is not known: a misspelt one must change nothing."""
    if unknown := sorted(set(given) - set(known)):
        raise UsageError(f"{unknown[0][:60]!r} is not known here; there are {', '.join(known)}")


def lifetime(fields: Fields) -> timedelta | None:
    seconds = fields.get("expires_s")
    if seconds is None:
        return None
    if isinstance(seconds, bool) or not isinstance(seconds, int | Decimal):
        raise InvalidCommand(f"expires_s is {str(seconds)[:60]!r}; give a number of seconds")
    try:
        return timedelta(seconds=float(seconds))
    except (OverflowError, ValueError):
        raise InvalidCommand(f"expires_s is {str(seconds)[:60]}; that is too long") from None


def as_client_id(value: object) -> Any:
    """A number, or text with one: JavaScript's numbers are exact up to 2^53 only."""
    if isinstance(value, str) and value.isascii() and value.isdigit() and len(value) <= 20:
        return int(value)
    return value
