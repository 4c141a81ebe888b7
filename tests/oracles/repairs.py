"""Tells whether a corrupted peer has been repaired, so that the oracles can judge it again."""

from types import SimpleNamespace

from gossipbook.sim import SimulatedPeer, checkers


def is_intact(peer: SimulatedPeer) -> bool:
    """Return whether a peer was never corrupted, or again has the state that follows from its own
    logs and seals. No other peer is consulted, so a second history is not taken for corruption.
    """
    if not peer.corrupted:
        return True
    try:
        checkers.check_replay(SimpleNamespace(correct_peers=[peer]))
    except AssertionError:
        return False
    return True
