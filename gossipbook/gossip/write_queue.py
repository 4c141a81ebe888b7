"""The write queue: batches writes to the store, and retries those that fail."""

from collections.abc import Callable, Sequence

from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.interface import Address, Persist
from gossipbook.gossip.outbox import Outbox
from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry
from gossipbook.log.fork import ForkProof
from gossipbook.replica.replica import Replica
from gossipbook.replica.stored import Write


class Saver:
    """Writes others' entries, fork proofs and where peers are: one transaction takes many.

    Our own entries do not wait here: see ``own_log``.
    """

    def __init__(
        self, *, own_id: PeerId, replica: Replica, config: GossipConfig, outbox: Outbox
    ) -> None:
        self._own_id = own_id
        self._replica = replica
        self._config = config
        self._outbox = outbox
        self.own_token: int | None = None
        """The write of our own entry that is under way."""
        self.is_failing = False
        """Whether the latest write failed. It is tried again until one succeeds."""
        self._unsaved: list[Write] = []
        self._then: list[Callable[[], None]] = []  # once what is unsaved is written
        self._when_saved: dict[int, list[Callable[[], None]]] = {}
        self._under_way: dict[int, Write] = {}
        outbox.add_timer("persist", lambda: self.save(is_probe=self.is_failing))

    def add(self, entries: Sequence[Entry] = (), proofs: Sequence[ForkProof] = ()) -> None:
        if entries or proofs:
            self._unsaved.append(Write(entries, proofs))
            self._outbox.after("persist", self._config.persist_us)

    def save_now(self, write: Write, then: Callable[[], None]) -> None:
        """Write this at once, with all that waits, and go on once it is on the disk; if a write
        fails it is tried again."""
        self._unsaved.append(write)
        self._then.append(then)
        self.save()

    def add_write(self, write: Write) -> None:
        self._unsaved.append(write)
        self._outbox.after("persist", self._config.persist_us)

    def add_peer(self, peer_id: PeerId, address: Address) -> None:
        self._unsaved.append(Write(peers={peer_id: address}))
        self._outbox.after("persist", self._config.persist_us)

    def save(self, *, is_probe: bool = False) -> None:
        """Write all that has gathered and still counts; a probe is written if there is nothing."""
        unsaved, self._unsaved = Write.merged([Write(), *self._unsaved]), []
        logs = self._replica.logs
        counting = [
            entry
            for entry in unsaved.entries
            if (log := logs.get(entry.author)) is not None and log.holds(entry)
        ]
        if self.own_token is not None:  # ours in flight may stand where these do
            own = [entry for entry in counting if entry.author == self._own_id]
            self._unsaved.append(Write(own))
            counting = [entry for entry in counting if entry.author != self._own_id]
        high_water = self._replica.clock.high_water
        write = unsaved._replace(entries=counting, clock_high_water=high_water)
        entries, proofs, _, peers, signed, *rest = write
        if any((entries, proofs, peers, signed, *rest)) or is_probe:
            token = self._outbox.next_token()
            self._under_way[token] = write
            self._when_saved[token], self._then = self._then, []
            self._outbox.put(Persist(token, write))

    def save_own(self, write: Write) -> None:
        """Write an entry of our own; what came before it stands before it on the disk."""
        self.save()
        self.own_token = self._outbox.next_token()
        self._outbox.put(Persist(self.own_token, write))

    def saved(self, token: int) -> bool:
        """The write is on the disk. Returns whether it was that of our own entry."""
        self.is_failing = False
        self._under_way.pop(token, None)
        for go_on in self._when_saved.pop(token, ()):
            go_on()
        if token != self.own_token:
            return False
        self.own_token = None
        self._outbox.after("persist", self._config.persist_us)
        return True

    def failed(self, first_token: int) -> bool:
        """This write failed, and all that were handed over after it: they are tried again, except
        for that of our own entry. Returns whether it was among them."""
        self.is_failing = True
        lost = [token for token in self._under_way if token >= first_token]
        self._unsaved[:0] = [self._under_way.pop(token) for token in lost]
        self._then[:0] = [then for token in lost for then in self._when_saved.pop(token)]
        self._outbox.after("persist", self._config.persist_retry_us)
        if self.own_token is None or self.own_token < first_token:
            return False
        self.own_token = None
        return True
