"""Access control in front of the routes: host names, origins (CORS), and the token for reads.

A browser adds a page's origin to cross-site requests. A request with a foreign origin is refused
unless the user has allowed that origin. With DNS rebinding, a site points its own host name at this
machine, and so has the same origin. The Host header must therefore be an IP address or a name that
the user has allowed. The routes check the token for writes themselves.
"""

import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from email.utils import formatdate
from urllib.parse import urlsplit

from starlette.datastructures import Headers, MutableHeaders
from starlette.requests import HTTPConnection
from starlette.responses import Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from gossipbook.errors import UsageError
from gossipbook.services.web.errors import error_response
from gossipbook.services.web.static import page_files
from gossipbook.services.web.tokens import CHALLENGE, STREAM_PATH, has_token
from gossipbook.transport.address import parse_ip

HEADERS = {
    "content-security-policy": "default-src 'self'; frame-ancestors 'none'; base-uri 'none'; "
    "form-action 'none'",
    "cross-origin-opener-policy": "same-origin",
    "cross-origin-resource-policy": "same-origin",
    "referrer-policy": "no-referrer",
    "x-content-type-options": "nosniff",
}
DEFAULT_PORTS = {"http": 80, "https": 443}
PREFLIGHT_CACHE_S = 600


@dataclass(frozen=True, slots=True)
class Access:
    """The access rules of the web server: extra host names, extra origins, and whether reads need
    the bearer token. IP addresses, "localhost" and the server's own origin are always allowed.
    """

    hosts: frozenset[str]
    origins: frozenset[str]
    private: bool
    """Whether read requests also need the bearer token."""

    @classmethod
    def of(
        cls, *, hosts: Iterable[str] = (), origins: Iterable[str] = (), private: bool = False
    ) -> Access:
        """Return the normalized settings. Raises UsageError for an invalid host name or origin."""
        hosts = [hosts] if isinstance(hosts, str) else hosts
        origins = [origins] if isinstance(origins, str) else origins
        return cls(
            frozenset(map(parse_host, hosts)), frozenset(map(parse_origin, origins)), private
        )

    def allows_host(self, header: str) -> bool:
        name = header if header.endswith("]") else header.rpartition(":")[0] or header
        name = name.strip("[]").lower()
        return name == "localhost" or name in self.hosts or parse_ip(name) is not None


class Guard:
    """ASGI middleware that enforces an ``Access``, and adds security headers to all responses."""

    def __init__(self, app: ASGIApp, access: Access, token: str) -> None:
        self._app = app
        self._access = access
        self._token = token
        self._public_paths = frozenset(page_files())

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request = HTTPConnection(scope)
        origin = request.headers.get("origin", "")

        async def send_with_headers(message: Message) -> None:
            if message["type"] in ("http.response.start", "websocket.http.response.start"):
                headers = MutableHeaders(scope=message)
                headers.update(HEADERS | {"date": formatdate(usegmt=True)})
                headers.setdefault("cache-control", "no-store")
                if origin in self._access.origins:
                    headers["access-control-allow-origin"] = origin
                    headers.add_vary_header("Origin")
            await send(message)

        app = self._intercept(request) or self._app
        await app(_without_query_token(scope), receive, send_with_headers)

    def _intercept(self, request: HTTPConnection) -> Response | None:
        """Return a refusal or a preflight response, or None to pass the request to the routes."""
        access, headers = self._access, request.headers
        host, origin = headers.get("host", ""), headers.get("origin")
        if not access.allows_host(host):
            message = (
                f"the host {host[:200]!r} is not allowed; use the peer's address or localhost, or "
                "allow the name with --web-host"
            )
            return error_response("Refused", message, 403)
        if origin in access.origins:
            if request.scope.get("method") == "OPTIONS":
                return _preflight(headers)  # browsers send it without the token
        elif origin is not None and not _is_same_origin(origin, host):
            message = (
                f"the origin {origin[:200]!r} differs from the host {host[:200]!r}; allow it with "
                "--web-origin, or let your proxy pass on the Host header"
            )
            return error_response("Refused", message, 403)
        needs_token = access.private and request.scope["path"] not in self._public_paths
        if needs_token and not has_token(request, self._token):
            message = "this peer is private; send its token as `Authorization: Bearer TOKEN`"
            return error_response("Unauthorized", message, 401, CHALLENGE)
        return None


def parse_host(text: str) -> str:
    """Return a host name as browsers send it. Raises UsageError."""
    if (address := parse_ip(text.strip("[]"))) is not None:
        return str(address)
    with suppress(UnicodeError):
        if re.fullmatch(r"[a-z0-9_][a-z0-9_.-]*", name := text.encode("idna").decode().lower()):
            return name
    raise UsageError(
        f"invalid host name {text[:200]!r}; give one name without scheme, port or wildcard, such "
        "as 'market.example.org'"
    )


def parse_origin(text: str) -> str:
    """Return an origin as browsers send it. Raises UsageError."""
    with suppress(ValueError, UsageError):
        if re.fullmatch(r"[a-zA-Z][a-zA-Z0-9+.-]*://[^/?#@\s]+/?", text):
            url = urlsplit(text)
            name = parse_host(url.hostname or "")
            port = "" if url.port in (None, DEFAULT_PORTS.get(url.scheme)) else f":{url.port}"
            return f"{url.scheme}://{f'[{name}]' if ':' in name else name}{port}"
    raise UsageError(
        f"invalid origin {text[:200]!r}; give scheme, host and port without path or wildcard, such "
        "as 'http://localhost:5173'"
    )


def _is_same_origin(origin: str, host: str) -> bool:
    """Return whether an Origin header matches the Host header.

    The scheme is ignored, since a proxy may have terminated TLS. The proxy may also have added the
    default port to the Host header.
    """
    scheme, _, authority = origin.lower().partition("://")
    return host.lower() in (authority, f"{authority}:{DEFAULT_PORTS.get(scheme)}")


def _preflight(request_headers: Headers) -> Response:
    headers = {
        "access-control-allow-methods": "GET, HEAD, POST, PATCH, DELETE",
        "access-control-allow-headers": request_headers.get("access-control-request-headers", ""),
        "access-control-allow-private-network": "true",
        "access-control-max-age": str(PREFLIGHT_CACHE_S),
    }
    return Response(status_code=204, headers=headers)


def _without_query_token(scope: Scope) -> Scope:
    """Remove the `token` parameter from the query string of a stream request, since the route
    rejects unknown parameters.
    """
    if scope["path"] != STREAM_PATH:
        return scope
    kept = [part for part in scope["query_string"].split(b"&") if not part.startswith(b"token=")]
    return {**scope, "query_string": b"&".join(kept)}
