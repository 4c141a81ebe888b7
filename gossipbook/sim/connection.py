"""A simulated connection: its two ends, and a model of the link in each direction."""

from dataclasses import dataclass
from typing import NamedTuple

from gossipbook.gossip.framework.interface import LinkId
from gossipbook.transport.link_model import LinkModel


class End(NamedTuple):
    """One end of a connection: the peer's index, its incarnation, and its id for the link."""

    peer: int
    incarnation: int
    link: LinkId


@dataclass(slots=True)
class Connection:
    """A connection between two peers."""

    ends: tuple[End, End]
    models: tuple[LinkModel, LinkModel]  # models[i] carries what ends[i] sends
    open: bool = True
    beyond: int | None = None
    """The index of the witness at the far end of the tunnel, if this connection is one half of a
    tunnel. ``ends[1]`` is then the relay.
    """

    def linked_to(self, peer: int) -> int:
        """Return the index of the remote peer: the other end, or the witness behind the relay."""
        return self.other_end(peer)[0].peer if self.beyond is None else self.beyond

    def other_end(self, peer: int) -> tuple[End, LinkModel]:
        """Return the end opposite to ``peer``, and the link model for sending to it."""
        first, second = self.ends
        return (second, self.models[0]) if first.peer == peer else (first, self.models[1])
