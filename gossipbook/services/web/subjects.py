"""The sources of stream messages: the peer, and its markets. They run in the peer's thread."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import TypeAlias
from weakref import WeakKeyDictionary

import trio

from gossipbook.gossip.framework.events import CommandsVoided, PeerUp
from gossipbook.gossip.framework.witness_events import (
    NetworkContinued,
    PeerEvent,
    is_merely_unlinked,
)
from gossipbook.peer import inspection
from gossipbook.peer.final import inspection as final_inspection
from gossipbook.peer.peer import Peer
from gossipbook.peer.subscriptions import next_despite_exclusion
from gossipbook.services.json_fields import (
    Fields,
    exact,
    link_fields,
    market_fields,
    peer_fields,
    pick,
    reachability_fields,
    stall_fields,
    terms_fields,
    void_fields,
)
from gossipbook.services.recent_trades import BareRecent, Recent, read_charted
from gossipbook.services.web.feed import CHARTED_TRADES, MarketFeed
from gossipbook.services.web.market_summaries import MarketSummaries, status_fields

BUFFER = 4_096
"""The unread updates or events to keep. One step can cause an event for every market or link."""
PAUSE_S = 0.1
"""The minimum interval between change messages. The first change is sent at once."""
PEER_S = 1.0
VOID_COMMANDS = 500
"""The number of void commands in the status, for a page that was closed at their event."""

Publish: TypeAlias = Callable[[Fields | None, bool], None]
"""A callback that takes a stream message, and whether the message is a snapshot for new readers."""


class Subject(ABC):
    """A source of stream messages, which runs in the peer's thread."""

    def __init__(self, peer: Peer) -> None:
        self._peer = peer
        self._publish: Publish = lambda message, is_snapshot: None

    async def run(self, publish: Publish) -> None:
        """Publish a snapshot and then every change, until the peer closes."""
        self._publish = publish
        await self._follow()

    @abstractmethod
    async def _follow(self) -> None: ...

    @abstractmethod
    def publish_snapshot(self) -> None:
        """Publish a snapshot for new readers, unless ``run`` has not started yet."""


class MarketSubject(Subject):
    """The messages about one market, with candles of one interval.

    ``poll_s`` returns the time between polls. Polling finds the changes that produce no update,
    such as a listing of new funds.
    """

    def __init__(
        self, peer: Peer, market: str, candle: str, *, poll_s: Callable[[], float]
    ) -> None:
        super().__init__(peer)
        self._poll_s = poll_s
        self._market, self._candle = market, candle
        self.feed: MarketFeed | None = None

    def publish_snapshot(self) -> None:
        if self.feed is not None:
            # Flush first, so that later changes follow the snapshot.
            self._publish(self.feed.changes(), False)
            self._publish(self.feed.snapshot(), True)

    async def _follow(self) -> None:
        async with self._peer.subscribe(self._market, history=False, buffer=BUFFER) as updates:
            recent = await self._read_recent()
            self.feed = feed = MarketFeed(self._peer, self._market, self._candle, recent)
            self.publish_snapshot()
            while True:
                with trio.move_on_after(self._poll_s()):
                    if (update := await next_despite_exclusion(updates)) is None:
                        return
                    feed.note(update)
                if feed.has_gap:
                    feed.restart_from(await self._read_recent())
                if (changes := feed.changes()) is None:
                    continue
                self._publish(changes, False)
                with trio.move_on_after(PAUSE_S):
                    while (update := await next_despite_exclusion(updates)) is not None:
                        feed.note(update)

    async def _read_recent(self) -> Recent | BareRecent:
        return await read_charted(self._peer, self._market, CHARTED_TRADES)


class PeerSubject(Subject):
    """The messages about the peer: its state, its links and its events."""

    def publish_snapshot(self) -> None:
        self._publish({"type": "peer", **describe(self._peer)}, True)

    async def _follow(self) -> None:
        deadline = self._next_poll()
        old_links, published = set(self._peer.peers()), describe(self._peer)
        self.publish_snapshot()
        async with self._peer.events(buffer=BUFFER) as events:
            while True:
                with trio.move_on_at(deadline) as waiting:
                    async for event in events:
                        if isinstance(event, PeerUp) and event.peer_id in old_links:
                            old_links.remove(event.peer_id)  # the link predates this stream
                            continue
                        self._publish(self._message_of(event), False)
                        if isinstance(event, NetworkContinued):
                            waiting.cancel()  # a market may have been halted
                    return
                deadline = self._next_poll()  # first, or a close in between would be sent late
                if (now := describe(self._peer)) != published:
                    self._publish({"type": "peer", **now}, False)
                    published = now

    def _message_of(self, event: PeerEvent) -> Fields:
        kind, text = type(event).__name__, event.tell(self._peer.name_of)
        message: Fields = {"type": "event", "event": kind, "text": text}
        if isinstance(event, CommandsVoided):
            message["commands"] = void_fields(event)
        return message

    def _next_poll(self) -> float:
        """Return the trio time of the next status poll: in ``PEER_S`` seconds, or sooner if a
        market opens or closes.
        """
        now, summaries = inspection.local_time(self._peer), _summaries_of(self._peer)
        summaries.at(self._peer.genesis.markets, now)
        if summaries.next_change is None:
            return trio.current_time() + PEER_S
        return trio.current_time() + min(PEER_S, (summaries.next_change - now).total_seconds())


def describe(peer: Peer) -> Fields:
    """Return the peer's status: markets, links, whether it can sign, and the state of finality."""
    finality, now = peer.finality, inspection.local_time(peer)
    unlinked = sum(map(is_merely_unlinked, peer.witnesses))
    client_id = inspection.highest_client_id(peer)
    votes = ("seal", "present", "needed", "witnesses", "stalled")
    return {
        **peer_fields(peer),
        "markets": _summaries_of(peer).at(peer.genesis.markets, now),
        "entries": peer.entry_count,
        "root": peer.root.hex(),
        "caught_up": peer.caught_up,
        "awaits_history": inspection.awaits_own_history(peer),
        "obstacle": peer.submit_obstacle,
        "last_client_id": str(client_id) if client_id else None,
        "void_commands": _latest_void_commands(peer),
        "finality": finality and pick(finality, *votes) | {"unlinked": unlinked},
        "protocol_level": peer.protocol_level,
        "stall": stall_fields(peer),
        "reachability": reachability_fields(peer),
        "links": [
            {name: exact(value) for name, value in link_fields(peer, link).items() if name in LINK}
            for link in peer.links()
        ],
        "unreachable": [
            {"peer_id": key.hex(), "name": peer.all_names.get(key)}
            for key in inspection.unreachable_peers(peer)
        ],
    }


def _latest_void_commands(peer: Peer) -> list[Fields]:
    reports = final_inspection.void_reports(peer)
    return [fields for report in reports for fields in void_fields(report)][-VOID_COMMANDS:]


def describe_market(peer: Peer, symbol: str) -> Fields:
    """Return a market's definition, funds, trading hours and state. Raises UnknownMarket."""
    market = peer.genesis.market(symbol)
    fields = market_fields(market.without_terms()) | pick(market, "self_trade")
    return fields | status_fields(market, inspection.local_time(peer)) | terms_fields(market)


def _summaries_of(peer: Peer) -> MarketSummaries:
    return _SUMMARIES.setdefault(peer, MarketSummaries())


_SUMMARIES: WeakKeyDictionary[Peer, MarketSummaries] = WeakKeyDictionary()

LINK = (
    *("peer_id", "name", "address", "round_trip_s"),
    *("entries_ahead", "entries_behind", "book_equal", "via", "via_name"),
)
