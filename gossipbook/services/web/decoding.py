"""Reads a request's query and body, and validates them against the types in requests.py."""

import asyncio
import json
from collections import Counter
from collections.abc import Collection, Iterable
from decimal import Decimal, InvalidOperation
from functools import cache
from typing import Any, NamedTuple

import msgspec
from starlette.datastructures import QueryParams
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request

from gossipbook.errors import InvalidCommand, UsageError
from gossipbook.services.json_fields import Fields
from gossipbook.services.web.requests import StreamQuery, Strict

MAX_BODY_BYTES = 65_536
BODY_S = 10.0


class Parameter(NamedTuple):
    """A field of a request type, and the field's JSON schema. The schema does not allow null."""

    type: Any
    is_required: bool
    schema: Fields


@cache
def parameters_of(kind: type[Strict]) -> dict[str, Parameter]:
    _, components = msgspec.json.schema_components([kind], schema_hook=schema_hook)
    properties = components[kind.__name__]["properties"]
    return {
        field.name: Parameter(field.type, field.required, _without_null(properties[field.name]))
        for field in msgspec.structs.fields(kind)
    }


def schema_hook(kind: Any) -> Fields:
    return dict(kind.SCHEMA)


def _without_null(schema: Fields) -> Fields:
    if schema.get("default", ...) is not None:
        return schema
    (option,) = [option for option in schema["anyOf"] if option != {"type": "null"}]
    return dict(option)


def decode_query[R: Strict](query: QueryParams, kind: type[R]) -> R:
    """Validate a query against a request type, and return it decoded. Raises UsageError."""
    parameters, fields = parameters_of(kind), Fields()
    _check_names(query, parameters)
    for name in query:
        texts, expected = query.getlist(name), parameters[name].schema.get("type")
        if len(texts) > 1 and kind is not StreamQuery:
            raise UsageError(f"duplicate parameter {name!r}; give it once")
        fields[name] = texts if expected == "array" else _from_text(texts[-1], expected)
    return _convert(fields, kind, command_fields={"id"}, as_sent=dict(query))


def _from_text(text: str, expected: str | None) -> object:
    """Convert a query parameter to the expected JSON type, or return it unchanged.

    msgspec's lax mode is not used, since it would accept "1" for true and "1e2" for an integer.
    """
    if expected == "integer" and text.isascii() and text.isdigit() and len(text) < 20:
        return int(text)
    if expected == "boolean":
        return {"true": True, "false": False}.get(text, text)
    return text


def decode_body[R: Strict](body: bytes, kind: type[R]) -> R:
    """Validate a JSON body against a request type, and return it decoded. Raises UsageError."""
    parameters, fields = parameters_of(kind), _parse_object(body)
    _check_names(fields, parameters)
    command_fields = parameters.keys() - {"client_id", "wait"}
    return _convert(fields, kind, command_fields=command_fields, as_sent=fields)


def _check_names(given: Iterable[str], known: Collection[str]) -> None:
    if unknown := sorted(set(given) - set(known)):
        remedy = f"use {', '.join(known)}" if known else "this route has no parameters"
        raise UsageError(f"unknown field or parameter {unknown[0][:60]!r}; {remedy}")


def _convert[R: Strict](
    fields: Fields, kind: type[R], *, command_fields: Collection[str], as_sent: Fields
) -> R:
    """Convert a request to the type `kind` field by field, so that an error can name the value and
    the remedy. An error in one of the `command_fields` raises InvalidCommand.
    """
    values = Fields()
    for name, parameter in parameters_of(kind).items():
        failure = InvalidCommand if name in command_fields else UsageError
        remedy = f"give {parameter.schema['description']}"
        if fields.get(name) is None:
            if parameter.is_required:
                raise failure(f"{name!r} is missing; {remedy}")
            continue
        try:
            values[name] = msgspec.convert(fields[name], parameter.type, dec_hook=_parse_custom)
        except (msgspec.ValidationError, UnicodeError) as error:
            if isinstance(error.__cause__, UsageError):  # it has its own cause and remedy
                raise failure(f"{name}: {error.__cause__}") from None
            is_nested = isinstance(fields[name], list) and parameter.schema.get("type") == "array"
            cause = ascii(str(error))[1:-1][:200] if is_nested else _shown(as_sent[name])
            raise failure(f"invalid {name}: {cause}; {remedy}") from None
    return kind(**values)


def _parse_custom(kind: Any, value: object) -> object:
    return kind.parse(value)


def _shown(value: object) -> str:
    return (str(value) if isinstance(value, Decimal) else repr(value))[:80]


def _parse_object(body: bytes) -> Fields:
    """Parse a JSON object. Unlike msgspec, `json` can read exact decimals and detect duplicates."""
    try:
        fields = json.loads(
            body, parse_float=Decimal, parse_constant=_refuse_constant, object_pairs_hook=_unique
        )
    except (ValueError, RecursionError) as error:
        raise UsageError(f"the body is not valid JSON: {str(error)[:200]}") from None
    except InvalidOperation:
        raise UsageError("a number's exponent is out of range; write it in plain digits") from None
    if not isinstance(fields, dict):
        raise UsageError('send one JSON object, such as {"market": "TEA", "side": "buy", ...}')
    return fields


def _refuse_constant(text: str) -> None:
    raise ValueError(f"{text} is not a number")


def _unique(pairs: list[tuple[str, Any]]) -> Fields:
    fields = dict(pairs)
    if len(fields) < len(pairs):
        ((duplicate, _),) = Counter(name for name, _ in pairs).most_common(1)
        raise ValueError(f"duplicate key {duplicate[:60]!r}")
    return fields


async def read_body(request: Request) -> bytes:
    """Return the body. Raises HTTPException if it is too large, too slow or incomplete."""
    body = b""
    try:
        async with asyncio.timeout(BODY_S):
            async for part in request.stream():
                body += part
                if len(body) > MAX_BODY_BYTES:
                    raise HTTPException(413, f"send at most {MAX_BODY_BYTES:,} bytes")
    except TimeoutError:
        raise HTTPException(408, f"the body did not arrive within {BODY_S:g} s") from None
    except ClientDisconnect:
        raise HTTPException(400, "the connection closed before the body was complete") from None
    return body
