"""Services of `gossipbook peer` that are reached at an address. Each gives the line for its user.

The functions import what the service needs, so that a missing extra is told before the peer opens.
"""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import TypeAlias

import gossipbook as gb
from gossipbook.transport.address import parse

Service: TypeAlias = Callable[[gb.Peer], AbstractAsyncContextManager[str | None]]
"""Runs beside the peer during a block, and may give a line for its user."""


def metrics_at(address: str) -> Service:
    """The peer's metrics, at HOST:PORT."""
    from gossipbook.services.metrics import serve

    where = parse(address, port_zero=True)

    @asynccontextmanager
    async def serve_metrics(peer: gb.Peer) -> AsyncIterator[str]:
        async with serve(peer, where.host, where.port) as real:
            yield f"metrics  http://{real}/metrics"

    return serve_metrics


def page_at(
    address: str,
    store: str,
    *,
    with_token: bool,
    allowed_hosts: Sequence[str] = (),
    allowed_origins: Sequence[str] = (),
    private: bool = False,
) -> Service:
    """The peer's page, at HOST:PORT. Its token is kept beside the store, so that links survive a
    restart. Without ``with_token``, the line for the user is safe to log. The other options are
    those of ``web.serve``."""
    from gossipbook.services.web import load_token, serve

    where, kept = parse(address, port_zero=True), f"{store}.token"

    @asynccontextmanager
    async def serve_page(peer: gb.Peer) -> AsyncIterator[str]:
        async with serve(
            peer,
            where.host,
            where.port,
            token=load_token(kept),
            allowed_hosts=allowed_hosts,
            allowed_origins=allowed_origins,
            private=private,
        ) as link:
            page = link.partition("#")[0]
            yield f"page     {link if with_token else f'{page} (its token is in {kept})'}"

    return serve_page
