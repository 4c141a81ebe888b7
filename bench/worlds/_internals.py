"""Reaches a peer's internals in a way that also works with the package of ``--against``.

Internal modules move between releases. So a harness imports such a name from a module that uses it
in both, although that one does not export it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, cast

from gossipbook.peer import connections

if TYPE_CHECKING:
    from gossipbook.finality.finality import Finality

FRAME_PREFIX: bytes = getattr(connections, "FRAME_PREFIX", b"")
"""What a peer expects before each message on a link."""


def finality_of(peer: Any) -> Finality:
    """Return what holds the replica and the components of a peer that has witnesses."""
    return cast("Finality", getattr(peer.running, "finality", peer.running))
