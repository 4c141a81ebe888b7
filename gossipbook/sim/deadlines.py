"""The deadlines of simulated and real test clusters are paused during a recovery wait.

That wait has a fixed length, so it says nothing about the network that a test times.
"""

from collections.abc import Iterable

from gossipbook.peer.core.view import PeerView


def is_deadline_paused(awake_peers: Iterable[PeerView]) -> bool:
    return any(peer.running.awaits_only_recovery for peer in awake_peers)
