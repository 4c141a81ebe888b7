"""Operating-system facilities that harnesses use, with fallbacks where they are missing.

An unavailable measurement is `ABSENT`. This is NaN, so derived values are NaN too, and the run's
row holds null. A harness that cannot run at all raises `Unsupported`.
"""

import gc
import re
import sys
from collections.abc import Callable
from functools import partial
from math import nan
from pathlib import Path
from time import process_time
from timeit import repeat

from gossipbook.experiments.worlds import Unsupported
from gossipbook.identity import Keypair, verify

ABSENT = nan
STATUS = Path("/proc/self/status")
FINE_TICK_S = 0.001
"""The coarsest usable clock resolution. On Windows, CPU time advances in ticks of 15.6 ms."""


def resident_bytes() -> float:
    """Return the process's resident memory: the current size on Linux, the peak on macOS."""
    gc.collect()
    if sys.platform == "darwin":
        import resource

        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return _status_bytes("VmRSS")


def peak_memory_bytes() -> float:
    """Return the peak resident set size of this process. Linux only.

    ``ru_maxrss`` is not used, because it starts at the size of the parent process.
    """
    return _status_bytes("VmHWM")


def _status_bytes(field: str) -> float:
    status = STATUS.read_bytes() if STATUS.exists() else b""
    found = re.search(rf"{field}:\s+(\d+) kB".encode(), status)
    return 1024 * int(found[1]) if found else ABSENT


def tick_s(clock: Callable[[], float]) -> float:
    """Measure the resolution of a clock, in seconds."""
    steps_s = []
    for _ in range(3):
        before_s = clock()
        while (after_s := clock()) == before_s:
            pass
        steps_s.append(after_s - before_s)
    return min(steps_s)


def require_fine_clock(clock: Callable[[], float]) -> None:
    """Raise Unsupported if a clock is too coarse to time single operations."""
    if (step_s := tick_s(clock)) > FINE_TICK_S:
        raise Unsupported(
            f"this scenario times short operations, but time.{clock.__name__} advances in steps of "
            f"{1_000 * step_s:.0f} ms here; run it on Linux or macOS"
        )


def signature_check_us() -> float:
    """Measure the CPU time of one signature check, from the fastest of five repetitions."""
    if tick_s(process_time) > FINE_TICK_S:
        return ABSENT
    message = bytes(150)
    keypair = Keypair.generate()
    check = partial(verify, keypair.peer_id, message, keypair.sign(message))
    return 1e6 * min(repeat(check, timer=process_time, repeat=5, number=200)) / 200
