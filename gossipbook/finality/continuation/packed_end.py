"""Ends a network without witnesses: gives it the sealed history that a continuation starts from.

The seal that ends such a network changes no outcome, and a checkpoint follows it. That checkpoint
has only the books, the heads of the logs, and a summary. So it is derived from the packed history,
without decoding it all at once, and an ``EndingReplica`` goes on as if it had committed the seal::

    segment | segment | live engine     -->     checkpoint 1 | entries that are not due yet

The result must equal that of ``SealedReplica.seal`` and ``Checkpointer.make`` byte for byte, since
it decides the id of the next network.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from itertools import islice
from typing import TypeAlias

from gossipbook.book.accounts import NOTHING, AuthorTotals, add_totals
from gossipbook.book.events import OrderStatus
from gossipbook.book.level import Key
from gossipbook.finality.replica.history.pruned import MAX_CLOSED
from gossipbook.finality.replica.replica import SealedReplica
from gossipbook.finality.replica.sealed import CheckpointInterval, SealedCalls
from gossipbook.identity import PeerId
from gossipbook.log.author_log import LogBegin
from gossipbook.log.entry import Entry
from gossipbook.log.ids import LogId
from gossipbook.log.seal import Seal
from gossipbook.replica.calls import calls_in
from gossipbook.replica.checkpoint import Checkpoint, LogSnapshot, root_of
from gossipbook.replica.inheritance import Inherited
from gossipbook.replica.packed.history import PackedHistory
from gossipbook.replica.packed_replica import PackedReplica
from gossipbook.replica.replica import Replica
from gossipbook.util.progress import Progress, tracked

SPARE_CALLS = 4_096
"""The number of calls by which the index may outgrow twice what its last pruning has left."""

OnEntry: TypeAlias = Callable[[Entry], None]


class EndingReplica(SealedReplica):
    """A replica with sealed history for a network without witnesses, whose operators seal it."""

    inherited: Mapping[PeerId, Inherited] = {}
    """What the keys inherit in a continuation, once the history is sealed."""

    def may_write(self, author: LogId) -> bool:
        """A key may still have several logs."""
        return Replica.may_write(self, author)

    def _on_fork(self, author: LogId) -> None:
        """A fork still ends only one log, and leaves its key open."""

    def take_over(self, packed: PackedReplica, checkpoint: Checkpoint) -> None:
        """Start from a checkpoint of a packed replica's logs, and decode all later entries."""
        begins, local_ms = checkpoint.begins, packed.delivery.local_ms
        entries = [
            entry
            for author, log in packed.logs.items()
            for entry in log.stream(begins.get(author, LogBegin()).length)
        ]
        self.clock = packed.clock
        self._reset_to(checkpoint)
        self.add_history(entries, packed.proofs(), local_ms=local_ms)
        self.apply_pending(now_us=0, local_ms=local_ms, at_once=True)


def sealable(
    packed: PackedReplica, seal: Seal, progress: Progress | None, *, on_entry: OnEntry
) -> EndingReplica:
    """Return a replica with the same entries, at the checkpoint after the first ``seal``. That must
    be undated, and cover exactly the applied entries. If the history is too short for a checkpoint,
    the replica has yet to commit the seal. Otherwise ``on_entry`` gets those with client ids.
    """
    ending = EndingReplica(packed.genesis, packed.settings, owner=packed.owner)
    checkpoint = Checkpoint.of(packed.genesis)
    if seal.logs and _is_checkpoint_due_after(seal, packed):
        checkpoint = _checkpoint_after(seal, packed, progress, on_entry)
        markets = packed_markets(packed, is_sealed=True)
        ending.pruned_history.advance(seal.number, markets, packed.genesis)
    ending.take_over(packed, checkpoint)
    return ending


def _is_checkpoint_due_after(seal: Seal, replica: Replica) -> bool:
    counts = map(replica.command_count, covered(seal, replica))
    every = replica.genesis.checkpoint_every
    return CheckpointInterval(every).add(islice(counts, every))  # each counts at least as one


def _checkpoint_after(
    seal: Seal, replica: Replica, progress: Progress | None, on_entry: OnEntry
) -> Checkpoint:
    genesis, first = replica.genesis, Checkpoint.of(replica.genesis)
    state = replace(
        first.state(genesis),
        seal_id=seal.id,
        time_ms=seal.time_ms,
        before=root_of(first, genesis.network_id),
        logs=tuple(
            LogSnapshot(author, replica.logs[author].begin_at(length), False)
            for author, length, _ in seal.logs
        ),
        calls=tuple(_retained_calls(seal, replica, progress, on_entry)),
    )
    books = [replica.market(market.symbol).engine.snapshot() for market in genesis.markets]
    return Checkpoint(seal.number, (), (state.encode(), *books), ())


def _retained_calls(
    seal: Seal, replica: Replica, progress: Progress | None, on_entry: OnEntry
) -> SealedCalls:
    """Return the calls that the checkpoint retains. Pruning on the way drops none of them, since it
    uses the final books.
    """
    engines = [replica.market(market.symbol).engine for market in replica.genesis.markets]
    resting = {key for engine in engines for key in engine.resting_keys()}
    entries = covered(seal, replica)
    calls, limit = SealedCalls(()), SPARE_CALLS
    total = sum(log.length for log in seal.logs)
    for entry in tracked(progress, entries, "sealing the history", total):
        if replica.command_count(entry) and entry.client_ids:
            calls.add(calls_in(entry))
            on_entry(entry)
        if len(calls) > limit:
            calls.prune(resting=resting, is_closed=replica.is_closed)
            limit = 2 * len(calls) + SPARE_CALLS
    calls.prune(resting=resting, is_closed=replica.is_closed)
    return calls


def covered(seal: Seal, replica: Replica) -> Iterator[Entry]:
    """Yield the entries of a first seal, log by log."""
    for author, length, _ in seal.logs:
        yield from islice(replica.logs[author].stream(), length)


def packed_markets(replica: Replica, *, is_sealed: bool) -> list[PackedMarket]:
    """Return the markets of a replica that packs, for a summary of its history."""
    markets = []
    for market in replica.genesis.markets:
        history = replica.history(market.symbol)
        assert isinstance(history, PackedHistory), "the replica does not pack its history"
        markets.append(PackedMarket(history, is_sealed=is_sealed))
    return markets


class PackedMarket:
    """A packed history as the ``EndedMarket`` that one engine with all its commands would be. Its
    orders are complete only up to ``MAX_CLOSED``.
    """

    def __init__(self, history: PackedHistory, *, is_sealed: bool) -> None:
        self._history = history
        self._is_sealed = is_sealed
        self.market = history.segments.market
        self.applied_count = history.command_count

    def final_totals(self) -> dict[PeerId, AuthorTotals]:
        if not self._is_sealed:
            return {}
        totals = dict(self._history.segments.traded)
        for author, recent in self._history.live.engine.all_totals().items():
            totals[author] = add_totals(totals.get(author, NOTHING), recent)
        return {author: traded for author, traded in totals.items() if traded != NOTHING}

    def order(self, key: Key) -> OrderStatus | None:
        status = self._history.status_of(key)
        return status and replace(status, final=self._is_sealed)

    def closed_keys(self, author: PeerId) -> Iterator[Key]:
        closed = self._history.closed_by(author, MAX_CLOSED)
        keys = [(author, order.order_id.seq, order.order_id.index) for order in closed]
        return iter(sorted(keys, reverse=True)[:MAX_CLOSED])

    def closings(self, author: PeerId) -> Iterator[tuple[int, Key]]:
        yield from self._history.live.engine.closings(author)
        for segment, _ in self._history.segments.visits_of(author):
            yield from segment.closings(author, self.market)
