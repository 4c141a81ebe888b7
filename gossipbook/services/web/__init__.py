"""A peer for browsers, and for programs in every language: a page, an API, a stream.

``serve`` runs them beside a peer. docs/guides/web.md describes the routes,
docs/operations/serving.md who may use them.

The server has a thread of its own, with asyncio in it, so that whatever becomes of it, the peer
trades on::

    server's thread                                 peer's thread (trio)
    server.py       the thread, and its restart
    connections.py  HTTP and WebSocket, by uvicorn
    guard.py        hosts, origins, private reads
    tokens.py       how a request presents the token
    api.py          the table of routes ----ask---> reads.py, ledger_pages.py, writes.py
    requests.py     what clients may send; decoding.py validates it
    responses.py    what they get; openapi.py describes both
    errors.py       error responses
    streams.py      to one reader
    channels.py     to all readers <-------send---- subjects.py, feed.py: what has changed
    static.py       the files in page/

Needs the extra ``web`` (msgspec, starlette, uvicorn, wsproto).
"""

from importlib.util import find_spec

if missing := [
    name for name in ("starlette", "uvicorn", "wsproto", "msgspec") if find_spec(name) is None
]:
    raise ImportError(
        f"gossipbook.services.web needs {missing[0]}; in a checkout of gossipbook, run: "
        "pip install '.[web]'"
    )

from gossipbook.services.web.server import load_token, serve

__all__ = ["load_token", "serve"]
