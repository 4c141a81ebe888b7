"""The ways in which a program can leave the block of its peer."""

from contextlib import contextmanager

import trio

ERRORS = {"an exception": KeyError, "sys.exit": SystemExit, "Ctrl-C": KeyboardInterrupt}
ENDINGS = ("a return", "a cancellation", *ERRORS)


@contextmanager
def ended_by(ending):
    """Yield an async function that ends the block in this way. The ending is absorbed."""
    error = ERRORS[ending]() if ending in ERRORS else None

    async def end():
        if error is not None:
            raise error
        if ending == "a cancellation":
            scope.cancel()
            await trio.sleep_forever()

    try:
        with trio.CancelScope() as scope:
            yield end
    except BaseException as raised:
        if raised is not error:
            raise
