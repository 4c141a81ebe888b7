"""Protection for a key that is reopened without its store, and without an address to dial.

Such a start looks like that of a new network, whose first peer must be able to sign on its own. So
the double-sign check does not apply. If there is a sign that the key is not new, the start gives
other peers a moment to dial in and report its log, and with witnesses warns if none does.
"""

from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager

from gossipbook.identity import Keypair, PeerId
from gossipbook.peer.driver import Driver
from gossipbook.replica.replica import Replica

REPORT_WAIT_S = 2.0
"""The wait for a report of our log. A peer that needs this one redials it twice a second."""

_running: set[Replica] = set()
_signers: deque[tuple[bytes, PeerId]] = deque(maxlen=1_024)  # of closed peers, with the network id


async def check_reused_key(driver: Driver, keypair: Keypair) -> None:
    """Wait and warn as needed, if a peer that has just started would sign a first entry at once."""
    protocol, key = driver.protocol, keypair.peer_id
    guard, network_id = protocol.own.guard, protocol.replica.genesis.network_id
    has_entries = protocol.replica.key_logs.entry_count(key) > 0
    if driver.endpoint is None or not guard.is_confirmed or has_entries:
        return
    # A copy, because peers may run in other threads.
    others = [other for other in _running.copy() if other.genesis.network_id == network_id]
    is_held = any(key in other.logs or other.key_logs.entry_count(key) for other in others)
    if is_held or keypair._is_from_file:

        def is_reported() -> bool:
            # A link reports our log before its frontier, and a longer log starts the usual check.
            return not guard.is_confirmed or any(link.has_sent_frontier for link in protocol.links)

        if await driver.waits.at_most(REPORT_WAIT_S, is_reported):
            return
    elif (network_id, key) not in _signers:
        return
    if protocol.replica.has_witnesses:
        driver.log.key_may_fork()


@contextmanager
def recording_use(replica: Replica, key: PeerId) -> Iterator[None]:
    """Make a running peer's logs known to later starts in this process."""
    _running.add(replica)
    try:
        yield
    finally:
        _running.discard(replica)
        if replica.head(key).length:
            _signers.append((replica.genesis.network_id, key))
