"""State sync: installs a certified checkpoint when peers have pruned the entries that we need.

That is how a newcomer joins an old network, and how a peer comes back that was away for long. (In a
young network it fetches the logs from their beginning, as ``fetching`` does all the time.) It
believes a checkpoint that is signed by those who could: from the genesis on, or from a checkpoint
that its user vouches for, each one names the witnesses that sign the next::

    newcomer                                       any peer
       | -- GetHandovers: the latest that I know ---> |
       | <-- Handovers: who could sign, what to load - |
       | -- GetChunk -------------------------------> |   see ``chunk_download``
       | <-- Chunk ---------------------------------- |   checked with its hash

The others keep making checkpoints meanwhile. The server retains ours (``retention``), and we turn
to a later one only if the download, or the replay of the history after it, has stalled.
"""

from collections.abc import Iterable
from typing import Any, NamedTuple

from gossipbook.errors import BadSignature, ProtocolViolation, RemoteError
from gossipbook.gossip.apply_scheduler import Settling
from gossipbook.gossip.capabilities import Capability
from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.decoding import read_bytes, read_int, require
from gossipbook.gossip.events import SyncProgress
from gossipbook.gossip.fetching import Fetching
from gossipbook.gossip.flow_control import timeout_us
from gossipbook.gossip.link import Link, PerLink
from gossipbook.gossip.outbox import Outbox
from gossipbook.gossip.peering import Peering
from gossipbook.gossip.write_queue import Saver
from gossipbook.identity import PeerId
from gossipbook.replica.checkpoint import (
    CHUNK_BYTES,
    Checkpoint,
    Contents,
    Vouched,
    contents_hash,
    proven,
)
from gossipbook.replica.replica import Replica
from gossipbook.replica.stored import Write
from gossipbook.sync.checkpoints import Checkpoints
from gossipbook.sync.chunk_download import ChunkDownload

MAX_HANDOVER_BYTES = 131_072
"""Longer chains come in several answers."""

STALL_US = 16_000_000
"""Without progress for this long, plus two round trips, a later checkpoint is preferred."""

MIN_GAIN_MS = 1_000
"""The replay after a checkpoint makes progress whenever it has gained this much on the clock."""

ANSWER_TIMEOUT_US = 2_000_000
PAUSE_EVERY_US = 20_000_000
"""New links that claim to have dropped what we lack may keep us from fetching entries for a tenth
of the time."""

LOOK_US = 100_000


class GetHandovers(NamedTuple):
    """Asks what leads from this checkpoint to the latest."""

    number: int


class Handovers(NamedTuple):
    """The checkpoint asked about, if it is known; then those at which the witnesses changed; then
    the latest, with its contents. These are empty if there is more to ask for first."""

    contents: bytes
    vouched: tuple[Vouched, ...]

    def fields(self) -> Iterable[Any]:
        return (self.contents, *[vouched.encode() for vouched in self.vouched])

    @classmethod
    def read(cls, contents: Any, *vouched: Any) -> "Handovers":
        require(len(vouched) > 0, "at least one checkpoint")
        return cls(read_bytes(contents), tuple(Vouched.decode(read_bytes(v)) for v in vouched))


class GetChunk(NamedTuple):
    """Asks for one chunk of a checkpoint."""

    number: int
    place: int


class Chunk(NamedTuple):
    number: int
    place: int
    data: bytes

    @classmethod
    def read(cls, number: Any, place: Any, data: Any) -> "Chunk":
        require(len(read_bytes(data)) <= CHUNK_BYTES, f"a chunk has up to {CHUNK_BYTES} bytes")
        return cls(read_int(number), read_int(place), data)


class _Replay(NamedTuple):
    """The age of our latest seal when the replay after a checkpoint last made progress."""

    lag_ms: int
    progress_us: int


class Joining:
    """The checkpoint that is being fetched, and what others ask of ours."""

    def __init__(
        self,
        *,
        own_id: PeerId,
        replica: Replica,
        config: GossipConfig,
        outbox: Outbox,
        saver: Saver,
        settling: Settling,
        peering: Peering,
        fetching: Fetching,
        checkpoints: Checkpoints,
        trusted: tuple[int, bytes] | None,
    ) -> None:
        self._own_id = own_id
        self._replica = replica
        self._config = config
        self._outbox = outbox
        self._saver = saver
        self._settling = settling
        self._peering = peering
        self._fetching = fetching
        self._checkpoints = checkpoints
        self.trusted = trusted
        """Number and root of a checkpoint that our user vouches for, until we have gone on
        from it or a later one. Meanwhile no seals count: keys of former witnesses may have signed
        them."""
        self._goal: ChunkDownload | None = None
        self._replay: _Replay | None = None
        self._may_pause_us = 0
        outbox.add_timer("chunks", self._go_on)
        self._asked_us = PerLink[int | None](lambda _: None)
        self.history_begins = fetching.history_begins
        self._note_progress()

    @property
    def progress(self) -> SyncProgress | None:
        """The progress of the download, if there is one."""
        return None if self._goal is None else self._goal.progress

    @property
    def is_behind(self) -> bool:
        """Whether a certified checkpoint beyond our latest seal is being fetched."""
        return self._goal is not None and self._goal.vouched.number > self._replica.sealed.number

    def _note_progress(self) -> None:
        if self.trusted is not None and self.trusted[0] <= self._replica.sealed.number:
            self.trusted = None

    @property
    def _sought(self) -> tuple[int, bytes] | None:
        """The checkpoint that our user vouches for, until it is found."""
        is_found = self.trusted is None or self.trusted[0] <= max(self._checkpoints.vouched)
        return None if is_found else self.trusted

    # ---------------------------------------------------------------- what others ask

    def on_get_handovers(self, link: Link, question: GetHandovers) -> None:
        latest, chain = self._checkpoints.number, list[Vouched]()
        if not link.has(Capability.LEDGER) and self._is_extended(latest):
            return  # 0.3 cannot read it
        size_bytes = 0
        known = proven(self._checkpoints.vouched.values(), self._replica.genesis)
        if question.number < known[0].number:
            return  # we took a later one on trust
        for vouched in known:
            number = vouched.number
            is_step = question.number < number <= latest and vouched.votes
            if number == question.number or is_step:
                size_bytes += len(vouched.encode())
                if size_bytes > MAX_HANDOVER_BYTES:
                    break
                chain.append(vouched)
        if not chain:
            return
        held = {checkpoint.number: checkpoint for checkpoint in self._replica.checkpoints}
        last = held.get(chain[-1].number)
        contents = b"" if last is None else last.contents.encode()
        if len(chain) > 1 and size_bytes + len(contents) > MAX_HANDOVER_BYTES:
            contents = b""  # it asks for them next
        if last is not None:
            self._checkpoints.pins.offer(link.peer_id, last.number, self._outbox.now_us)
        self._outbox.send(link.id, Handovers(contents, tuple(chain)))

    def _is_extended(self, number: int) -> bool:
        checkpoints = self._replica.checkpoints
        return any(kept.extension is not None for kept in checkpoints if kept.number <= number)

    def on_get_chunk(self, link: Link, question: GetChunk) -> None:
        for checkpoint in self._replica.checkpoints:
            if checkpoint.number == question.number:
                data = checkpoint.chunk(question.place) or b""
                if data and link.serving.take(len(data), self._outbox.now_us):
                    self._checkpoints.pins.pin(link.peer_id, question.number, self._outbox.now_us)
                    self._outbox.send(link.id, Chunk(*question, data))
                return
        self.on_get_handovers(link, GetHandovers(question.number))  # there is a later one by now

    # ---------------------------------------------------------------- what to go on from

    def on_history(self, link: Link, begins: int) -> None:
        """The link tells up to which seal it has dropped everything."""
        self.history_begins[link] = begins
        is_wanted = self.trusted is not None or self._checkpoints.wrong is not None
        if (is_wanted or begins > self._replica.sealed.number) and not self._is_progressing(link):
            self._ask(link)

    def _is_progressing(self, other: Link) -> bool:
        """Return whether a download or the replay after it is under way, and should be preferred to
        what the ``other`` link offers."""
        sealed, now_us = self._replica.sealed, self._outbox.now_us
        stalled_us = now_us - timeout_us(other, STALL_US)
        if self._goal is not None:
            return self._goal.progress_us > stalled_us and bool(self._sources(self._goal))
        if self._replay is None or self._checkpoints.wrong is not None:
            return False
        lag_ms = self._outbox.local_ms - sealed.time_ms
        if lag_ms <= self._replay.lag_ms - MIN_GAIN_MS:
            self._replay = _Replay(lag_ms, now_us)
        return self._replay.progress_us > stalled_us and any(
            self.history_begins[link] <= sealed.number < link.seal_number
            for link in self._peering.links.values()
        )

    def _ask(self, link: Link) -> None:
        now_us, asked_us = self._outbox.now_us, self._asked_us[link]
        if asked_us is None:
            if now_us >= self._may_pause_us:  # a liar may come again and again
                self._may_pause_us = now_us + PAUSE_EVERY_US
                self._fetching.pause(now_us + ANSWER_TIMEOUT_US)
        elif now_us < asked_us + timeout_us(link, ANSWER_TIMEOUT_US):
            return
        self._request_handovers(link)

    def _request_handovers(self, link: Link) -> None:
        self._asked_us[link] = self._outbox.now_us
        wanted = self._sought or self._checkpoints.wrong
        number = max(self._checkpoints.vouched) if wanted is None else wanted[0]
        self._outbox.send(link.id, GetHandovers(number))

    def on_handovers(self, link: Link, message: Handovers) -> None:
        latest, has_news = self._follow(message.vouched)
        if latest is None:
            return
        if not message.contents:
            if has_news:
                self._request_handovers(link)
            return
        # Since we asked, another link may have told us of a later checkpoint than this one has.
        offered = message.vouched[-1] if message.vouched[-1].number < latest.number else latest
        if contents_hash(message.contents) != offered.contents_hash:
            raise ProtocolViolation("contents that are not those of the signed checkpoint")
        if offered is not latest:
            return
        is_later = self._goal is None or self._goal.vouched.number < latest.number
        if is_later and not self._is_progressing(link):
            self._checkpoints.latest_of[link] = max(
                self._checkpoints.latest_of[link], latest.number
            )
            self._goal = ChunkDownload(
                latest,
                Contents.decode(message.contents),
                self._outbox.now_us,
                requests_per_s=self._config.requests_per_s,
                before=self._goal,
            )
            self._go_on()

    def _follow(self, chain: Iterable[Vouched]) -> tuple[Vouched | None, bool]:
        """The last step of a chain, if we may go on from there, and whether it was news.

        Each step is signed by the witnesses that the one before names. If we have history of our
        own, the next one is signed by those who decide now: keys of former witnesses, stolen later,
        lead nowhere.
        """
        sealed, known = self._replica.sealed, self._checkpoints.vouched
        network_id = self._replica.genesis.network_id
        latest: Vouched | None = known[max(known)]
        if latest is not None and latest.number <= sealed.number:
            latest = None
        news: list[Vouched] = []
        sought = self._sought
        for step in chain:
            is_named = (step.number, step.root(network_id)) in (sought, self._checkpoints.wrong)
            if is_named:
                sought = None
            elif sought is not None:
                if step.number == sought[0]:
                    raise ProtocolViolation(f"another checkpoint {step.number} than we trust")
                return None, False  # it does not know the one that we trust
            elif step.number <= (sealed.number if latest is None else latest.number):
                continue  # we have been there
            else:
                signers = sealed.membership.witnesses if latest is None else latest.witnesses
                if not step.is_certified(self._replica.genesis, signers):
                    raise BadSignature(f"a checkpoint {step.number} without a quorum's signatures")
            latest = step
            news.append(step)
        if news:
            self._checkpoints.keep(news)
        return latest, bool(news)

    # ---------------------------------------------------------------- fetching it

    def _go_on(self) -> None:
        """Request missing chunks. Entries wait, unless the download has stalled."""
        goal, now_us = self._goal, self._outbox.now_us
        if goal is None or goal.is_complete:
            return
        if not self._is_wanted(goal):
            self._goal = None
            self._fetching.pause(0)
            return
        self._outbox.after("chunks", LOOK_US)
        links = self._sources(goal)
        if links and now_us < goal.progress_us + STALL_US:
            self._fetching.pause(now_us + ANSWER_TIMEOUT_US)
        for link, place in goal.plan(links, now_us):
            link.expect_bulk(now_us)
            self._outbox.send(link.id, GetChunk(goal.vouched.number, place))

    def _sources(self, goal: ChunkDownload) -> list[Link]:
        """Return the links that hold the checkpoint, as far as they have announced."""
        return [
            link
            for link in self._peering.links.values()
            if self.history_begins[link] <= goal.vouched.number <= self._checkpoints.latest_of[link]
        ]

    def _is_wanted(self, goal: ChunkDownload) -> bool:
        """Whether we need it still: seals may have brought us further by now."""
        is_ahead = goal.vouched.number > self._replica.sealed.number
        return is_ahead or self._checkpoints.wrong is not None

    def on_chunk(self, link: Link, chunk: Chunk) -> None:
        goal = self._goal
        if goal is not None and chunk.number == goal.vouched.number:
            goal.add(link, chunk.place, chunk.data, self._outbox.now_us)
            self._go_on()

    def go_on_if_ready(self) -> int | None:
        """Go on from a checkpoint if there is one that is wanted and complete. Returns how long our
        own log was before; None if there is none."""
        if self._saver.own_token is not None:
            return None  # the entry that is being written would not be among what we keep
        if self._checkpoints.mended is not None:
            return self._take_over(self._checkpoints.mended)
        if self._goal is None or not self._goal.is_complete:
            return None
        goal, self._goal = self._goal, None
        return self._take_over(goal.checkpoint()) if self._is_wanted(goal) else None

    def _take_over(self, checkpoint: Checkpoint) -> int | None:
        own_length = self._replica.head(self._own_id).length
        self._checkpoints.begin_anew()
        try:
            checkpoint.check(self._replica.genesis)
        except RemoteError as error:
            # A quorum signed it: the witnesses run another program, or too many of them lie.
            self._checkpoints.tell_unreadable(checkpoint, str(error))
            return None
        if checkpoint.number > self._replica.sealed.number:
            self._settling.settle(at_once=True)  # so that all that is final here counts as known
        updates = self._replica.go_on_from(checkpoint, local_ms=self._outbox.local_ms)
        self._note_progress()
        lag_ms = self._outbox.local_ms - self._replica.sealed.time_ms
        self._replay = _Replay(lag_ms, self._outbox.now_us)
        entries = [entry for log in self._replica.logs.values() for entry in log.entries]
        begin = self._replica.to_store(checkpoint)
        self._saver.add_write(Write(entries, checkpoint=begin, is_anew=True))
        self._saver.save()  # before an entry of our own is written, which it would drop
        for update in updates:
            self._outbox.emit(update)
        self._fetching.pause(0)
        self._settling.schedule()
        return own_length
