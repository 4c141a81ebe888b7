"""The write queue: batches writes to the store, and retries those that fail.

The writes also advance the store's clock, which shows a continuation what has traded.

A future-dated entry is stored on arrival, and released later. A continuation reads no clock but
the stored one, which *covers* the entries that are at most the default tolerance ahead of it. So
the stored clock must cover an entry by the time of its release, since the peer may be killed then.

A write shortly before a release therefore stores the latest timestamp that is due. That covers all
releases of the next 250 ms, and is no later than an entry of any other peer could make the clock.
A release that comes without notice, as at a start, is stored afterwards.
"""

from collections.abc import Callable, Sequence
from enum import Enum, auto

from gossipbook.gossip.framework.component import NO_CHANGE, Component, Context
from gossipbook.gossip.framework.interface import Address, Persist
from gossipbook.identity import PeerId
from gossipbook.log.clock import DEFAULT_TOLERANCE_MS, hlc_at, hlc_milliseconds
from gossipbook.log.entry import Entry
from gossipbook.log.fork import ForkProof
from gossipbook.replica.replica import Replica
from gossipbook.replica.stored import Write


class Saved(Enum):
    """What it means that a write is durable."""

    OWN_ENTRY = auto()
    NEWS = auto()
    """The store has recovered, or a caller of ``save_now`` has changed what a hook depends on."""
    ROUTINE = auto()


class WriteQueue(Component):
    """Batches received entries, fork proofs, peer addresses and other state into transactions.

    The peer's own entries are written without delay: see ``save_own``.
    """

    def __init__(self, context: Context, clock: StoredClock) -> None:
        super().__init__(context)
        self.own_token: int | None = None
        """The ``token`` of the ``Persist`` request that is writing one of our own entries; None if
        no such write is in flight.
        """
        self.is_failing = False
        """Whether the latest write failed. Writes are retried until one succeeds."""
        self.clock = clock
        self.saved_callbacks: list[Callable[[Write], None]] = []
        """Called with each durable write that has left nothing in the queue."""
        self._unsaved: list[Write] = []
        self._waiting: list[Write] = []  # for any other write
        self._callbacks: list[Callable[[], object]] = []  # to run once `_unsaved` is durable
        self._callbacks_by_token: dict[int, list[Callable[[], object]]] = {}
        self._in_flight: dict[int, Write] = {}
        self._outbox.add_timer("persist", self._on_timer)

    def add(self, entries: Sequence[Entry] = (), proofs: Sequence[ForkProof] = ()) -> None:
        if entries or proofs:
            self._unsaved.append(Write(entries, proofs))
            self._outbox.after("persist", self._config.persist_us)

    def save_now(self, write: Write, then: Callable[[], object]) -> None:
        """Persist ``write`` and everything queued without delay, and call ``then`` when it is
        durable, as are all earlier writes. ``write`` may be empty. A failed write is retried.
        Like the handler of an input, ``then`` may return ``NO_CHANGE``.
        """
        self._unsaved.append(write)
        self._callbacks.append(then)
        self.save()

    def add_write(self, write: Write) -> None:
        self._unsaved.append(write)
        self._outbox.after("persist", self._config.persist_us)

    def add_to_next_write(self, write: Write) -> None:
        """Persist ``write`` no later than anything else, but not for its own sake."""
        self._waiting.append(write)

    def _queue_waiting(self) -> None:
        self._unsaved += self._waiting
        self._waiting = []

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
        if self._waiting:
            self._queue_waiting()
        unsaved, self._unsaved = Write.merged(self._unsaved or [Write()]), []
        logs = self._replica.logs
        current = [
            entry
            for entry in unsaved.entries
            if (log := logs.get(entry.author)) is not None and log.still_holds(entry)
        ]
        if unsaved.seals and len(current) < len(unsaved.entries):
            unsaved = unsaved._replace(asides=[*unsaved.asides, *self._voided_in_seals(unsaved)])
        if self.own_token is not None:  # our entry in flight may have the same seq as one of these
            own_log = self._replica.writing.log
            own = [entry for entry in current if entry.author == own_log]
            if own:
                self._unsaved.append(Write(own))
            if own and self._callbacks:  # a restart sends a stored vote, which may cover them
                sealing = Write(asides=unsaved.asides, seals=unsaved.seals, votes=unsaved.votes)
                self._unsaved.append(sealing)
                unsaved = unsaved._replace(asides=(), seals=(), votes=())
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

    def _voided_in_seals(self, write: Write) -> list[Entry]:
        """Return the entries that a fork has voided while they were queued, and that a seal in the
        write may cover. A vote for that seal promises that they are stored.
        """
        covered = {author for seal in write.seals for author, _, _ in seal.logs}
        return [
            entry
            for entry in write.entries
            if entry.author in covered
            and (log := self._replica.logs.get(entry.author)) is not None
            and log.proof is not None
            and not log.holds(entry)
        ]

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
        if self._waiting:
            self._queue_waiting()
        self.save()
        self.clock.record(write.clock_high_water)
        self.own_token = self._outbox.next_token()
        self._outbox.put(Persist(self.own_token, write))

    def saved(self, token: int) -> Saved:
        """Record that a write is durable, and call those who wait for it."""
        saved = Saved.NEWS if self.is_failing else Saved.ROUTINE
        self.is_failing = False
        write = self._in_flight.pop(token, None)
        if write is not None and token in self._callbacks_by_token:
            for on_saved in self.saved_callbacks:
                on_saved(write)
        for callback in self._callbacks_by_token.pop(token, ()):
            if callback() is not NO_CHANGE:
                saved = Saved.NEWS
        if token != self.own_token:
            return saved
        self.own_token = None
        self._outbox.after("persist", self._config.persist_us)
        return Saved.OWN_ENTRY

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


WRITE_LEAD_MS = 50
"""The time that the disk gets before a release. With more, a series of releases would need more
frequent writes than the batches of received entries do.
"""

LONGEST_WAIT_MS = 60_000
"""The timer of an entry that is voided while it is held back lasts no longer than this."""


class StoredClock:
    """Stores the logical clock with each write. That suffices if seals show what has traded."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._written_hlc = 0

    def record(self, hlc: int) -> None:
        """Record a clock that the store holds, or is about to."""
        if hlc > self._written_hlc:
            self._written_hlc = hlc

    def advance(self, local_ms: int) -> int:
        """Return the clock for a write that begins now."""
        return self._replica.clock.high_water

    def wait_us(self, local_ms: int) -> int | None:
        """Return 0 if the clock needs a write now, and otherwise the time after which to ask again.
        Return None if no release needs one.
        """
        return None


class CoveringClock(StoredClock):
    """Also keeps the stored clock ahead of the releases of future-dated entries."""

    def advance(self, local_ms: int) -> int:
        replica = self._replica
        hlc = replica.clock.high_water
        release_ms = self._next_release_ms(local_ms)
        if release_ms is not None and release_ms <= local_ms + DEFAULT_TOLERANCE_MS:
            hlc = max(hlc, hlc_at(local_ms + replica.settings.tolerance_ms))
        self.record(hlc)
        return hlc

    def wait_us(self, local_ms: int) -> int | None:
        replica = self._replica
        if not replica.delivery.held_back_count:
            return None
        covered_ms = hlc_milliseconds(self._written_hlc) + DEFAULT_TOLERANCE_MS
        if replica.clock.high_water > hlc_at(covered_ms):
            return 0
        release_ms = self._next_release_ms(local_ms)
        if release_ms is None:
            return None
        # Only the next release is known. If that one is covered, others may follow it closely.
        uncovered_ms = max(release_ms, covered_ms - replica.settings.tolerance_ms)
        wait_ms = max(0, uncovered_ms - WRITE_LEAD_MS - local_ms)
        return min(wait_ms, LONGEST_WAIT_MS) * 1_000

    def _next_release_ms(self, local_ms: int) -> int | None:
        """Return the time of the next release, unless that is overdue. The local clock may then be
        years fast, and storing it would keep the key from signing for as long.
        """
        release_ms = self._replica.delivery.next_release_ms
        if release_ms is None or release_ms < local_ms - WRITE_LEAD_MS:
            return None
        return release_ms
