"""Downloads the trade totals of a checkpoint from before activation, which does not contain them.

A peer that has synced to such a checkpoint cannot recompute the totals (``replica/trade_sums.py``).
It learns their digest from the upgrade seal, or from the genesis of a continuation. So any peer can
supply them::

    requester                                           any peer
       | -- GetSums: digest, part 0 --------------------> |
       | <-- SumsPart ----------------------------------- |  32 KiB each, verified when complete
"""

from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.sync.checkpoint_recheck import divergence_at
from gossipbook.finality.sync.pruning import Pruning
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.decoding import read_bytes, read_int, require
from gossipbook.gossip.framework.interface import LinkId
from gossipbook.gossip.overlay.flow_control import (
    awaits_large_frame,
    is_bypassed,
    is_lost,
    response_timeout_us,
    slowest_round_trip_us,
    timeout_us,
)
from gossipbook.gossip.overlay.link import Link
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.log.seal import UpgradeSeal
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.trade_sums import TradeTotals, digest_of, most_bytes

POLL_US = 250_000
"""The interval at which unanswered requests are checked and repeated."""

AWAIT_US = 5_000_000
"""The maximum time for which missing trade totals delay the ``CaughtUp`` event."""

PART_BYTES: Final = 32_768
PARTS_AT_ONCE = 2
"""The number of 32 KiB parts of the trade totals that are requested at once. The number is small
because consensus votes queue behind these parts on the link.
"""

PART_TIMEOUT_US = 4_000_000
"""The timeout for one part of the trade totals, unless the part may still be in transit."""

FIRST_PART_TIMEOUT_US = 1_000_000
"""The initial timeout for the first part of a download of trade totals, to which two round trips
are added.
"""


class GetSums(NamedTuple):
    """Requests one part of the encoded trade totals with this digest. The field ``place`` is the
    part's index.
    """

    number: int
    digest: bytes
    place: int

    @classmethod
    def read(cls, number: Any, digest: Any, place: Any) -> GetSums:
        return cls(read_int(number), read_bytes(digest, 32), read_int(place))


class SumsPart(NamedTuple):
    """One of the ``part_count`` parts of the encoded trade totals, in response to ``GetSums``."""

    digest: bytes
    place: int
    part_count: int
    data: bytes

    @classmethod
    def read(cls, digest: Any, place: Any, count: Any, data: Any) -> SumsPart:
        require(
            len(read_bytes(data)) <= PART_BYTES, f"SumsPart must have at most {PART_BYTES} bytes"
        )
        part = cls(read_bytes(digest, 32), read_int(place), read_int(count), data)
        require(
            part.place < part.part_count, "the index of a SumsPart must be below its part count"
        )
        return part


class _Wanted(NamedTuple):
    """Identifies the trade totals from checkpoint ``since`` to checkpoint ``number``."""

    number: int
    since: int
    digest: bytes


class _Encoded(NamedTuple):
    """The cached encoding of the trade totals at checkpoint ``number``."""

    totals: TradeTotals
    number: int
    data: bytes
    digest: bytes


@dataclass(eq=False, repr=False)
class _Download:
    """The state of a download, which uses one link at a time."""

    wanted: _Wanted
    link: LinkId = -1
    progress_us: int = 0
    """When the link was chosen, or delivered its latest part."""
    until_us: int = 0
    first_timeout_us: int = FIRST_PART_TIMEOUT_US
    """The timeout for the first part. It doubles with each link tried, since links may be slow."""
    part_count: int = 1  # until the first part gives it
    asked_us: dict[int, int] = field(default_factory=dict)
    parts: dict[int, bytes] = field(default_factory=dict)


class TotalsDownload(FinalityComponent):
    """Fetches and serves trade totals by their digest."""

    def __init__(self, context: Context, *, peering: Peering, pruning: Pruning) -> None:
        super().__init__(context)
        self._peering = peering
        self._pruning = pruning
        self._download: _Download | None = None
        self._lacking_since_us: int | None = None
        self._encoded: _Encoded | None = None
        self._outbox.add_timer("totals", self._request_parts)

    @property
    def is_awaited(self) -> bool:
        """Whether catching up should still wait for missing trade totals."""
        if self._replica.pruned_history.is_certified:
            return False
        # The round trips allow two attempts, each for the upgrade seal and then the totals.
        limit_us = AWAIT_US + 4 * slowest_round_trip_us(self._peering.links.values())
        since_us = self._lacking_since_us
        return since_us is None or self._outbox.now_us < since_us + limit_us

    @property
    def lacks_initial_totals(self) -> bool:
        """Whether we have yet to fetch the totals that the genesis of a continuation commits to."""
        return not self._replica.pruned_history.is_certified and self._initial() is not None

    def after_step(self) -> None:
        """Record since when the totals are missing, and fetch those that the genesis commits to."""
        if self._replica.pruned_history.is_certified:
            self._lacking_since_us = None
            return
        if self._lacking_since_us is None:
            self._lacking_since_us = self._outbox.now_us
        if self._download is None and (initial := self._initial()) is not None:
            self._fetch(initial)

    def obtain(self, seal: UpgradeSeal) -> bool:
        """Return whether we have the trade totals that this upgrade seal commits to. If not, start
        fetching them. The seal must be final, or accepted by f + 1 witnesses.
        """
        history, number = self._replica.pruned_history, self._replica.checkpoints[-1].number
        wanted = _Wanted(number, seal.totals_since, seal.totals_digest)
        if self._download is not None and self._download.wanted == wanted:
            return False
        if (totals := self._replica.checkpointer.totals_committed_by(seal)) is None:
            self._fetch(wanted)
            return False
        if not history.is_certified or totals != history.totals_at(number):
            self._adopt(number, totals)
        self.cancel()
        return True

    def cancel(self) -> None:
        """Stop any download, so that it cannot replace the totals that we have."""
        self._download = None

    def _initial(self) -> _Wanted | None:
        """Return the totals that the genesis commits to, unless their checkpoint is pruned."""
        end = self._replica.genesis.continues
        if end is None or not end.sums_digest or self._retained_checkpoint(end.number) is None:
            return None
        return _Wanted(end.number, end.sums_since, end.sums_digest)

    def _adopt(self, number: int, totals: TradeTotals) -> None:
        history = self._replica.pruned_history
        current = history.totals_at(number)
        assert current is not None, "a retained checkpoint has no trade totals"
        if history.is_certified and current.since == totals.since:
            detail = "the local trade totals were wrong, and were replaced by the certified ones"
            _, ours = self._encode(number, current)
            _, theirs = self._encode(number, totals)
            self._outbox.emit(divergence_at(number, "healed", detail, ours=ours, theirs=theirs))
        self._replica.adopt_totals(number, totals)
        self._download = None
        watched = self._replica.emits_updates
        for update in self._replica.checkpointer.take_totals_updates(watched=watched):
            self._outbox.emit(update)
        self._pruning.save_oldest()

    # ---------------------------------------------------------------- fetching

    def _fetch(self, wanted: _Wanted) -> None:
        self._download = _Download(wanted)
        self._outbox.after("totals", 0)

    def _request_parts(self) -> None:
        """Request the missing parts from one link. If it times out, start over with another."""
        download, links, now_us = self._download, self._peering.links, self._outbox.now_us
        checkpoint = None if download is None else self._retained_checkpoint(download.wanted.number)
        if download is None or checkpoint is None:
            self._download = None
            return
        self._outbox.after("totals", POLL_US)
        if not links:
            return
        if download.link not in links or self._has_timed_out(download, links[download.link]):
            self._switch_link(download)
        number, digest = download.wanted.number, download.wanted.digest
        link = links[download.link]
        part_bytes = min(PART_BYTES, most_bytes(self._replica.genesis, len(checkpoint.begins)))
        missing = [place for place in range(download.part_count) if place not in download.parts]
        for place in missing[:PARTS_AT_ONCE]:
            asked_us = download.asked_us.get(place)
            if asked_us is None or is_lost(link, asked_us):
                download.asked_us[place] = now_us
                link.expect_frame(part_bytes, now_us)
                self._outbox.send(link.id, GetSums(number, digest, place))
            elif now_us >= asked_us + timeout_us(link, self._config.quick_fetch_us):
                self._peering.pings.probe_for_loss(link)

    def _has_timed_out(self, download: _Download, link: Link) -> bool:
        """Return whether to give up the link. While a large frame may be in transit on it, that
        waits until the part is overdue.
        """
        until_us, links = download.until_us, self._peering.links.values()
        now_us = self._outbox.now_us
        if awaits_large_frame(link, links, now_us) and not is_bypassed(link, links, now_us):
            overdue_us = download.progress_us + response_timeout_us(link, links, now_us)
            until_us = max(until_us, overdue_us)
        return now_us >= until_us

    def _switch_link(self, download: _Download) -> None:
        links = list(self._peering.links.values())
        others = [link for link in links if link.id != download.link]
        link = self._random.choice(others or links)
        download.link = link.id
        download.progress_us = self._outbox.now_us
        download.until_us = self._outbox.now_us + timeout_us(link, download.first_timeout_us)
        download.first_timeout_us = min(2 * download.first_timeout_us, PART_TIMEOUT_US)
        download.part_count = 1
        download.asked_us = {}
        download.parts = {}

    def on_part(self, link: Link, part: SumsPart) -> None:
        download = self._download
        if download is None or (link.id, part.digest) != (download.link, download.wanted.digest):
            return
        checkpoint = self._retained_checkpoint(download.wanted.number)
        if checkpoint is None or part.place in download.parts:
            return  # a duplicate part must not extend the timeout
        max_bytes = most_bytes(self._replica.genesis, len(checkpoint.begins))
        require(
            (part.part_count - 1) * PART_BYTES <= max_bytes,
            "it sent trade totals that are too large for the number of authors",
        )
        download.part_count = part.part_count
        download.parts[part.place] = part.data
        download.progress_us = self._outbox.now_us
        download.until_us = self._outbox.now_us + timeout_us(link, PART_TIMEOUT_US)
        if len(download.parts) < part.part_count:
            self._request_parts()
        else:
            self._adopt(checkpoint.number, self._verified(download, checkpoint))

    def _verified(self, download: _Download, checkpoint: Checkpoint) -> TradeTotals:
        """Return the totals of a complete download. Raises RemoteError if they are false."""
        genesis = self._replica.genesis
        number, since, digest = download.wanted
        encoded = b"".join([download.parts[place] for place in sorted(download.parts)])
        require(
            digest_of(genesis, number, encoded) == digest,
            "it sent trade totals that do not match the certified digest",
        )
        totals = TradeTotals.decode(encoded, genesis)
        require(
            totals.since == since and (since > 0 or totals.adds_up_to(checkpoint.traded)),
            "it sent trade totals that contradict their checkpoint",
        )
        return totals

    def _retained_checkpoint(self, number: int) -> Checkpoint | None:
        """Return the checkpoint with this number; None if it has been pruned."""
        return next((kept for kept in self._replica.checkpoints if kept.number == number), None)

    # ---------------------------------------------------------------- serving

    def on_get_sums(self, link: Link, request: GetSums) -> None:
        totals = self._replica.pruned_history.totals_at(request.number)
        if totals is None or not self._replica.pruned_history.is_certified:
            return
        if totals.since > request.number:
            return  # totals that start later are negative here, and have no encoding
        encoded, digest = self._encode(request.number, totals)
        data = encoded[request.place * PART_BYTES : (request.place + 1) * PART_BYTES]
        if digest == request.digest and data and link.serving.take(len(data), self._outbox.now_us):
            count = (len(encoded) + PART_BYTES - 1) // PART_BYTES
            self._outbox.send(link.id, SumsPart(digest, request.place, count, data))

    def _encode(self, number: int, totals: TradeTotals) -> tuple[bytes, bytes]:
        """Return the encoded trade totals and their digest. The latest result is cached."""
        cached = self._encoded
        if cached is None or cached.totals is not totals or cached.number != number:
            data = totals.encode()
            digest = digest_of(self._replica.genesis, number, data)
            cached = self._encoded = _Encoded(totals, number, data, digest)
        return cached.data, cached.digest
