"""Sends a reader's messages to its client, as server-sent events or over a WebSocket.

A stream ends when the client disconnects or lags too far, or when its channel closes.
"""

import asyncio
from collections.abc import Coroutine
from contextlib import AbstractContextManager
from typing import Any

from starlette.types import Receive, Scope, Send
from starlette.websockets import WebSocket, WebSocketDisconnect

from gossipbook.services.web.channels import Reader

HEARTBEAT_S = 15.0
RETRY_MS = 500
"""The delay after which a browser reconnects to a lost stream."""
SUBPROTOCOL = "gossipbook"
"""The WebSocket subprotocol that the server selects. A browser that sends its bearer token as a
subprotocol must offer this one too.
"""


class EventStream:
    """An ASGI response that streams server-sent events."""

    media_type = "text/event-stream"

    def __init__(self, following: AbstractContextManager[Reader]) -> None:
        self._following = following

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_text(text: str) -> None:
            body = {"type": "http.response.body", "body": text.encode(), "more_body": True}
            await send(body)

        async def send_messages(reader: Reader) -> None:
            async for texts in reader.messages():
                await send_text("".join([f"data: {text}\n\n" for text in texts]))
            await send({"type": "http.response.body"})

        async def send_heartbeats() -> None:
            while True:
                await asyncio.sleep(HEARTBEAT_S)
                await send_text(": still here\n\n")

        async def wait_for_disconnect() -> None:
            while (await receive())["type"] != "http.disconnect":
                pass

        with self._following as reader:
            headers = [
                (b"content-type", f"{self.media_type}; charset=utf-8".encode()),
                (b"x-accel-buffering", b"no"),  # disables nginx's buffering
            ]
            await send({"type": "http.response.start", "status": 200, "headers": headers})
            await send_text(f"retry: {RETRY_MS}\n\n")
            await race(
                send_messages(reader),
                send_heartbeats(),
                wait_for_disconnect(),
                reader.has_lagged.wait(),
            )


async def send_over(socket: WebSocket, reader: Reader) -> None:
    async def send() -> None:
        async for texts in reader.messages():
            for text in texts:
                await socket.send_text(text)
        await socket.close(1012)  # the peer is closing, or the feed restarts

    async def wait_for_close() -> None:
        while (await socket.receive())["type"] != "websocket.disconnect":
            pass  # messages from the client are ignored

    await socket.accept(SUBPROTOCOL if SUBPROTOCOL in socket.scope["subprotocols"] else None)
    await race(send(), wait_for_close(), reader.has_lagged.wait())


async def race(*jobs: Coroutine[Any, Any, object]) -> None:
    """Run jobs concurrently until one ends. Errors from a disconnected client are ignored."""
    tasks = [asyncio.ensure_future(job) for job in jobs]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        results = await asyncio.gather(*tasks, return_exceptions=True)
    for result in results:
        if isinstance(result, Exception) and not isinstance(result, OSError | WebSocketDisconnect):
            raise result
