"""Handling of the signals that stop `gossipbook peer`.

``trio.open_signal_receiver`` restores the default handlers at the end of its block, and raises
unread signals again. A repeated SIGTERM would then kill a process that is already exiting cleanly.
"""

import math
import signal
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager

import trio

HANGUP = getattr(signal, "SIGHUP", None)  # not on Windows


@contextmanager
def receive_signals(
    *, ignore_repeats: bool, on_arrival: Callable[[int], None] | None = None
) -> Iterator[AsyncIterator[int]]:
    """Yield an iterator over the SIGINT, SIGTERM and SIGHUP received inside the ``with`` block.

    Afterwards the previous handlers are restored. But if ``ignore_repeats`` is set and a signal has
    arrived, all three signals are ignored until the process exits.

    ``on_arrival`` is called in the signal handler, and so also while the event loop is blocked.
    """
    watched = [signal.SIGINT, signal.SIGTERM]
    if HANGUP and signal.getsignal(HANGUP) != signal.SIG_IGN:  # nohup ignores SIGHUP
        watched.append(HANGUP)
    token, has_arrived = trio.lowlevel.current_trio_token(), False
    # Unbounded: signals queue up only while the peer is opening or closing.
    sender, receiver = trio.open_memory_channel[int](math.inf)

    def handle(number: int, frame: object) -> None:
        nonlocal has_arrived
        has_arrived = True
        if on_arrival is not None:
            on_arrival(number)
        token.run_sync_soon(sender.send_nowait, number, idempotent=True)

    previous = {number: signal.signal(number, handle) for number in watched}
    try:
        yield receiver
    finally:
        for number, handler in previous.items():
            signal.signal(number, signal.SIG_IGN if ignore_repeats and has_arrived else handler)


async def wait_for_end(signals: AsyncIterator[int], on_hangup: Callable[[], None] | None) -> int:
    """Wait for a signal that stops the peer, and return the signal's number.

    If ``on_hangup`` is given, SIGHUP calls that function and does not stop the peer.
    """
    while (number := await anext(signals)) == HANGUP and on_hangup is not None:
        on_hangup()
    return number
