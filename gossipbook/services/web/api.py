"""The API of a peer for programs in every language: routes, their answers, and the stream.

The handlers run in the server's thread, and ask the peer in its own. docs/web.md describes the API
for users.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from hmac import compare_digest
from pathlib import Path
from typing import Any, TypeVar

from anyio.from_thread import BlockingPortal
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import HTTPConnection, Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Mount, Route, WebSocketRoute
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp
from starlette.websockets import WebSocket

import gossipbook as gb
from gossipbook.services.fields import Fields, available_fields, order_fields, trade_fields
from gossipbook.services.web.channels import Channels, Reader
from gossipbook.services.web.errors import (
    answering_at_shutdown,
    report_failure_after_submit,
    tell_fault,
    tell_gossipbook_error,
    tell_http_error,
)
from gossipbook.services.web.feed import prices
from gossipbook.services.web.guard import Guard
from gossipbook.services.web.requests import (
    as_client_id,
    as_order,
    as_replacement,
    author_in,
    body_of,
    candle_in,
    check_names,
    count_in,
    flag_in,
    market_in,
    read_object,
    read_query,
)
from gossipbook.services.web.streams import EventStream, send_over
from gossipbook.services.web.subjects import MarketSubject, describe, describe_market
from gossipbook.services.web.writes import FailedAfterSubmit, Writes

PAGE = Path(__file__).parent / "page"
T = TypeVar("T")


class Api:
    """The routes. ``token`` is what a client needs to write with the peer's key."""

    def __init__(self, peer: gb.Peer, portal: BlockingPortal, token: str) -> None:
        self._peer = peer
        self._own_id = peer.peer_id
        self._portal = portal
        self._token = token
        self._channels = Channels(peer, portal)
        self._writes = Writes(peer)

    def app(self, names: tuple[str, ...]) -> ASGIApp:
        """The application, which may be opened by these host names."""
        routes = [
            Route("/api/peer", self.get_peer),
            Route("/api/market", self.get_market),
            Route("/api/available", self.get_available),
            Route("/api/book", self.get_book),
            Route("/api/trades", self.get_trades),
            Route("/api/candles", self.get_candles),
            Route("/api/orders", self.get_orders),
            Route("/api/orders", answering_at_shutdown(self.post_order), methods=["POST"]),
            Route("/api/orders", answering_at_shutdown(self.patch_order), methods=["PATCH"]),
            Route("/api/orders", answering_at_shutdown(self.delete_orders), methods=["DELETE"]),
            Route("/api/stream", self.get_stream),
            WebSocketRoute("/api/stream", self.get_socket),
            Mount("/", StaticFiles(directory=PAGE, html=True)),
        ]
        handlers: dict[Any, Any] = {
            gb.GossipbookError: tell_gossipbook_error,
            FailedAfterSubmit: report_failure_after_submit,
            HTTPException: tell_http_error,
            Exception: tell_fault,
        }
        return Guard(Starlette(routes=routes, exception_handlers=handlers), names)

    def close(self) -> None:
        """End all streams, and the waits of write requests."""
        self._channels.close()
        self._portal.start_task_soon(self._writes.close)

    async def _ask(self, function: Callable[..., Awaitable[T] | T], *args: Any, **how: Any) -> T:
        """Call a function in the peer's thread."""
        asked: Any = self._portal.call_async(partial(function, *args, **how))
        result: T = await asked
        return result

    # ---------------------------------------------------------------- reading

    async def get_peer(self, request: Request) -> Response:
        read_query(request)
        return JSONResponse(await self._ask(describe, self._peer))

    async def get_market(self, request: Request) -> Response:
        market = market_in(read_query(request, "market"))
        return JSONResponse(await self._ask(describe_market, self._peer, market))

    async def get_available(self, request: Request) -> Response:
        query = read_query(request, "market", "author", "final")
        return JSONResponse(await self._ask(self._find_available, query))

    def _find_available(self, query: Mapping[str, str]) -> Fields:
        market, author = market_in(query), author_in(query, self._peer.names)
        return available_fields(self._peer, market, author, final=flag_in(query, "final"))

    async def get_book(self, request: Request) -> Response:
        query = read_query(request, "market", "levels")
        market, levels = market_in(query), count_in(query, "levels", 20)
        bids, asks = await self._ask(self._peer.depth, market, levels)
        sides = {"bids": [*prices(bids).items()], "asks": [*prices(asks).items()]}
        return JSONResponse({"market": market, **sides})

    async def get_trades(self, request: Request) -> Response:
        query = read_query(request, "market", "last", "final")
        market, last = market_in(query), count_in(query, "last", 100)
        trades = await self._ask(self._peer.trades, market, last, final=flag_in(query, "final"))
        return JSONResponse([trade_fields(trade, self._own_id) for trade in trades])

    async def get_candles(self, request: Request) -> Response:
        query = read_query(request, "market", "interval", "last")
        market, length = market_in(query), candle_in(query, "interval")
        last = count_in(query, "last", 300)
        await self._check_market(market)
        async with self._channels.about(market, length) as channel:
            await channel.has_begun.wait()
            subject = channel.subject
            if not isinstance(subject, MarketSubject) or subject.feed is None:
                raise gb.PeerClosed("this peer is closing")
            return JSONResponse(await self._ask(subject.feed.candles, last))

    async def get_orders(self, request: Request) -> Response:
        """Own open orders, one order, or those that a call placed."""
        query = read_query(request, "market", "id", "client_id")
        if len(query) > 1:
            raise gb.UsageError("give one of market=, id= and client_id=, or none")
        if "id" in query:
            order_id = gb.OrderId.parse(query["id"])
            order, is_ours = await self._ask(self._tell, order_id), order_id.author == self._own_id
            if order["state"] == "unknown" or (order["state"] == "waiting" and not is_ours):
                raise HTTPException(404, "this peer does not know that order, or not any more")
            return JSONResponse(order)
        return JSONResponse(await self._ask(self._find_orders, query))

    async def _find_orders(self, query: Mapping[str, str]) -> list[Fields]:
        if "client_id" in query:
            receipts = await self._peer.receipts(as_client_id(query["client_id"]))
            return [self._tell(receipt.order_id) for receipt in receipts]
        return [self._tell(order.order_id) for order in self._peer.orders(query.get("market"))]

    def _tell(self, order_id: gb.OrderId) -> Fields:
        return order_fields(self._peer, order_id, self._peer.order(order_id))

    # ---------------------------------------------------------------- writing

    async def post_order(self, request: Request) -> Response:
        self._check_token(request)
        read_query(request)
        fields = read_object(await body_of(request))
        client_id, wait = as_client_id(fields.pop("client_id", None)), fields.pop("wait", None)
        if wait not in (None, "final"):
            raise gb.UsageError(f'wait is {str(wait)[:60]!r}; write "final", or leave it out')
        order = as_order(fields)
        submit = partial(self._writes.submit, order, client_id, wait=wait == "final")
        return JSONResponse(await self._ask(submit))

    async def patch_order(self, request: Request) -> Response:
        self._check_token(request)
        order_id = gb.OrderId.parse(read_query(request, "id").get("id", ""))
        change = as_replacement(order_id, read_object(await body_of(request)))
        return JSONResponse(await self._ask(self._writes.submit, change))

    async def delete_orders(self, request: Request) -> Response:
        """One by its id, or all in a market."""
        self._check_token(request)
        query = read_query(request, "id", "market")
        if len(query) != 1:
            raise gb.UsageError("which orders? add ?id=ID for one, or ?market=SYMBOL for all there")
        if "id" in query:
            cancel = gb.CancelOrder(gb.OrderId.parse(query["id"]))
            return JSONResponse(await self._ask(self._writes.submit, cancel))
        return JSONResponse(await self._ask(self._writes.cancel_all, query["market"]))

    def _check_token(self, request: Request) -> None:
        given = request.headers.get("authorization", "").removeprefix("Bearer ").strip()
        if not compare_digest(given.encode(), self._token.encode()):
            raise HTTPException(401, "this needs the token: `Authorization: Bearer TOKEN`")

    async def _check_market(self, market: str) -> None:
        """Raises UnknownMarket."""
        await self._ask(lambda: self._peer.genesis.market_index(market))

    # ---------------------------------------------------------------- the stream

    async def get_stream(self, request: Request) -> EventStream | Response:
        """All that happens, as server-sent events."""
        if request.method == "HEAD":
            return Response(media_type=EventStream.media_type)
        return EventStream(self._follow(await self._read_keys(request)))

    async def get_socket(self, socket: WebSocket) -> None:
        """The same messages over WebSocket."""
        try:
            keys = await self._read_keys(socket)
        except gb.GossipbookError as error:
            return await socket.close(1008, str(error)[:100])
        async with self._follow(keys) as reader:
            return await send_over(socket, reader)

    async def _read_keys(self, connection: HTTPConnection) -> list[tuple[str, ...]]:
        """The channels that a client wants to read: the peer, and some markets."""
        check_names(connection.query_params, ("market", "candles"))
        markets = list(dict.fromkeys(connection.query_params.getlist("market")))
        length = candle_in(connection.query_params, "candles")
        for market in markets:
            await self._check_market(market)
        return [(), *((market, length) for market in markets)]

    @asynccontextmanager
    async def _follow(self, keys: list[tuple[str, ...]]) -> AsyncIterator[Reader]:
        reader = Reader()
        async with AsyncExitStack() as stack:
            for key in keys:
                channel = await stack.enter_async_context(self._channels.about(*key))
                stack.callback(channel.leave, reader)
                channel.join(reader, self._portal)
            yield reader
