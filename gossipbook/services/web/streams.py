"""Sends a reader's messages to its client: as server-sent events, or over a WebSocket.

That goes on until the client leaves, does not read, or the reader's messages end.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from contextlib import AbstractAsyncContextManager
from typing import Any

from starlette.types import Receive, Scope, Send
from starlette.websockets import WebSocket, WebSocketDisconnect

from gossipbook.services.web.channels import Reader

HEARTBEAT_S = 15.0
RETRY_MS = 500
"""A browser that lost the stream asks again after so long."""
SUBPROTOCOL = "gossipbook"
"""A browser that offers its token as a subprotocol needs another one for the server to select."""


class EventStream:
    """An answer with server-sent events."""

    media_type = "text/event-stream"

    def __init__(self, following: AbstractAsyncContextManager[Reader]) -> None:
        self._following = following

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_text(text: str) -> None:
            body = {"type": "http.response.body", "body": text.encode(), "more_body": True}
            await send(body)

        async def send_messages(reader: Reader) -> None:
            async for texts in reader.messages():
                await send_text("".join([f"data: {text}\n\n" for text in texts]))
            await send({"type": "http.response.body"})

        async def beat() -> None:
            while True:
                await asyncio.sleep(HEARTBEAT_S)
                await send_text(": still here\n\n")

        async def until_it_leaves() -> None:
            while (await receive())["type"] != "http.disconnect":
                pass

        async with self._following as reader:
            headers = [
                (b"content-type", f"{self.media_type}; charset=utf-8".encode()),
                (b"x-accel-buffering", b"no"),  # nginx would hold messages back
            ]
            await send({"type": "http.response.start", "status": 200, "headers": headers})
            await send_text(f"retry: {RETRY_MS}\n\n")
            await until_one_ends(
                send_messages(reader), beat(), until_it_leaves(), reader.is_lost.wait()
            )


async def send_over(socket: WebSocket, reader: Reader) -> None:
    async def send() -> None:
        async for texts in reader.messages():
            for text in texts:
                await socket.send_text(text)
        await socket.close(1012)  # the peer is closing, or the feed begins anew

    async def hear() -> None:
        while (await socket.receive())["type"] != "websocket.disconnect":
            pass  # what a reader says changes nothing

    await socket.accept(SUBPROTOCOL if SUBPROTOCOL in socket.scope["subprotocols"] else None)
    await until_one_ends(send(), hear(), reader.is_lost.wait())


async def until_one_ends(*jobs: Coroutine[Any, Any, object]) -> None:
    """Run jobs side by side until one of them ends, or fails because the client has left."""
    tasks = [asyncio.ensure_future(job) for job in jobs]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        ends = await asyncio.gather(*tasks, return_exceptions=True)
    for end in ends:
        if isinstance(end, Exception) and not isinstance(end, OSError | WebSocketDisconnect):
            raise end
