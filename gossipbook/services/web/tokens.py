"""The bearer token: its file, and the ways in which a request can present it.

Browsers cannot set headers on a stream. So a WebSocket may offer the token as a subprotocol, and an
EventSource may put it into the query.
"""

import os
import re
from hmac import compare_digest
from secrets import token_urlsafe
from urllib.parse import unquote

from starlette.requests import HTTPConnection

from gossipbook.errors import UsageError
from gossipbook.util.disk import write_file
from gossipbook.util.text import lines_of

CHALLENGE = {"www-authenticate": 'Bearer realm="gossipbook"'}
"""The headers of a response with status 401."""
STREAM_PATH = "/api/stream"
TOKEN_PATH = "/api/token"
SUBPROTOCOL_PREFIX = "token."
MAX_FILE_BYTES = 65_536  # more than the headers of a request may have


def new_token() -> str:
    return token_urlsafe(16)


def load_token(path: str | os.PathLike[str]) -> str:
    """Return the token in this file. If there is no file, create it with a new token.

    A new file is readable only by its owner. Persisting the token keeps links and scripts working
    after a restart; delete the file to revoke them.
    """
    try:
        write_file(path, f"{new_token()}\n", replace=False, private=True)
    except FileExistsError:
        pass
    except OSError as error:
        raise UsageError(f"{os.fspath(path)} cannot be written: {error.strerror}") from None
    token = next(lines_of(path, max_bytes=MAX_FILE_BYTES, max_lines=MAX_FILE_BYTES)).strip()
    if not token:
        raise UsageError(f"{os.fspath(path)} is empty; delete it, and the peer creates a new token")
    return token


def has_token(request: HTTPConnection, token: str) -> bool:
    """Return whether the request carries the bearer token. The stream route, unlike the others,
    also accepts the token in the query or as a WebSocket subprotocol.
    """
    authorization = request.headers.get("authorization", "")
    presented = [re.sub("(?i)^bearer ", "", authorization).strip()]
    if request.scope["path"] == STREAM_PATH:
        presented += request.query_params.getlist("token")[:1]
        presented += [
            unquote(offer.removeprefix(SUBPROTOCOL_PREFIX))
            for offer in request.scope.get("subprotocols", ())
            if offer.startswith(SUBPROTOCOL_PREFIX)
        ]
    return any(compare_digest(text.encode(), token.encode()) for text in presented)
