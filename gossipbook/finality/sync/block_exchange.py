"""Block exchange: fetches ledger blocks by hash from linked peers, and serves local ones::

    requester                               any peer
       | -- GetBlock: the hash ---------------> |
       | <-- Block: its bytes, or none -------- |   verified against the hash

A link carries one request at a time, so a vote queues behind at most one block. Block requests have
their own rate limit, so they cannot exhaust that of votes. A fetch fails when every link has
reported the block missing, or at its deadline.
"""

from dataclasses import dataclass, field
from typing import Any, NamedTuple

from gossipbook.errors import ProtocolViolation
from gossipbook.finality.component import FinalityComponent
from gossipbook.finality.sync.local_blocks import LocalBlocks, OnBlock
from gossipbook.gossip.framework.component import Context
from gossipbook.gossip.framework.decoding import read_bytes, require
from gossipbook.gossip.framework.interface import LinkId
from gossipbook.gossip.overlay.allowance import FULL_FRAME_BYTES
from gossipbook.gossip.overlay.dialling import Dialling
from gossipbook.gossip.overlay.flow_control import (
    is_lost,
    response_timeout_us,
    slowest_round_trip_us,
    timeout_us,
)
from gossipbook.gossip.overlay.link import Link, PerLink
from gossipbook.gossip.overlay.peering import Peering
from gossipbook.ledger.tree import MAX_BLOCK_BYTES, block_id
from gossipbook.util.limits import TokenBucket, drop_oldest

PACE_US = 5_000
"""The minimum interval between two requests on one link, which allows about 3 MB/s."""

SERVED_PER_S = 2 * 1_000_000 // PACE_US
"""The rate limit for one link's requests: twice the pace of a correct peer."""

ANSWER_TIMEOUT_US = 1_000_000
"""If a block request is unanswered after this long, plus two round trips, the next link is tried. A
late response is still accepted.
"""

LINK_WAIT_US = 5_000_000
"""How long a block fetch waits for new links to open, if no linked peer can supply the block."""

DEADLINE_US = 20_000_000
"""The overall timeout for fetching one block, to which two round trips are added. Time spent queued
behind other blocks does not count.
"""

POLL_US = 250_000
MAX_READS_PER_LINK = 4
MAX_DENIED = 4_096


class GetBlock(NamedTuple):
    """Requests the ledger block with this hash."""

    id: bytes

    @classmethod
    def read(cls, id: Any) -> GetBlock:
        return cls(read_bytes(id, 32))


class Block(NamedTuple):
    """Answers ``GetBlock``. ``data`` is empty if the sender lacks the block."""

    id: bytes
    data: bytes

    @classmethod
    def read(cls, id: Any, data: Any) -> Block:
        require(
            len(read_bytes(data)) <= MAX_BLOCK_BYTES,
            f"a ledger block must have at most {MAX_BLOCK_BYTES} bytes",
        )
        return cls(read_bytes(id, 32), data)


class _Waiter(NamedTuple):
    since_us: int
    then: OnBlock


@dataclass(eq=False, repr=False)
class _Fetch:
    began_us: int
    waiting: list[_Waiter] = field(default_factory=list)
    asked: dict[LinkId, int] = field(default_factory=dict)  # the number of attempts per link
    denied: set[LinkId] = field(default_factory=set)
    next_us: int = 0  # when to try another link


@dataclass(eq=False, repr=False)
class _LinkState:
    budget: TokenBucket = field(default_factory=lambda: TokenBucket(SERVED_PER_S))
    reads: int = 0  # store reads in progress for the link's requests
    asked_us: int = 0
    is_awaited: bool = False
    free_us: int = 0  # the earliest time of our next request


class BlockExchange(FinalityComponent):
    """Fetches blocks from links, and answers their requests."""

    def __init__(
        self, context: Context, *, peering: Peering, dialling: Dialling, local: LocalBlocks
    ) -> None:
        super().__init__(context)
        self._peering = peering
        self._dialling = dialling
        self._local = local
        self.served_us = 0
        """When a link last got a block from us."""
        self._fetches: dict[bytes, _Fetch] = {}
        self._denied: dict[bytes, None] = {}
        self._states = PerLink(lambda _: _LinkState())
        self._outbox.add_timer("fetch blocks", self._advance)

    def fetch(self, id: bytes, then: OnBlock) -> None:
        """Request a block from one link after another, and pass the result to ``then``."""
        self._wait_for(id, self._outbox.now_us, then)

    def is_denied(self, id: bytes) -> bool:
        """Return whether the latest fetch of this block failed because every link reported it
        missing, and not for lack of a link or of an answer.
        """
        return id in self._denied

    def _wait_for(self, id: bytes, since_us: int, then: OnBlock) -> None:
        fetch = self._fetches.setdefault(id, _Fetch(since_us))
        fetch.waiting.append(_Waiter(since_us, then))
        self._outbox.after("fetch blocks", 0)

    def _advance(self) -> None:
        now_us = self._outbox.now_us
        limit_us = DEADLINE_US + 2 * slowest_round_trip_us(self._peering.links.values())
        for id, fetch in list(self._fetches.items()):
            links = [link for link in self._peering.links.values() if link.id not in fetch.denied]
            is_overdue = now_us >= fetch.began_us + limit_us
            if is_overdue or not (links or self._may_link(fetch)):
                self._finish(id, None, is_denied=bool(fetch.denied) and not links)
            elif now_us >= fetch.next_us:
                self._ask(id, fetch, links)
        if self._fetches:
            self._outbox.after("fetch blocks", POLL_US)

    def _may_link(self, fetch: _Fetch) -> bool:
        is_linking = not self._peering.links or bool(self._dialling.pending)
        return is_linking and self._outbox.now_us < fetch.began_us + LINK_WAIT_US

    def _ask(self, id: bytes, fetch: _Fetch, links: list[Link]) -> None:
        """Request the block from an idle link. Only the links that have been asked least often for
        this block are considered.
        """
        if not links:
            return
        now_us = self._outbox.now_us
        attempts = min(fetch.asked.get(link.id, 0) for link in links)
        links = [link for link in links if fetch.asked.get(link.id, 0) == attempts]
        free = [link for link in links if self._is_free(link)]
        if not free:
            free_us = min(self._states[link].free_us for link in links)
            if free_us > now_us:
                self._outbox.at("fetch blocks", free_us)
            return
        link = self._random.choice(free)
        state = self._states[link]
        wait_us = timeout_us(link, ANSWER_TIMEOUT_US) * (1 + attempts // 2)
        fetch.asked[link.id] = attempts + 1
        state.asked_us = now_us
        state.is_awaited = True
        state.free_us = fetch.next_us = now_us + wait_us
        link.expect_frame(FULL_FRAME_BYTES, now_us)  # a hash does not show the block's size
        self._outbox.send(link.id, GetBlock(id))

    def _is_free(self, link: Link) -> bool:
        """Return whether the link can take a request: no earlier block can still be in transit."""
        state, now_us = self._states[link], self._outbox.now_us
        is_overdue = now_us >= state.asked_us + response_timeout_us(link, [link], now_us)
        is_idle = not state.is_awaited or is_lost(link, state.asked_us) or is_overdue
        return is_idle and state.free_us <= now_us

    def on_block(self, link: Link, block: Block) -> None:
        fetch, state = self._fetches.get(block.id), self._states[link]
        state.is_awaited = False
        if fetch is None or link.id not in fetch.asked:
            return
        if not block.data:
            fetch.denied.add(link.id)
            fetch.next_us = 0
        elif block_id(block.data) != block.id:
            fetch.next_us = 0
            raise ProtocolViolation("it sent a ledger block that does not match the requested hash")
        else:
            for queued in self._fetches.values():
                if not queued.asked:
                    queued.began_us = self._outbox.now_us
            self._finish(block.id, block.data)
        state.free_us = state.asked_us + PACE_US
        self._outbox.after("fetch blocks", 0)

    def _finish(self, id: bytes, data: bytes | None, *, is_denied: bool = False) -> None:
        """Pass the result of a block fetch to the waiting callers.

        If the fetch failed, start a new fetch for the callers that joined after it began. A peer
        that reported the block missing may have obtained it in the meantime.
        """
        fetch = self._fetches.pop(id)
        self._denied.pop(id, None)
        if is_denied:
            self._denied[id] = None
            drop_oldest(self._denied, MAX_DENIED)
        for since_us, then in fetch.waiting:
            if data is None and since_us > fetch.began_us:
                self._wait_for(id, since_us, then)
            else:
                then(data)

    def on_get_block(self, link: Link, request: GetBlock) -> None:
        state = self._states[link]
        if state.reads >= MAX_READS_PER_LINK or not state.budget.take(1, self._outbox.now_us):
            self._outbox.statistics.throttled_requests += 1
            return

        def answer(data: bytes | None) -> None:
            state.reads -= 1
            if data:
                self.served_us = self._outbox.now_us
            if link.id in self._peering.links:
                self._outbox.send(link.id, Block(request.id, data or b""), droppable=True)

        state.reads += 1
        self._local.read(request.id, answer)
