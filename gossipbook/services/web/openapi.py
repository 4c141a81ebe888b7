"""The OpenAPI document of the HTTP API, generated from the server's route table."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from inspect import getdoc
from typing import Any

import msgspec

import gossipbook as gb
from gossipbook.services.json_fields import Fields
from gossipbook.services.web import responses
from gossipbook.services.web.decoding import MAX_BODY_BYTES, parameters_of, schema_hook
from gossipbook.services.web.requests import Strict
from gossipbook.services.web.tokens import STREAM_PATH, TOKEN_PATH

ERRORS = {
    400: "The request is invalid, or needs finality in a network without witnesses.",
    401: "The token is missing or wrong.",
    403: "The host or origin is not allowed, or the peer's key is not a member.",
    404: "There is no such market or order.",
    409: "The `client_id` is too old, the order is void or from before a fork, the key is closed, "
    "or the peer must restart.",
    500: "The server or the store has failed. A write may have taken effect.",
    503: "The peer cannot answer or sign now; try again later.",
}
BODY_ERRORS = {
    408: "The body arrived too slowly.",
    413: f"The body is over {MAX_BODY_BYTES:,} bytes.",
}
READ_ERRORS = {410: "The history is gone. With `since`, trades from that number on can be read."}


@dataclass(frozen=True, slots=True)
class Operation:
    """An API operation: one method of one path.

    `handler` takes the decoded query, and the body if there is one. The handler's name and
    docstring appear in the OpenAPI document. `response` is a type, or for the stream a tuple of
    message types.
    """

    method: str
    path: str
    handler: Callable[..., Awaitable[Any]]
    query: type[Strict]
    response: Any
    body: type[Strict] | None = None


def document(operations: Sequence[Operation]) -> Fields:
    """Return the OpenAPI 3.1 document of these operations."""
    schemas = _Schemas()
    paths = dict[str, Fields]()
    for operation in operations:
        paths.setdefault(operation.path, {})[operation.method.lower()] = _describe(
            operation, schemas
        )
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "gossipbook peer",
            "version": gb.__version__,
            "description": "In a request body, null means the same as an absent field.",
        },
        "servers": [{"url": ".."}],  # relative to this document, also under a proxy's sub-path
        "paths": paths,
        "components": {
            "schemas": dict(sorted(schemas.components.items())),
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
    }


class _Schemas:
    """A JSON schema generator that collects shared definitions for OpenAPI's `components`."""

    def __init__(self) -> None:
        self.components = Fields()

    def of(self, kind: Any) -> Fields:
        if isinstance(kind, tuple):
            return {"oneOf": [self.of(option) for option in kind]}
        (schema,), components = msgspec.json.schema_components(
            [kind], schema_hook=schema_hook, ref_template="#/components/schemas/{name}"
        )
        for component in components.values():
            for field in component.get("properties", {}).values():
                field.pop("default", None)  # openapi-typescript would make the field required
        self.components |= components
        return schema

    def as_json(self, kind: Any) -> Fields:
        return {"application/json": {"schema": self.of(kind)}}


def _describe(operation: Operation, schemas: _Schemas) -> Fields:
    summary, _, details = (getdoc(operation.handler) or "").partition("\n\n")
    may_be_public = operation.method == "GET" and operation.path != TOKEN_PATH
    described = {
        "operationId": operation.handler.__name__,
        "summary": summary,
        "description": details or summary,
        "parameters": [
            {"name": name, "in": "query", "required": is_required, "schema": schema}
            for name, (_, is_required, schema) in parameters_of(operation.query).items()
        ],
        "responses": _responses(operation, schemas),
        # A read needs the token only if the server is private.
        "security": [{}, {"token": []}] if may_be_public else [{"token": []}],
    }
    if operation.body is not None:
        described["requestBody"] = {"required": True, "content": schemas.as_json(operation.body)}
    return described


def _responses(operation: Operation, schemas: _Schemas) -> Fields:
    content = schemas.as_json(operation.response)
    if operation.path == STREAM_PATH:
        content = {"text/event-stream": content["application/json"]}
    errors = ERRORS | (BODY_ERRORS if operation.body else {})
    if operation.method == "GET":
        errors |= READ_ERRORS
    error = schemas.as_json(responses.Error)
    return {"200": {"description": "Success.", "content": content}} | {
        str(status): {"description": meaning, "content": error}
        for status, meaning in sorted(errors.items())
    }
