"""Digests of the books at recent cuts: peers compare them to find out whether their books differ.

A cut is a beginning of the history, and has a number. Two peers that hold the same entries up to a
cut must have the same books there. In a network with witnesses a cut is a seal: all that is sealed
by then. In one without it is a whole second since 1970: all entries dated below it.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain, islice
from typing import NamedTuple

from gossipbook.book.digest import MarketDigest, book_root
from gossipbook.book.matching import MatchingEngine
from gossipbook.identity import PeerId
from gossipbook.log.author_log import AuthorLog
from gossipbook.log.clock import hlc_at, hlc_second
from gossipbook.log.entry import NO_ENTRY, Entry
from gossipbook.log.frontier import Frontier, Head, set_leaf
from gossipbook.log.merge import merge_key
from gossipbook.replica.audit import Audit
from gossipbook.replica.market import NEVER, MarketReplica, ReplicaSettings
from gossipbook.replica.sealed import SealedHistory
from gossipbook.util.limits import drop_oldest

SCRUBBED_MARKETS_PER_S = 4
SCRUBBED_LEVELS = 16
"""Memory may be corrupted, so each second a few markets, in turn, hash this many price levels again
although nothing touched them. The cost does not grow with the number of markets."""


class Cut(NamedTuple):
    """The two roots that peers compare at a cut. A seal's id names the entries that are sealed by
    then, so it stands for their root."""

    number: int
    frontier_root: bytes
    book_root: bytes


class _Noted(NamedTuple):
    """All markets at a cut."""

    cut: Cut
    digests: list[MarketDigest]
    counts: list[int]  # of the entries that each digest rests on


@dataclass(eq=False, kw_only=True)
class Cuts:
    """The cuts that are kept. Each kind of network has its own way to note them."""

    _markets: Sequence[MarketReplica]
    _settings: ReplicaSettings
    _noted: dict[int, _Noted] = field(default_factory=dict)  # by number, ascending
    _scrubbed_second: int | None = None
    _next_scrubbed: int = 0  # the index of the market whose turn it is

    def recent(self, *, local_ms: int, count: int) -> list[Cut]:
        """Up to ``count`` latest cuts that are old enough to compare, ascending."""
        newest = local_ms // 1000 - self._settings.cut_delay_s
        if newest != self._scrubbed_second:  # not "above": clocks go back
            self._scrubbed_second = newest
            self._scrub()
        self._note(newest, count)
        return self.kept(count)

    def _scrub(self) -> None:
        """Scrub the markets whose turn it is. One without orders or commands needs no turn."""
        first = self._next_scrubbed
        in_turn = chain(self._markets[first:], self._markets[:first])
        used = (market for market in in_turn if market.engine.position)
        for market in islice(used, SCRUBBED_MARKETS_PER_S):
            market.engine.scrub(SCRUBBED_LEVELS)
            self._next_scrubbed = market.index + 1
            self._on_scrubbed(market)

    def _on_scrubbed(self, market: MarketReplica) -> None:
        """The market's next digest may differ, although no command has come."""

    def kept(self, count: int = 0) -> list[Cut]:
        """The latest ``count`` cuts, or all that are kept, ascending."""
        return [cut for number in list(self._noted)[-count:] if (cut := self.at(number))]

    def at(self, number: int) -> Cut | None:
        """The roots at a cut; None if it is not kept."""
        noted = self._noted.get(number)
        return None if noted is None else noted.cut

    def audits(self, number: int) -> list[Audit]:
        """A check of each market that there was at a cut that is kept."""
        _, digests, counts = self._noted[number]
        return [
            Audit(market, market.order.applied_first(count), digest)
            for market, count, digest in zip(self._markets, counts, digests, strict=False)
        ]

    def forget(self, *, above: int = -1) -> None:
        """Drop the cuts with higher numbers."""
        while self._noted and (newest := next(reversed(self._noted))) > above:
            del self._noted[newest]

    @property
    def is_due(self) -> bool:
        """Whether the markets have to be settled before the next seal comes."""
        return False

    def when_settled(self) -> None:
        """Every market is settled."""

    def are_settled(self, local_ms: int) -> bool:
        """Whether all is matched that the next `recent` needs."""
        return not any(market.order.has_changed for market in self._markets)

    def noted_from(self, local_ms: int) -> int:
        """The second from which on markets have to note their digests while they match."""
        return NEVER

    def took(self, log: AuthorLog, entries: Iterable[Entry], *, has_forked: bool) -> None:
        """These entries, or a proof that it forked, have come into a log."""

    def _note(self, newest_second: int, count: int) -> None:
        raise NotImplementedError

    def _keep(
        self, number: int, entries: bytes, digests: list[MarketDigest], counts: list[int]
    ) -> None:
        """Keep a cut. ``entries`` is the root or the id that names its entries."""
        self._noted.pop(number, None)
        self._noted[number] = _Noted(Cut(number, entries, book_root(digests)), digests, counts)
        drop_oldest(self._noted, self._settings.cuts_kept)


@dataclass(eq=False, kw_only=True)
class SealCuts(Cuts):
    """Cuts at the first seal of each second, and at the latest while the markets are at rest."""

    _sealed: SealedHistory

    def __post_init__(self) -> None:
        self._noted_ms = self._sealed.time_ms

    @property
    def is_due(self) -> bool:
        return self._sealed.time_ms // 1000 > self._noted_ms // 1000

    def when_settled(self) -> None:
        if self.is_due:
            self._keep_seal([market.as_sealed(MatchingEngine.digest) for market in self._markets])

    def _note(self, newest_second: int, count: int) -> None:
        if (
            self._sealed.number
            and self._sealed.number not in self._noted
            and not self._sealed.checkpoint_is_due
            and all(market.is_all_final for market in self._markets)
        ):
            self._keep_seal([market.engine.digest() for market in self._markets])

    def _on_scrubbed(self, market: MarketReplica) -> None:
        """Without new seals there are no new cuts, so the latest has to show any damage."""
        noted = self._noted.get(self._sealed.number)
        if noted is None or self._sealed.checkpoint_is_due or not market.is_all_final:
            return
        if (digest := market.engine.digest()).root != noted.digests[market.index].root:
            digests = list(noted.digests)
            digests[market.index] = digest
            self._keep(self._sealed.number, self._sealed.id, digests, noted.counts)

    def _keep_seal(self, digests: list[MarketDigest]) -> None:
        self._noted_ms = self._sealed.time_ms
        counts = [market.order.sealed_count for market in self._markets]
        self._keep(self._sealed.number, self._sealed.id, digests, counts)


@dataclass(eq=False, kw_only=True)
class SecondCuts(Cuts):
    """Cuts at whole seconds, in a network without seals."""

    _logs: Mapping[PeerId, AuthorLog]
    _frontier: Frontier
    _writers: dict[int, dict[PeerId, None]] = field(default_factory=dict)  # by second

    def are_settled(self, local_ms: int) -> bool:
        newest = local_ms // 1000 - self._settings.cut_delay_s
        marks = [market.order.mark for market in self._markets]
        return all(mark is None or hlc_second(mark[0]) >= newest for mark in marks)

    def noted_from(self, local_ms: int) -> int:
        return local_ms // 1000 - self._settings.cut_delay_s - self._settings.cuts_kept

    def took(self, log: AuthorLog, entries: Iterable[Entry], *, has_forked: bool) -> None:
        seconds = [hlc_second(merge_key(entry)[0]) for entry in entries]
        for second in seconds:
            self._writers.setdefault(second, {})[log.author] = None
        self.forget(above=-1 if has_forked else min(seconds, default=NEVER))

    def _note(self, newest_second: int, count: int) -> None:
        self.forget(above=newest_second)  # our clock may have gone back
        known = next(reversed(self._noted), 0)
        for second in range(max(known, newest_second - count) + 1, newest_second + 1):
            digests = [digest for one in self._markets if (digest := one.digest_at(second))]
            if len(digests) == len(self._markets):
                end = hlc_at(second * 1000)
                counts = [market.order.count_below(end) for market in self._markets]
                self._keep(second, self._root_below(second), digests, counts)
        oldest = newest_second - self._settings.cuts_kept
        self._writers = {at: who for at, who in self._writers.items() if at >= oldest}

    def _root_below(self, second: int) -> bytes:
        """The root over the entries dated below a second."""
        heads = self._frontier.tree().snapshot()
        later = [self._writers[at] for at in self._writers if at >= second]
        for author in {author: None for authors in later for author in authors}:
            log = self._logs[author]
            length = log.length_below(hlc_at(second * 1000))
            head_id = log.id_at(length - 1) or NO_ENTRY
            set_leaf(heads, Head(author, length, head_id, log.forked_at))
        return heads.root()
