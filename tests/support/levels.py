"""Lets witnesses make the history of an older release: at protocol level 1, or at level 0."""

from collections.abc import Callable
from unittest.mock import patch

from gossipbook.finality.consensus import activation
from gossipbook.finality.consensus.activation import Activation
from gossipbook.log.entry import NO_OP_APPROVAL
from gossipbook.log.seal import LEVEL


def starting_at_level_1():
    """Return a context in which all witnesses know only level 1, as those of release 0.5."""
    return patch.object(activation, "LEVEL", 1)


def install_current_rules() -> None:
    """End ``starting_at_level_1`` early, as if every witness had been upgraded."""
    activation.LEVEL = LEVEL


class _Outdated(Activation):
    is_current: Callable[[], bool]

    @property
    def is_required(self):
        return self.is_current() and super().is_required

    @property
    def is_due(self):
        return self.is_current() and super().is_due

    def accepts(self, seal, voting):
        return self.is_current() and super().accepts(seal, voting)


def delay_activation(peer, *, until: Callable[[], bool]) -> None:
    """Keep a running witness from proposing and accepting upgrade seals, as one of release 0.3."""
    peer.running.finality.activation.__class__ = _Outdated
    peer.running.finality.activation.is_current = until


def approving_at_level_0():
    """Return a context in which a listing is signed before activation, as by release 0.15."""
    return patch("gossipbook.finality.plans.needs_activation", lambda *_: False)


async def first_seal(peer) -> None:
    """Cause a new network's first seal, which activates it, and wait for that seal."""
    await peer._driver.submit((), NO_OP_APPROVAL)
    await peer._driver.waits.until(lambda: peer.protocol_level > 0)
