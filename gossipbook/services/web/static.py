"""Routes for the static files of the trading page.

Their media types are fixed here. Python's ``mimetypes`` uses the system's table, which may map a
script to text/plain, and browsers refuse to run such a module.
"""

from functools import partial
from pathlib import Path

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

PAGE = Path(__file__).parent / "page"
MEDIA_TYPES = {
    ".css": "text/css",
    ".html": "text/html",
    ".js": "text/javascript",
    ".svg": "image/svg+xml",
}


def page_files() -> dict[str, Path]:
    """Return the static files of the trading page, keyed by URL path."""
    files = [file for file in sorted(PAGE.iterdir()) if file.suffix in MEDIA_TYPES]
    return {"/": PAGE / "index.html"} | {f"/{file.name}": file for file in files}


def page_routes() -> list[Route]:
    """Return a route for each static file. The files are read immediately. A running peer therefore
    keeps serving its own version of the page after a package upgrade.
    """
    return [
        Route(path, partial(_send_file, file.read_bytes(), MEDIA_TYPES[file.suffix]))
        for path, file in page_files().items()
    ]


async def _send_file(content: bytes, media_type: str, request: Request) -> Response:
    return Response(content, media_type=media_type)
