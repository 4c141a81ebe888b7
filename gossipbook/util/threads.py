"""Blocking calls in threads that do not queue behind the program's own.

All calls of ``trio.to_thread.run_sync`` without a limiter share 40 places. A program's workers can
hold them all until its peer has closed, so no call of this package may need one.
"""

from collections.abc import Callable

import trio

from gossipbook.util.clocks import is_virtual_time


async def in_thread[*Arguments, T](
    function: Callable[[*Arguments], T],
    *arguments: *Arguments,
    abandon_on_cancel: bool = False,
    needs_event_loop: bool = False,
) -> T:
    """Run a blocking call to its end, unless it is cancelled with ``abandon_on_cancel``.

    Virtual time would outrun a thread, so there the call blocks the event loop instead. Pass
    ``needs_event_loop`` for one that may not return unless the loop runs meanwhile.
    """
    if is_virtual_time() and not needs_event_loop:
        await trio.lowlevel.checkpoint()
        return function(*arguments)
    return await trio.to_thread.run_sync(
        function, *arguments, abandon_on_cancel=abandon_on_cancel, limiter=trio.CapacityLimiter(1)
    )
