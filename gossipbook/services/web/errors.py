"""Error responses of the HTTP API, which carry the exception's name and message.

Status 4xx or 503 means that a write request had no effect. A failure must have status 500 if the
request's commands may have been submitted. Status 503 is only for what a retry can cure.
"""

import asyncio
import logging
import re
from collections.abc import Awaitable, Callable, Mapping
from http import HTTPStatus

from starlette.exceptions import HTTPException
from starlette.requests import HTTPConnection, Request
from starlette.responses import JSONResponse, Response

import gossipbook as gb
from gossipbook.services.web.ledger_pages import HistoryForgotten
from gossipbook.services.web.writes import FailedAfterSubmit, RestartRequired

STATUS: Mapping[type[gb.GossipbookError], int] = {
    gb.UnknownMarket: 404,
    gb.NotAMember: 403,
    gb.PeerClosed: 503,
    gb.UsageError: 400,
    gb.ClientIdTooOld: 409,
    gb.IdentityForked: 409,
    gb.OrderVoided: 409,
    RestartRequired: 409,
    gb.HistoryUnavailable: 503,
    gb.HistoryForgotten: 410,
    gb.PositionUnknown: 503,
    gb.OwnHeadUnconfirmed: 503,
    gb.ClockError: 503,
    gb.GossipbookError: 500,
}
"""The HTTP status for each error class. The first match applies."""

NAMES = {
    400: "BadRequest",
    401: "Unauthorized",
    404: "NotFound",
    405: "MethodNotAllowed",
    408: "RequestTimeout",
    413: "RequestEntityTooLarge",
    503: "ServiceUnavailable",
}
"""Error names for plain HTTP errors. The standard library's names vary by Python version."""

REMEDIES = {
    r"`Market\.slot\(time\)` returns such a symbol": "/api/symbols lists the open ones",
    r"`await peer\.bill\(.*": "add up the final fills of /api/fills instead",
    r"final_fills, None to begin, or a datetime.*": "/api/final_fills, or leave it out to begin",
    r"pass datetime\.fromisoformat\('(.*?)'\)": r"give after=\1",
}
"""The library's remedies that name a Python call, as patterns, and what a client does instead."""

WRITE_METHODS = ("POST", "PATCH", "DELETE")
OUTCOME_UNKNOWN = (
    "the request may have taken effect: check GET /api/orders, or repeat it with its client_id"
)

Handler = Callable[[Request], Awaitable[Response]]

log = logging.getLogger("gossipbook.web")


def error_response(
    name: str, message: str, status: int, headers: Mapping[str, str] | None = None
) -> JSONResponse:
    return JSONResponse({"error": name, "message": message}, status, headers)


async def report_gossipbook_error(
    request: HTTPConnection, error: gb.GossipbookError
) -> JSONResponse:
    status = next(status for kind, status in STATUS.items() if isinstance(error, kind))
    details = {"since": error.since} if isinstance(error, HistoryForgotten) else {}
    message = str(error)
    for pattern, remedy in REMEDIES.items():
        message = re.sub(pattern, remedy, message)
    return JSONResponse({"error": type(error).__name__, "message": message, **details}, status)


async def report_http_error(request: HTTPConnection, error: HTTPException) -> JSONResponse:
    status, message = error.status_code, error.detail
    if status in (404, 405) and message == HTTPStatus(status).phrase:
        route = f"{request.scope.get('method', 'GET')} {request.scope['path'][:200]}"
        message = f"there is no {route}; /api/openapi.json lists all routes"
    return error_response(NAMES.get(status, "HttpError"), message, status, error.headers)


async def report_internal_error(request: Request, error: Exception) -> JSONResponse:
    log.error("%s %s has failed", request.method, request.url.path, exc_info=error)
    message = "internal server error; see the server's log"
    if request.method in WRITE_METHODS:
        message += f"; {OUTCOME_UNKNOWN}"
    return error_response("ServerError", message, 500)


async def report_failure_after_submit(request: Request, error: FailedAfterSubmit) -> JSONResponse:
    submitted = [str(receipt.order_id) for receipt in error.receipts]
    fields = {"error": type(error).__name__, "message": str(error), "submitted": submitted}
    return JSONResponse(fields, 500)


def respond_on_shutdown(handler: Handler) -> Handler:
    """Wrap a handler so that it sends a JSON error if server shutdown cancels it."""

    async def handle(request: Request) -> Response:
        try:
            return await handler(request)
        except asyncio.CancelledError:
            if request.method not in WRITE_METHODS:
                return error_response("PeerClosed", "the server is stopping; try again later", 503)
            message = f"the server stopped before the request was complete; {OUTCOME_UNKNOWN}"
            return error_response("ServerError", message, 500)

    return handle
