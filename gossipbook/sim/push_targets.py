"""Adapts a user's choice of push targets, made in peer indices, to the protocol's links."""

from collections.abc import Callable, Iterable
from typing import TypeAlias

from gossipbook.errors import UsageError
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.targets import ChooseTargets
from gossipbook.identity import PeerId
from gossipbook.randomness import SeededRandom
from gossipbook.sim.simulated_peer import SimulatedPeer
from gossipbook.util.annotations import signature_of

PushTargets: TypeAlias = Callable[[int, int | None, list[int], SeededRandom], Iterable[int]]
"""A function of (sender, author, candidates, random) that returns some of the candidates."""


class TargetChooser:
    """Calls ``push_targets`` for the peers of a cluster, and validates its results."""

    def __init__(self, push_targets: PushTargets) -> None:
        try:
            signature_of(push_targets).bind("sender", "author", "candidates", "random")
        except TypeError, ValueError:
            raise UsageError(
                f"push_targets={push_targets!r}; give a function that takes (sender, author, "
                "candidates, random)"
            ) from None
        self._push_targets = push_targets
        self._indices: dict[PeerId, int] = {}  # of every key that a peer has had

    def attach(self, peer: SimulatedPeer, random: SeededRandom) -> ChooseTargets:
        """Register the key of a starting peer, and return the hook for its protocol."""
        self._indices.setdefault(peer.peer_id, peer.index)

        def choose(author: PeerId, links: list[Link]) -> list[Link]:
            remotes = [peer.connections[link.id].linked_to(peer.index) for link in links]
            targets = self._targets(peer.index, self._indices.get(author), set(remotes), random)
            return [link for link, remote in zip(links, remotes, strict=True) if remote in targets]

        return choose

    def _targets(
        self, sender: int, author: int | None, candidates: set[int], random: SeededRandom
    ) -> set[int]:
        if not candidates:
            return set()
        offered = sorted(candidates)
        result = self._push_targets(sender, author, offered.copy(), random)
        targets = list(result) if isinstance(result, Iterable) else None
        if targets is None or any(
            isinstance(target, bool) or target not in offered for target in targets
        ):
            raise UsageError(
                f"push_targets returned {targets or result!r} at peer {sender}; return a list "
                f"with some of its candidates, {offered}"
            )
        return set(targets)
