"""State sync, server side: postpones pruning while a peer fetches a checkpoint and later history.

A *pin* marks the history that is retained for one syncing peer. The pin starts at the checkpoint
that the peer was offered or is fetching, and advances with the seal number that the peer announces.
The pin is released when the peer has reached our latest checkpoint, has been idle for a minute, or
is too far behind.
"""

from collections.abc import Sequence
from typing import NamedTuple

from gossipbook.identity import PeerId
from gossipbook.util.limits import drop_oldest

MAX_PINNED_INTERVALS = 32
"""The maximum number of checkpoint intervals by which a syncing peer can postpone our pruning."""

PIN_US = 60_000_000
"""How long history is retained for an idle syncing peer. The history is retained even after the
peer's link closes, so that the peer can reconnect and resume.
"""

MAX_PINS = 1_024


class _Pin(NamedTuple):
    number: int
    until_us: int


class Pins:
    """Tracks how much of our history each syncing peer still needs, as the seal number at which
    that history starts.
    """

    def __init__(self) -> None:
        self._pins: dict[PeerId, _Pin] = {}

    def pin(self, peer_id: PeerId, number: int, now_us: int) -> None:
        """Postpone pruning for a syncing peer, so that checkpoint ``number`` and later history
        remain.
        """
        self._pins.pop(peer_id, None)
        self._pins[peer_id] = _Pin(number, now_us + PIN_US)
        drop_oldest(self._pins, MAX_PINS)

    def offer(self, peer_id: PeerId, number: int, now_us: int) -> None:
        """Postpone pruning for a peer to which checkpoint ``number`` is offered, unless history is
        already retained for that peer.
        """
        if self._live(peer_id, now_us) is None:
            self.pin(peer_id, number, now_us)

    def renew(self, peer_id: PeerId, now_us: int) -> None:
        """Restart the idle timeout after which we stop retaining history for this syncing peer. Do
        nothing if no history is retained for the peer.
        """
        if pin := self._live(peer_id, now_us):
            self.pin(peer_id, pin.number, now_us)

    def advance(self, peer_id: PeerId, number: int, now_us: int, *, latest: int) -> bool:
        """Record that a syncing peer has reached seal ``number``, and stop retaining earlier
        history for that peer. If the peer has reached our ``latest`` checkpoint, retain nothing for
        it. Return whether the retained range has changed.
        """
        pin = self._live(peer_id, now_us)
        if pin is None or number < pin.number:
            return False
        if number >= latest:
            del self._pins[peer_id]
            return True
        if number == pin.number:
            return False
        self.pin(peer_id, number, now_us)
        return True

    def oldest_needed(self, checkpoints: Sequence[int], now_us: int) -> int | None:
        """Return the oldest of these consecutive checkpoints that must be retained, if any."""
        self._pins = {peer: pin for peer, pin in self._pins.items() if now_us < pin.until_us}
        allowed = checkpoints[-1 - MAX_PINNED_INTERVALS :]
        pinned = [pin.number for pin in self._pins.values() if pin.number >= allowed[0]]
        if not pinned:
            return None
        oldest_pinned = min(pinned)
        return max(number for number in allowed if number <= oldest_pinned)

    def _live(self, peer_id: PeerId, now_us: int) -> _Pin | None:
        pin = self._pins.get(peer_id)
        return pin if pin is not None and now_us < pin.until_us else None
