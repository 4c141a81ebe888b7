"""The replica of a network without witnesses, which keeps all its history, and packs the old part.

Nothing is ever final, so an entry goes to its markets as soon as it is delivered. ``packed/`` has
the formats, and its packer decides when to pack, and how a late entry reaches packed history.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Self

from gossipbook.genesis import Genesis
from gossipbook.identity import PeerId
from gossipbook.log.author_log import AuthorLog
from gossipbook.log.clock import hlc_at
from gossipbook.log.entry import Entry
from gossipbook.log.frontier import Head
from gossipbook.log.ids import LogId
from gossipbook.log.merge import merge_key
from gossipbook.log.pages import PackedPrefix
from gossipbook.replica.applied import MarketProgress
from gossipbook.replica.divergence.book_recheck import Recheck
from gossipbook.replica.divergence.cuts import SecondCuts
from gossipbook.replica.latest_seal import LatestSeal
from gossipbook.replica.listed_markets import ListedMarkets
from gossipbook.replica.market import MarketReplica, ReplicaSettings, Update
from gossipbook.replica.packed.packer import Moment, Packer
from gossipbook.replica.packed.summary import Summary
from gossipbook.replica.queries import Queries
from gossipbook.replica.replica import Added, Replica
from gossipbook.replica.stored import NEVER, PagedState, StoredState


class PackedReplica(Replica):
    """A replica whose packer sees every change before and after the live markets apply it."""

    cuts: SecondCuts

    def __init__(
        self,
        genesis: Genesis,
        settings: ReplicaSettings | None = None,
        *,
        owner: PeerId | None = None,
    ) -> None:
        super().__init__(genesis, settings, owner=owner)
        self._begin(LatestSeal(genesis), ListedMarkets(self.genesis))
        self.packer = Packer(
            logs=self.logs,
            frontier=self.frontier,
            table=self.table,
            delivery=self.delivery,
            deferrals=self.deferrals,
            repairs=self.repairs,
            owner=owner,
            own_log=lambda: self.writing.log,
            is_watched=lambda: self.emits_updates,
            on_replayed=self._count_rollback,
        )
        self.cuts = SecondCuts(
            _markets=self._markets,
            _settings=self.settings,
            _dirty=self._dirty,
            _logs=self.logs,
            _frontier=self.frontier,
        )
        histories = [self.packer.add_market(self._add_market()) for _ in self.genesis.markets]
        self.queries = Queries(histories, self.table, owner)

    # ---------------------------------------------------------------- starting from a store

    @classmethod
    def restored(
        cls,
        genesis: Genesis,
        stored: StoredState,
        settings: ReplicaSettings | None = None,
        *,
        local_ms: int,
        owner: PeerId | None = None,
        between_steps: Callable[[], None] | None = None,
    ) -> Self:
        replica = cls(genesis, settings, owner=owner)
        summary = stored.summary if isinstance(stored, PagedState) else None
        if summary is not None:
            try:
                replica.packer.restore(summary)
            except Exception:  # a cache must never keep a peer from starting
                replica, summary = cls(genesis, settings, owner=owner), None
        replica.clock.observe(stored.clock_high_water)
        replica.packer.between_steps = between_steps
        if isinstance(stored, PagedState):
            replica._resume(stored, summary or Summary(), local_ms)
        replica.add_history(stored.entries, stored.proofs, stored.asides, local_ms=local_ms)
        replica.announced_names.restore(stored.names.values())
        if replica.is_old:  # or the first reads would lack the history
            replica.apply_pending(now_us=0, local_ms=local_ms, at_once=True)
            replica.deferrals.uncharged.clear()
        replica.packer.between_steps = None
        return replica

    def _resume(self, stored: PagedState, summary: Summary, local_ms: int) -> None:
        """Take over the packed logs, and deliver the entries that the ``summary`` lacks.

        A store keeps void entries. They are not delivered, or each start would need a deep replay.
        """
        forks: dict[LogId, int] = {}
        for proof in stored.proofs:
            forks[proof.author] = min(proof.seq, forks.get(proof.author, NEVER))
        resumed = {}
        for author, prefix in stored.prefixes.items():
            if prefix.pages:
                first = summary.logs[author].length if author in summary.logs else 0
                end = max(first, min(prefix.pages[-1].end, forks.get(author, NEVER)))
                resumed[author] = prefix, range(first, end)
        if resumed:
            self._resume_logs(resumed)
        for proof in stored.proofs:
            if self.may_write(proof.author):
                self.add_proof(proof, local_ms=local_ms)

    def _resume_logs(self, prefixes: Mapping[LogId, tuple[PackedPrefix, range]]) -> None:
        """Give a new replica the first entries of some logs, and deliver those in each range, which
        must be due. The markets have the earlier ones from a summary, and any later ones are void.
        """
        undelivered = {}
        for author, (prefix, seqs) in prefixes.items():
            log = self._log(author)
            log.resume(prefix)
            self.entry_count += log.length
            self.frontier.set(Head(author, log.length, prefix.head_id))
            self.delivery.set_applied_length(author, seqs.stop)
            self.key_logs.on_change(log)
            if seqs.stop:
                hlc = log.last_hlc if seqs.stop == log.length else log.begin_at(seqs.stop).hlc
                self.cuts.on_log_resumed(author, hlc)
                self.clock.observe(hlc)
            if seqs:
                undelivered[log] = seqs
        self.packer.resume(undelivered)

    # ---------------------------------------------------------------- input

    def add(self, entries: Iterable[Entry], *, local_ms: int, bounded: bool = False) -> Added:
        added = super().add(entries, local_ms=local_ms, bounded=bounded)
        if self._command_count + self.entry_count >= self.packer.tidy_at:
            self.packer.tidy(
                self._dirty,
                commands=self._command_count,
                entries=self.entry_count,
                local_ms=local_ms,
            )
        return added

    def _on_head_change(self, log: AuthorLog, length: int) -> None:
        self.packer.growing[log.author] = None

    def _withdraw(self, delivered: Sequence[Entry]) -> None:
        if self.packer.is_old:
            self.packer.void(min(map(merge_key, delivered)))
        else:
            super()._withdraw(delivered)

    # ---------------------------------------------------------------- applying pending entries

    @property
    def has_work_before_tail(self) -> bool:
        return bool(self._dirty) or self.packer.has_work

    @property
    def is_old(self) -> bool:
        return self.packer.is_old

    def apply_pending(
        self, *, now_us: int, local_ms: int, at_once: bool = False, with_tail: bool = True
    ) -> list[Update]:
        if not self.packer.is_old:
            return self._apply_to_markets(now_us, local_ms, at_once=at_once)
        self.packer.set_aside(self._dirty, local_ms, at_once=at_once)
        updates = self._apply_to_markets(now_us, local_ms, at_once=at_once)
        return updates + self.packer.follow(self.moment(now_us, local_ms), at_once=at_once)

    def moment(self, now_us: int, local_ms: int) -> Moment:
        """Return what the ``packer`` needs for a step at this time."""
        return Moment(now_us, local_ms, self.cuts.record_from(local_ms), self.emits_updates)

    def _on_applied(self, market: MarketReplica) -> None:
        # No seal keeps these replays short, so the pause must pay for their real duration.
        if market.latest_rollback_cost > self.settings.free_undo:
            self.deferrals.on_step(market, is_last=True)

    def next_apply_us(self) -> int | None:
        dirty = map(self._markets.__getitem__, self._dirty)
        waiting = [0 if market.backlog else self.deferrals.due_us(market) for market in dirty]
        if self.packer.has_work:
            waiting += self.packer.due_times_us()
        return min(waiting, default=None)

    def _progress_of(self, market: MarketReplica) -> MarketProgress:
        return MarketProgress(market, self.packer.late_changes(market))

    # ---------------------------------------------------------------- rechecks and repair

    def rechecks(self, number: int) -> Sequence[Recheck]:
        return self.packer.rechecks(self.cuts.rechecks(number), below_hlc=hlc_at(number * 1_000))

    def heal(self, recheck: Recheck) -> Update | None:
        if self.packer.is_old:
            self.packer.set_aside([recheck.market.index], local_ms=0)
        return super().heal(recheck)


def packer_of(replica: Replica) -> Packer | None:
    """Return what packs a replica's old history; None if that is sealed instead."""
    return replica.packer if isinstance(replica, PackedReplica) else None
