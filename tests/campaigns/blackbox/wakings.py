"""The guarantee after a sleep: ``now()``, and all that a peer signs, bear the present time, and
the peer does not claim to be caught up.
"""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import patch

import trio
from campaigns.blackbox.history import require
from campaigns.blackbox.tap import Tap
from oracles.wakings import TIE_MS, early_dates

from gossipbook import testing
from gossipbook.genesis import ms_at
from gossipbook.gossip.framework.interface import Persist
from gossipbook.peer.driver import Driver
from gossipbook.sim.wakings import Waking
from gossipbook.testing.counterparties import HEAD_START_S
from gossipbook.testing.host import Host
from gossipbook.util.clocks import VIRTUAL_EPOCH_S

NOTICED_US = 3_500_000
"""The threshold of a standstill, plus the longest time until a peer's next timer."""


@contextmanager
def checking_wakings(schedule: testing.Schedule, tap: Tap, counts: Counter[str]) -> Iterator[None]:
    """Record what the peers date after each sleep, and check that at the end of the block."""
    wakings: dict[Driver, list[Waking]] = {}
    proposed: set[bytes] = set()  # TCP can deliver another witness's proposal after the sleep
    wake, execute = Host.wake, Driver._execute_uncommon

    def wake_and_record(host: Host) -> None:
        was_asleep, driver = host.is_up and not host.is_awake, host.peer._driver
        before_us = driver.now().wall_us  # which stands during a sleep
        wake(host)
        if was_asleep:
            at_ms = round((VIRTUAL_EPOCH_S + trio.current_time()) * 1_000)
            finality = driver.protocol.finality
            voted_on = () if finality is None else finality.consensus.voting.seals
            seals = frozenset({*tap.seals, *proposed, *voted_on})
            waking = Waking(at_ms, driver.now().wall_us - before_us, seals)
            if waking.slept_us >= NOTICED_US and driver.protocol.is_linked:
                is_stale = host.peer.caught_up
                require(not is_stale, "caught_up needs fresh answers", f"peer {host.index} woke")
            waking.dates_ms["now()"] = ms_at(host.peer.now())
            wakings.setdefault(driver, []).append(waking)

    def execute_and_record(driver: Driver, output) -> None:
        if type(output) is Persist:
            if driver in wakings:
                wakings[driver][-1].note(output.write, driver.protocol)
            proposed.update(seal.id for seal in output.write.seals)
        execute(driver, output)

    with (
        patch.object(Host, "wake", wake_and_record),
        patch.object(Driver, "_execute_uncommon", execute_and_record),
    ):
        yield
    offsets_s = [fault.seconds for fault in schedule.faults if type(fault) is testing.ClockOffset]
    # A fast clock counts too: links refute its jump, together with a sleep that falls into it.
    allowed_ms = TIE_MS + 1_000 * (HEAD_START_S + max(map(abs, offsets_s), default=0))
    for driver, of_peer in wakings.items():
        counts["dates after sleeps"] += sum(len(waking.dates_ms) for waking in of_peer)
        for text in early_dates(of_peer, allowed_ms):
            author = driver.protocol.own_id.hex()[:8]
            require(False, "nothing is dated before its author woke", f"{author} {text}")
