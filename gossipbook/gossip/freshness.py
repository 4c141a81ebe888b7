"""Freshness: as of when this peer is current.

A call that needs the latest state notes the time at which it was made, and waits until the peer is
current as of that time. It does not wait until the peer is current *now*, which a program that
keeps blocking its event loop may never be::

    the program   ---- blocks ----| call |---- blocks ----|      |---- blocks ----
    its links                       asked                  answered
    current as of                   ^ this time, from here: ^

``catch_up.py`` does the catching up, and records its results here. All times are monotonic.
"""

from collections.abc import Callable

from gossipbook.gossip.framework.component import Component, Context
from gossipbook.gossip.overlay.peering import Peering

BEFORE_START_US = -1


class Freshness(Component):
    """Answers whether this peer holds what its links held at a given time."""

    def __init__(self, context: Context, peering: Peering, is_caught_up: bool) -> None:
        super().__init__(context)
        self._peering = peering
        self.is_caught_up = is_caught_up
        """Whether this peer is current, and stays so until it learns otherwise."""
        self.as_of_us: int | None = BEFORE_START_US if is_caught_up else None
        """The time for which the latest finished catch-up holds; None before the first."""
        self.caught_up_callbacks: list[Callable[[], None]] = []
        self._redialling_until_us = 0

    # ---------------------------------------------------------------- questions

    def has_entries(self, as_of_us: int) -> bool:
        """Return whether this peer has applied the entries and seals that its links held then."""
        return self.is_caught_up or (self.as_of_us is not None and self.as_of_us >= as_of_us)

    @property
    def has_been_current(self) -> bool:
        """Whether this peer has been current at any time since it started."""
        return self.has_entries(BEFORE_START_US)

    @property
    def needs_no_link(self) -> bool:
        """Whether this peer can catch up although it is cut off."""
        return False

    @property
    def is_redialling(self) -> bool:
        """Whether this peer has lost a link in its own pause, and expects it back."""
        return self._outbox.now_us < self._redialling_until_us

    @property
    def is_cut_off(self) -> bool:
        """Whether this peer has been current, has since lost its last link, and expects none."""
        if self.is_caught_up or self._peering.links or self.is_redialling:
            return False
        return self.has_been_current

    @property
    def is_presumed(self) -> bool:
        """Whether this peer counts as current only because it knows of nobody to ask."""
        return self.is_caught_up and not self._peering.links

    # ---------------------------------------------------------------- results of catching up

    def on_caught_up(self) -> None:
        self.is_caught_up = True
        self.as_of_us = self._outbox.now_us
        for callback in self.caught_up_callbacks:
            callback()

    def on_answered(self, as_of_us: int) -> None:
        """Record a catch-up that has finished, but whose answers predate a sleep or pause."""
        self.as_of_us = max(as_of_us, self.as_of_us or BEFORE_START_US)

    def on_timed_out(self) -> None:
        """Record that a link has not outlived our sleep or pause. Its peer is probably up."""
        self._redialling_until_us = self._outbox.now_us + self._config.dial_timeout_us

    def on_fell_behind(self) -> None:
        """Make later calls wait. The clock may not have advanced, because it stands in a sleep."""
        self.is_caught_up = False
        if self.as_of_us is not None:
            self.as_of_us = min(self.as_of_us, self._outbox.now_us - 1)
