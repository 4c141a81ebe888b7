"""Error responses of the API: the exception's name, and its message.

For a write request, 4xx and 503 mean that it had no effect. Any failure that follows a submit, or
may follow one, must be a 500.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from http import HTTPStatus

from starlette.exceptions import HTTPException
from starlette.requests import HTTPConnection, Request
from starlette.responses import JSONResponse, Response

import gossipbook as gb
from gossipbook.services.web.ledger_pages import HistoryUnavailable
from gossipbook.services.web.writes import FailedAfterSubmit

STATUS: Mapping[type[gb.GossipbookError], int] = {
    gb.UnknownMarket: 404,
    gb.NotAMember: 403,
    gb.PeerClosed: 503,
    gb.UsageError: 400,
    gb.ClientIdTooOld: 409,
    gb.IdentityForked: 409,
    gb.OrderVoided: 409,
    gb.HistoryForgotten: 410,
    HistoryUnavailable: 503,
    gb.PositionUnknown: 503,
    gb.OwnHeadUnconfirmed: 503,
    gb.ClockError: 503,
    gb.GossipbookError: 500,
}
"""The HTTP status of an error: the first class that fits."""

NAMES = {
    400: "BadRequest",
    401: "Unauthorized",
    404: "NotFound",
    405: "MethodNotAllowed",
    408: "RequestTimeout",
    413: "RequestEntityTooLarge",
}
"""The names of HTTP's own errors. Those in the standard library depend on Python's version."""

WRITE_METHODS = ("POST", "PATCH", "DELETE")
OUTCOME_UNKNOWN = (
    "the request may have taken effect: check GET /api/orders, or repeat it with its client_id"
)

Handler = Callable[[Request], Awaitable[Response]]

log = logging.getLogger("gossipbook.web")


def tell_error(
    name: str, why: str, status: int, headers: Mapping[str, str] | None = None
) -> JSONResponse:
    return JSONResponse({"error": name, "message": why}, status, headers)


async def tell_gossipbook_error(request: HTTPConnection, error: gb.GossipbookError) -> JSONResponse:
    status = next(status for kind, status in STATUS.items() if isinstance(error, kind))
    return tell_error(type(error).__name__, str(error), status)


async def tell_http_error(request: HTTPConnection, error: HTTPException) -> JSONResponse:
    status, why = error.status_code, error.detail
    if status in (404, 405) and why == HTTPStatus(status).phrase:
        route = f"{request.scope.get('method', 'GET')} {request.scope['path'][:200]}"
        why = f"there is no {route}; /api/openapi.json lists all routes"
    return tell_error(NAMES.get(status, "HttpError"), why, status, error.headers)


async def tell_fault(request: Request, error: Exception) -> JSONResponse:
    log.error("%s %s has failed", request.method, request.url.path, exc_info=error)
    why = "the server has failed; its log says more"
    if request.method in WRITE_METHODS:
        why += f"; {OUTCOME_UNKNOWN}"
    return tell_error("ServerError", why, 500)


async def report_failure_after_submit(request: Request, error: FailedAfterSubmit) -> JSONResponse:
    submitted = [str(receipt.order_id) for receipt in error.receipts]
    fields = {"error": type(error).__name__, "message": str(error), "submitted": submitted}
    return JSONResponse(fields, 500)


def answering_at_shutdown(handler: Handler) -> Handler:
    """Wrap a write handler so that it responds in JSON if the stopping server cancels it."""

    async def handle(request: Request) -> Response:
        try:
            return await handler(request)
        except asyncio.CancelledError:
            why = f"the server stopped before the request was complete; {OUTCOME_UNKNOWN}"
            return tell_error("ServerError", why, 500)

    return handle
