"""Checks the packages of the extra ``web`` before the server imports them.

They may have been installed without the extra, in versions with which the server would start and
then fail.
"""

from importlib import import_module
from importlib.util import find_spec

import trio


def find_missing() -> str | None:
    """Return the first requirement that is not met, or None."""
    for name in ("starlette", "uvicorn", "wsproto", "msgspec", "anyio"):
        if find_spec(name) is None:
            return name
    if not hasattr(import_module("anyio.from_thread").BlockingPortal, "call_async"):
        return "anyio 4.16 or newer"
    if [*map(int, trio.__version__.split(".")[:2])] < [0, 32]:
        return f"trio 0.32 or newer, as anyio does, but found {trio.__version__}"
    return None
