"""The check that trio is running, for entry points that asyncio programs may call by mistake."""

import trio

from gossipbook.errors import UsageError

THROUGH_CALL = "enter it in an async function, and run that with `await peer.call(function)`"
"""The remedy for a service of a running peer."""


def require_trio(name: str, remedy: str) -> None:
    """Raise UsageError unless trio is running. ``remedy`` says what to do under asyncio."""
    if not trio.lowlevel.in_trio_task():
        raise UsageError(
            f"{name} needs trio, which is not running here. With asyncio, {remedy}. See "
            "docs/guides/asyncio.md"
        )
