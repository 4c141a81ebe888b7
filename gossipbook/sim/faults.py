"""The faults of a network, for property tests, `simulate` and the demo.

A fault is a value. It begins and ends in a ``Cluster``, or in another world with the methods that
it calls; ``testing/player.py`` injects the same values into real peers. `words` describes it to
users.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, ClassVar

from gossipbook.errors import GossipbookError, UsageError
from gossipbook.genesis import Market
from gossipbook.replica.listing import ListMarket
from gossipbook.replica.membership import Admit, Remove
from gossipbook.sim import adversaries, filler
from gossipbook.transport.link_model import Link

if TYPE_CHECKING:
    from gossipbook.sim.cluster import Cluster

__all__ = [
    "ADVERSARIES",
    "Absence",
    "Admission",
    "Adversary",
    "ClockOffset",
    "Corrupt",
    "Crash",
    "DiskFull",
    "Equivocate",
    "Fault",
    "Join",
    "KeyLoss",
    "Leave",
    "LinkQuality",
    "MarketListing",
    "Partition",
    "Undialable",
]

ADVERSARIES = ("Backdater", "FarFuture", "Forger", "Garbage")
"""The classes of ``gossipbook.sim.adversaries`` that an ``Adversary`` can become."""


class Fault:
    """Something that goes wrong for a while."""

    __slots__ = ()

    words: ClassVar[tuple[str, str]]
    """A sentence for its begin and one for its end; {who} stands for the peers it affects."""
    lasts: ClassVar[bool] = True
    """Whether ``end`` does anything."""

    @property
    def struck(self) -> tuple[int, ...]:
        """The peers that it affects; none if it affects the network."""
        peer = getattr(self, "peer", None)
        return () if peer is None else (peer,)

    def begin(self, cluster: Cluster) -> None:
        raise NotImplementedError

    def end(self, cluster: Cluster) -> None:
        """Undo it, as far as it can be undone."""


@dataclass(frozen=True, slots=True)
class LinkQuality(Fault):
    """Every link is like this for a while."""

    words = ("all links change", "the links are as before")
    link: Link

    def begin(self, cluster: Cluster) -> None:
        cluster.set_link(self.link)

    def end(self, cluster: Cluster) -> None:
        cluster.set_link(cluster.usual_link)


@dataclass(frozen=True, slots=True)
class Partition(Fault):
    """The group is cut from the rest, in one direction or both."""

    words = ("{who} cut off from the rest; both sides go on trading", "the partition heals")
    group: tuple[int, ...]
    one_way: bool = False

    @property
    def struck(self) -> tuple[int, ...]:
        return self.group

    def begin(self, cluster: Cluster) -> None:
        cluster.partition(self.group, one_way=self.one_way)

    def end(self, cluster: Cluster) -> None:
        cluster.heal()


@dataclass(frozen=True, slots=True)
class Undialable(Fault):
    """The peer is behind NAT: it can dial, but dials to it are never answered. Its links stay."""

    words = ("{who} can no longer be dialled", "{who} can be dialled as before")
    peer: int

    def begin(self, cluster: Cluster) -> None:
        cluster.set_dialable(self.peer, False)

    def end(self, cluster: Cluster) -> None:
        usual = cluster.usually_dialable
        cluster.set_dialable(self.peer, usual is None or self.peer in usual)


@dataclass(frozen=True, slots=True)
class Crash(Fault):
    """Power loss; the restart finds the store kept, lost or stale."""

    words = (
        "{who} loses power with an order on its way to the disk",
        "{who} starts again with its store; it first asks what it missed",
    )
    peer: int
    store: str = "kept"

    def begin(self, cluster: Cluster) -> None:
        cluster.crash(self.peer)

    def end(self, cluster: Cluster) -> None:
        cluster.restart(self.peer, self.store)


@dataclass(frozen=True, slots=True)
class Leave(Fault):
    """The peer says goodbye, and comes back later."""

    words = ("{who} says goodbye", "{who} is back")
    peer: int

    def begin(self, cluster: Cluster) -> None:
        cluster.leave(self.peer)

    def end(self, cluster: Cluster) -> None:
        cluster.restart(self.peer)


@dataclass(frozen=True, slots=True)
class Absence(Fault):
    """The peer leaves, and returns after the others have pruned what it missed.

    Before it returns, another peer fills checkpoint intervals with cancels that have no effect.
    That prunes nothing while finality is stalled.
    """

    words = ("{who} leaves for a long time", "{who} returns after a long absence")
    peer: int

    def begin(self, cluster: Cluster) -> None:
        cluster.leave(self.peer)

    def end(self, cluster: Cluster) -> None:
        author = next((peer for peer in cluster.correct_peers if peer.can_submit), None)
        if author is not None and author.genesis.witnesses:
            for _ in range(filler.ROUNDS):
                with suppress(GossipbookError):  # another fault has struck the author
                    for batch in filler.batches(author.genesis, author.peer_id):
                        cluster.submit(author.index, batch)
                cluster.run_for(filler.ROUND_S)
        cluster.restart(self.peer)


@dataclass(frozen=True, slots=True)
class Admission(Fault):
    """A new peer joins and is admitted, as a witness if ``witness``; at the end it is removed.

    ``peer`` is the index that it gets: the number of peers so far.
    """

    words = ("{who} joins, and the witnesses admit it", "the witnesses remove {who}")
    peer: int
    witness: bool = False

    def _check_index(self, peer_count: int) -> None:
        """Raise UsageError unless ``peer`` is the index of the next peer."""
        if self.peer != peer_count:
            raise UsageError(f"{self!r}: the next new peer has index {peer_count}; name that one")

    def begin(self, cluster: Cluster) -> None:
        self._check_index(len(cluster.peers))
        guest = cluster.peers[cluster.join()]
        cluster.propose(Admit(guest.peer_id, self.witness))

    def end(self, cluster: Cluster) -> None:
        guest = cluster.peers[self.peer]
        guest.correct = False  # it keeps running, as its vote may be needed, but will not converge
        cluster.propose(Remove(guest.peer_id))


@dataclass(frozen=True, slots=True)
class KeyLoss(Fault):
    """The peer loses its key and store. It returns with a new key, which replaces the old one."""

    words = ("{who} loses its key and its store", "{who} returns with a new key")
    peer: int

    def begin(self, cluster: Cluster) -> None:
        cluster.crash(self.peer)

    def end(self, cluster: Cluster) -> None:
        cluster.restart_with_new_key(self.peer)


@dataclass(frozen=True, slots=True, repr=False)
class MarketListing(Fault):
    """The witnesses list a market, or change its units, funds or hours, as ``ListMarket``."""

    words = ("the witnesses list a market", "")
    lasts = False
    market: Market
    clear: str | tuple[str, ...] = ()

    def __repr__(self) -> str:
        return f"MarketListing({ListMarket(self.market, clear=self.clear)._arguments()})"

    def begin(self, cluster: Cluster) -> None:
        cluster.propose(ListMarket(self.market, clear=self.clear))


@dataclass(frozen=True, slots=True)
class Join(Fault):
    """A new peer joins. It stays: there is nothing to end."""

    words = ("{who} joins with an empty store; nobody waits for it", "")
    lasts = False

    def begin(self, cluster: Cluster) -> None:
        cluster.join()


@dataclass(frozen=True, slots=True)
class ClockOffset(Fault):
    """The machine's clock jumps by so many seconds, and back."""

    words = ("the clock of {who} jumps", "the clock of {who} is right again")
    peer: int
    seconds: int

    def begin(self, cluster: Cluster) -> None:
        cluster.set_clock_offset(self.peer, self.seconds)

    def end(self, cluster: Cluster) -> None:
        cluster.set_clock_offset(self.peer, 0)


@dataclass(frozen=True, slots=True)
class DiskFull(Fault):
    """Every write of the peer fails."""

    words = ("the disk of {who} is full", "the disk of {who} has room again")
    peer: int

    def begin(self, cluster: Cluster) -> None:
        cluster.set_store_failing(self.peer, True)

    def end(self, cluster: Cluster) -> None:
        cluster.set_store_failing(self.peer, False)


@dataclass(frozen=True, slots=True)
class Equivocate(Fault):
    """The peer signs several histories. It counts as a cheat for good."""

    words = ("{who} signs two histories and shows each to a part of the others", "")
    peer: int
    branches: int = 2

    def begin(self, cluster: Cluster) -> None:
        cluster.equivocate(self.peer, self.branches)


@dataclass(frozen=True, slots=True)
class Adversary(Fault):
    """The peer becomes one of ``ADVERSARIES``; when it has stopped, it still counts as a cheat."""

    words = ("{who} cheats", "{who} cheats no more")
    peer: int
    kind: str

    def begin(self, cluster: Cluster) -> None:
        # The slow twin in the tests could not follow a faster Backdater.
        options: Any = {"interval_s": 0.1, "commands": 2} if self.kind == "Backdater" else {}
        getattr(adversaries, self.kind)(cluster, self.peer, **options).begin()

    def end(self, cluster: Cluster) -> None:
        cheat = cluster.peers[self.peer].cheat
        if cheat is not None:
            cheat.stop()


@dataclass(frozen=True, slots=True)
class Corrupt(Fault):
    """Memory changes by itself: the "book" or the "trades" of one market. Peers repair it
    themselves."""

    words = ("the memory of {who} rots", "")
    lasts = False
    peer: int
    market: str
    what: str = "book"

    def begin(self, cluster: Cluster) -> None:
        if cluster.peers[self.peer].alive:
            cluster.corrupt(self.peer, self.market, self.what)
