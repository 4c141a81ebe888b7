"""An HTTP client for a served peer, for tests of the API's routes."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPMessage
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import trio

import gossipbook as gb
from gossipbook.services import web

TOKEN = "secret"


class Reply(NamedTuple):
    status: int
    json: Any
    headers: HTTPMessage

    @property
    def error(self) -> tuple[int, str | None]:
        return self.status, self.json.get("error")


@dataclass
class ApiClient:
    port: int

    async def request(self, route: str, body: Any = None, **headers: str) -> Reply:
        """Send `route`, such as "GET /api/peer", with the token."""
        return await trio.to_thread.run_sync(self._exchange, route, body, headers)

    async def ok(self, route: str, body: Any = None) -> Any:
        """Return the JSON of a request that must succeed."""
        reply = await self.request(route, body)
        assert reply.status == 200, reply.json
        return reply.json

    def _exchange(self, route: str, body: Any, headers: dict[str, str]) -> Reply:
        method, path = route.split()
        data = body if body is None or isinstance(body, bytes) else json.dumps(body)
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=60)) as connection:
            connection.request(method, path, data, {"authorization": f"Bearer {TOKEN}"} | headers)
            response = connection.getresponse()
            return Reply(response.status, json.load(response), response.headers)


@asynccontextmanager
async def api_of(peer: gb.Peer) -> AsyncIterator[ApiClient]:
    async with web.serve(peer, port=0, token=TOKEN) as link:
        yield ApiClient(urlsplit(link).port)
