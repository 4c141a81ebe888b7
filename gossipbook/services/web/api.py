"""The HTTP API of a peer: the route table, request dispatch, and the market data stream.

Requests are decoded in the server's thread, and handled in the peer's. docs/reference/http_api.md
describes the API for users.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractContextManager
from functools import cached_property, partial, wraps
from itertools import groupby
from operator import attrgetter
from typing import Any

from anyio.from_thread import BlockingPortal
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route, WebSocketRoute
from starlette.websockets import WebSocket

import gossipbook as gb
from gossipbook.market_data.windows import Candle
from gossipbook.services.json_fields import Fields
from gossipbook.services.web import reads, requests, responses
from gossipbook.services.web.channels import Channels, Reader
from gossipbook.services.web.decoding import decode_body, decode_query, read_body
from gossipbook.services.web.errors import (
    report_failure_after_submit,
    report_gossipbook_error,
    report_http_error,
    report_internal_error,
    respond_on_shutdown,
)
from gossipbook.services.web.ledger_pages import LedgerPages
from gossipbook.services.web.openapi import Operation, document
from gossipbook.services.web.static import page_routes
from gossipbook.services.web.streams import EventStream, send_over
from gossipbook.services.web.subjects import MarketSubject
from gossipbook.services.web.tokens import CHALLENGE, STREAM_PATH, TOKEN_PATH, has_token
from gossipbook.services.web.writes import FailedAfterSubmit, Writes


class Api:
    """The HTTP routes of one peer. Write requests are signed with the peer's key, so they must
    present the bearer ``token``.
    """

    def __init__(self, peer: gb.Peer, portal: BlockingPortal, token: str) -> None:
        self._peer = peer
        self._portal = portal
        self._token = token
        self._channels = Channels(peer, portal)
        self._ledger_pages = LedgerPages(peer)
        self._writes = Writes(peer)

    def _operations(self) -> list[Operation]:
        """Return all operations, grouped by path."""
        read = partial(self._in_peer_thread, self._peer)
        page = partial(self._in_peer_thread, self._ledger_pages)
        write = partial(self._in_peer_thread, self._writes)
        get, no_query = partial(Operation, "GET"), requests.Strict
        return [
            get("/api/peer", read(reads.status), no_query, responses.Peer),
            get(TOKEN_PATH, self.token, no_query, responses.Token),
            get(
                "/api/last_client_id", read(reads.last_client_id), no_query, responses.LastClientId
            ),
            get("/api/market", read(reads.market), requests.MarketQuery, responses.Market),
            get("/api/symbols", read(reads.symbols), requests.SymbolsQuery, responses.Symbols),
            get("/api/available", read(reads.available), requests.AvailableQuery, responses.Funds),
            get("/api/position", read(reads.position), requests.PositionQuery, responses.Positions),
            get("/api/exposure", read(reads.exposure), requests.MarketQuery, responses.Exposure),
            get("/api/fills", page(reads.fills), requests.LedgerQuery, responses.FillsPage),
            get(
                "/api/final_fills", read(reads.final_fills), requests.FeedQuery, responses.FeedPage
            ),
            get("/api/ledger", page(reads.ledger), requests.LedgerQuery, responses.LedgerPage),
            get("/api/book", read(reads.book), requests.BookQuery, responses.Book),
            get("/api/trades", read(reads.trades), requests.TradesQuery, list[responses.Trade]),
            get("/api/candles", self.candles, requests.CandlesQuery, list[responses.Candle]),
            get("/api/orders", read(reads.orders), requests.OrdersQuery, responses.Orders),
            Operation(
                "POST",
                "/api/orders",
                write(Writes.place),
                no_query,
                responses.Result,
                body=requests.NewOrder,
            ),
            Operation(
                "PATCH",
                "/api/orders",
                write(Writes.replace),
                requests.OrderQuery,
                responses.Result,
                body=requests.OrderChange,
            ),
            Operation(
                "DELETE",
                "/api/orders",
                write(Writes.cancel),
                requests.CancelQuery,
                responses.Results,
            ),
            Operation(
                "POST",
                "/api/batch",
                write(Writes.batch),
                no_query,
                responses.BatchResult,
                body=requests.Batch,
            ),
            get(STREAM_PATH, self.stream, requests.StreamQuery, responses.MESSAGES),
            get("/api/openapi.json", self.openapi, no_query, dict[str, Any]),
        ]

    def app(self) -> Starlette:
        by_path = groupby(self._operations(), attrgetter("path"))
        routes = [
            *[self._route(path, list(operations)) for path, operations in by_path],
            WebSocketRoute(STREAM_PATH, self._serve_socket),
            *page_routes(),
        ]
        handlers: dict[Any, Any] = {
            gb.GossipbookError: report_gossipbook_error,
            FailedAfterSubmit: report_failure_after_submit,
            HTTPException: report_http_error,
            Exception: report_internal_error,
        }
        app = Starlette(routes=routes, exception_handlers=handlers)
        app.router.redirect_slashes = False  # a redirect would lose a proxy's scheme and sub-path
        return app

    def close(self) -> None:
        """End all streams, and interrupt write requests that are waiting."""
        self._channels.close()
        self._portal.start_task_soon(self._writes.close)

    # ---------------------------------------------------------------- dispatch

    def _route(self, path: str, operations: Sequence[Operation]) -> Route:
        """Return one route for all methods of a path, so that a 405 response lists every allowed
        method.
        """
        by_method = {operation.method: operation for operation in operations}

        async def dispatch(request: Request) -> Any:
            if request.method in ("GET", "HEAD"):
                return await self._read(by_method["GET"], request)
            return await self._write(by_method[request.method], request)

        return Route(path, respond_on_shutdown(dispatch), methods=list(by_method))

    async def _read(self, operation: Operation, request: Request) -> EventStream | Response:
        if request.method == "HEAD" and operation.path == STREAM_PATH:
            return Response(media_type=EventStream.media_type)
        if operation.path == TOKEN_PATH:
            self._require_token(request)
        result = await operation.handler(decode_query(request.query_params, operation.query))
        return result if isinstance(result, EventStream) else JSONResponse(result)

    async def _write(self, operation: Operation, request: Request) -> Response:
        self._require_token(request)
        arguments = [decode_query(request.query_params, operation.query)]
        if operation.body is not None:
            arguments.append(decode_body(await read_body(request), operation.body))
        return JSONResponse(await operation.handler(*arguments))

    def _require_token(self, request: Request) -> None:
        if not has_token(request, self._token):
            raise HTTPException(
                401, "writes need the token; send `Authorization: Bearer TOKEN`", CHALLENGE
            )

    def _in_peer_thread(
        self, target: object, function: Callable[..., Any]
    ) -> Callable[..., Awaitable[Any]]:
        """Return a handler that calls `function(target, ...)` in the peer's thread."""
        return wraps(function)(partial(self._call_in_peer_thread, function, target))

    async def _call_in_peer_thread[T](
        self, function: Callable[..., Awaitable[T] | T], *args: Any
    ) -> T:
        """Call a function in the peer's thread."""
        pending: Any = self._portal.call_async(partial(function, *args))
        result: T = await pending
        return result

    # ---------------------------------------------------------------- in the server's thread

    async def token(self, query: requests.Strict) -> Fields:
        """Check the token without writing anything. A missing or wrong one gets status 401."""
        return {"valid": True}

    async def openapi(self, query: requests.Strict) -> Fields:
        """The OpenAPI document of this API."""
        return self._document

    @cached_property
    def _document(self) -> Fields:
        return document(self._operations())

    async def candles(self, query: requests.CandlesQuery) -> list[Candle]:
        """The newest candles, oldest first. A candle that may be incomplete is omitted."""
        market = await self._call_in_peer_thread(lambda: self._peer.genesis.market(query.market))
        if market.family:
            raise gb.UsageError(
                f"{market.symbol} is a family of markets, so it has no candles; name one of those "
                "that /api/symbols lists"
            )
        with self._channels.open(query.market, query.interval) as channel:
            await channel.has_started.wait()
            subject = channel.subject
            if not isinstance(subject, MarketSubject) or subject.feed is None:
                raise gb.PeerClosed("this peer is closing")
            return await self._call_in_peer_thread(subject.feed.candles, query.last)

    async def stream(self, query: requests.StreamQuery) -> EventStream:
        """Server-sent events about the peer and some markets; also available as a WebSocket.

        The schema describes the JSON in the `data` of each event.
        """
        return EventStream(await self._follow(query))

    async def _serve_socket(self, socket: WebSocket) -> None:
        """Serve the stream over a WebSocket. An error before the handshake is an HTTP response."""
        query = decode_query(socket.query_params, requests.StreamQuery)
        with await self._follow(query) as reader:
            await send_over(socket, reader)

    async def _follow(self, query: requests.StreamQuery) -> AbstractContextManager[Reader]:
        """Return the context of a stream request's reader. Raises UnknownMarket."""
        markets = list(dict.fromkeys(query.market or ()))
        genesis = await self._call_in_peer_thread(lambda: self._peer.genesis)
        unlisted = [genesis.market(symbol) for symbol in markets if not genesis.lists(symbol)]
        return self._channels.follow(markets, query.candles, unlisted=len(unlisted))
