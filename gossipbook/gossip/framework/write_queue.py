"""The write queue: batches writes to the store, and retries those that fail."""

from collections.abc import Callable, Sequence

from gossipbook.gossip.framework.component import Component, Context
from gossipbook.gossip.framework.interface import Address, Persist
from gossipbook.gossip.framework.stored_clock import StoredClock
from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry
from gossipbook.log.fork import ForkProof
from gossipbook.log.seal import FINAL, Vote
from gossipbook.replica.stored import Write


class WriteQueue(Component):
    """Batches received entries, fork proofs, peer addresses and other state into transactions.

    The peer's own entries are written without delay: see ``save_own``.
    """

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self.own_token: int | None = None
        """The ``token`` of the ``Persist`` request that is writing one of our own entries; None if
        no such write is in flight.
        """
        self.is_failing = False
        """Whether the latest write failed. Writes are retried until one succeeds."""
        self.clock = StoredClock(context.replica)
        self._unsaved: list[Write] = []
        self._callbacks: list[Callable[[], None]] = []  # to run once `_unsaved` is durable
        self._callbacks_by_token: dict[int, list[Callable[[], None]]] = {}
        self._in_flight: dict[int, Write] = {}
        self._saved_finals: Sequence[Vote] = ()  # of the latest durable write that had any
        self._outbox.add_timer("persist", self._on_timer)

    def add(self, entries: Sequence[Entry] = (), proofs: Sequence[ForkProof] = ()) -> None:
        if entries or proofs:
            self._unsaved.append(Write(entries, proofs))
            self._outbox.after("persist", self._config.persist_us)

    def save_now(self, write: Write, then: Callable[[], None]) -> None:
        """Persist ``write`` and everything queued without delay, and call ``then`` when it is
        durable, as are all earlier writes. ``write`` may be empty. A failed write is retried.
        """
        self._unsaved.append(write)
        self._callbacks.append(then)
        self.save()

    def has_just_saved(self, certificate: Sequence[Vote]) -> bool:
        """Return whether a seal's certificate was in the latest durable write of final votes."""
        return all(vote in self._saved_finals for vote in certificate)

    def add_write(self, write: Write) -> None:
        self._unsaved.append(write)
        self._outbox.after("persist", self._config.persist_us)

    def add_peer(self, peer_id: PeerId, address: Address) -> None:
        self._unsaved.append(Write(peers={peer_id: address}))
        self._outbox.after("persist", self._config.persist_us)

    def save(self, *, is_probe: bool = False) -> None:
        """Persist the queued batch, except for entries that were removed from the logs meanwhile.
        With ``is_probe``, write even an empty batch: to store the clock, or to test whether the
        store has recovered.
        """
        if not (self._unsaved or is_probe):
            return
        unsaved, self._unsaved = Write.merged(self._unsaved or [Write()]), []
        logs = self._replica.logs
        current = [
            entry
            for entry in unsaved.entries
            if (log := logs.get(entry.author)) is not None and log.still_holds(entry)
        ]
        if self.own_token is not None:  # our entry in flight may have the same seq as one of these
            own_log = self._replica.writing.log
            own = [entry for entry in current if entry.author == own_log]
            if own:
                self._unsaved.append(Write(own))
            current = [entry for entry in current if entry.author != own_log]
        content = unsaved._replace(entries=current, clock_high_water=0)
        has_content = any(content)  # the clock alone is not worth a write
        may_call_back = not self._unsaved  # otherwise the callbacks wait for those entries too
        if has_content or is_probe or (self._callbacks and may_call_back):
            write = content._replace(clock_high_water=self.clock.advance(self._outbox.local_ms))
            token = self._outbox.next_token()
            self._in_flight[token] = write
            if may_call_back:
                self._callbacks_by_token[token], self._callbacks = self._callbacks, []
            self._outbox.put(Persist(token, write))

    def save_before_stop(self) -> None:
        """Persist the queued batch, and a clock that is due, since their timer may never fire."""
        self.save(is_probe=self.clock.wait_us(self._outbox.local_ms) == 0)

    def schedule_clock(self) -> None:
        """Schedule a write for the time when the stored clock must advance."""
        if self._unsaved or self.is_failing:
            return  # the timer is set already
        if (wait_us := self.clock.wait_us(self._outbox.local_ms)) is not None:
            self._outbox.after("persist", wait_us)

    def _on_timer(self) -> None:
        is_clock_due = self.clock.wait_us(self._outbox.local_ms) == 0
        self.save(is_probe=self.is_failing or is_clock_due)
        self.schedule_clock()

    def save_own(self, write: Write) -> None:
        """Write one of our own entries, after everything that is already queued."""
        self.save()
        self.clock.record(write.clock_high_water)
        self.own_token = self._outbox.next_token()
        self._outbox.put(Persist(self.own_token, write))

    def saved(self, token: int) -> bool:
        """Record that a write is durable. Return whether it was the write of our own entry."""
        self.is_failing = False
        write = self._in_flight.pop(token, None)
        if write is not None and token in self._callbacks_by_token:  # it has left nothing behind
            finals = [vote for vote in write.votes if vote.kind == FINAL]
            self._saved_finals = finals or self._saved_finals
        for callback in self._callbacks_by_token.pop(token, ()):
            callback()
        if token != self.own_token:
            return False
        self.own_token = None
        self._outbox.after("persist", self._config.persist_us)
        return True

    def failed(self, first_token: int) -> bool:
        """Record that the write ``first_token`` and all later writes have failed, and queue them
        again. A write of one of our own entries is not retried. Return whether such a write was
        among the failed ones.
        """
        self.is_failing = True
        lost = [token for token in self._in_flight if token >= first_token]
        self._unsaved[:0] = [self._in_flight.pop(token) for token in lost]
        self._callbacks[:0] = [
            then for token in lost for then in self._callbacks_by_token.pop(token, ())
        ]
        self._outbox.after("persist", self._config.persist_retry_us)
        if self.own_token is None or self.own_token < first_token:
            return False
        self.own_token = None
        return True
