"""A reader that follows the updates of a peer by the rule: take back ``undone``, add ``events``.

``Readers`` has one at every peer of a cluster and compares what their events add up to with the
books. All readers must be told the same final events in the same order, at any peer, and through
restarts with ``since=``. ``FinalOrders`` looks at single orders.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Iterable

from gossipbook.book.commands import OrderId
from gossipbook.book.events import (
    Accepted,
    Cancelled,
    Carried,
    Event,
    Identity,
    OrderStatus,
    Replaced,
    Trade,
)
from gossipbook.errors import HistoryForgotten
from gossipbook.peer_view import Receipt
from gossipbook.randomness import SeededRandom
from gossipbook.replica.market import Update
from gossipbook.sim import Cluster
from gossipbook.sim.simulated_peer import SimulatedPeer


class Reader:
    """What one subscriber knows of one market."""

    def __init__(self, first: Update) -> None:
        self.events: dict[Identity, Event] = {}
        self.rests: Counter[OrderId] = Counter()  # a sum over events; what does not rest comes to 0
        self.final: list[Event] = []
        self.position = 0
        self.is_whole = True
        """Whether it has read everything, and never went on from a checkpoint."""
        self.read(first)

    def read(self, update: Update) -> None:
        if any(isinstance(event, Carried) for event in (*update.undone, *update.events)):
            self.is_whole = False
        for event in update.undone:
            if self.is_whole:
                assert self.events.pop(event.identity) == event, f"{event} was never told so"
            self._count(event, -1)
        for event in update.events:
            if self.is_whole:
                assert event.identity not in self.events, f"{event} is told twice"
                self.events[event.identity] = event
            self._count(event, 1)
        if self.is_whole:
            for event in update.final:
                assert self.events.get(event.identity) == event, f"{event} is final and not told"
        self.final += update.final
        self.position = update.final_position

    def _count(self, event: Event, sign: int) -> None:
        match event:
            case Accepted() | Carried():
                self.rests[event.order_id] += sign * event.quantity
            case Cancelled():
                self.rests[event.order_id] -= sign * event.quantity
            case Replaced():
                self.rests[event.order_id] += sign * (event.quantity - event.previous)
            case Trade():
                for fill in event.fills:
                    self.rests[fill.order_id] -= sign * fill.quantity


class AtEachPeer(ABC):
    """For ``Cluster.on_step``: reads each market of each correct peer now and then."""

    def __init__(self, cluster: Cluster, seed: int, *, every_s: float = 0.1) -> None:
        cluster.watched = True
        for peer in cluster.peers:
            peer.replica.watched = True
        self._every_us = round(every_s * 1_000_000)
        self._next_us = 0
        self._random = SeededRandom(seed)

    def __call__(self, cluster: Cluster) -> None:
        if cluster.now_us < self._next_us:
            return
        self._next_us = cluster.now_us + self._random.between(1, 2 * self._every_us)
        for peer in cluster.correct_peers:
            if not peer.corrupted:
                for market in cluster.genesis.markets:
                    self.read(peer, market.symbol)

    @abstractmethod
    def read(self, peer: SimulatedPeer, market: str) -> None: ...


class Readers(AtEachPeer):
    """A reader at each correct peer, by market."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        super().__init__(cluster, seed)
        self.ends = 0
        """How many ends were told of orders that no command had taken off yet."""
        self.resumed = 0
        """How often a reader went on where one had stopped."""
        self.final: dict[str, list[Event]] = {}
        """The longest that any reader was told, by market."""
        self._readers: dict[tuple[int, int, str], tuple[Reader, int]] = {}
        self._away: list[tuple[str, int, int]] = []  # (market, position, how much of `final`)

    def read(self, peer: SimulatedPeer, market: str) -> None:
        """Let the reader at a peer come up to date, and compare it with the book."""
        life = peer.index, peer.incarnation, market
        history = peer.history(market)  # tells, too, what is due
        if life not in self._readers:
            self._readers[life] = Reader(history), len(peer.updates)
        reader, done = self._readers[life]
        for update in peer.updates[done:]:
            if update.market == market:
                self.ends += sum(map(_is_end_alone, update.events, [update] * len(update.events)))
                reader.read(update)
        self._readers[life] = reader, len(peer.updates)
        self._compare(peer, market, reader)

    def _compare(self, peer: SimulatedPeer, market: str, reader: Reader) -> None:
        replica = peer.replica.market(market)
        if replica.order.has_changed:
            return  # an expensive replay waits for its turn
        open_orders = {
            order.order_id: order.quantity
            for order in peer.book(market).orders
            if (status := peer.order(order.order_id)) and status.state == "open"
        }
        rests = {order_id: sum_ for order_id, sum_ in reader.rests.items() if sum_}
        assert rests == open_orders, f"what rests in {market} at peer {peer.index}"
        if reader.is_whole:
            self._compare_final(market, reader.final)
            if self._random.chance(8_000):
                self._away.append((market, reader.position, len(reader.final)))
        self._go_on(peer, market)

    def _compare_final(self, market: str, final: list[Event]) -> None:
        longest = self.final.setdefault(market, [])
        common = min(len(longest), len(final))
        assert final[:common] == longest[:common], f"two pasts of {market}"
        longest += final[common:]

    def _go_on(self, peer: SimulatedPeer, market: str) -> None:
        """A reader that stopped at some peer goes on at this one: it gets exactly what it lacks."""
        replica = peer.replica.market(market)
        for stopped in list(self._away):
            symbol, position, count = stopped
            if symbol != market or not replica.has_come_to(position):
                continue
            self._away.remove(stopped)
            try:
                rest = replica.history_since(position)
            except HistoryForgotten:
                continue
            self.resumed += 1
            self._compare_final(market, [*self.final[market][:count], *rest.final])
            assert len(self.final[market][:count]) == count


def _is_end_alone(event: Event, update: Update) -> bool:
    """Whether it is the end of an order, and no command has led to this update."""
    is_end = isinstance(event, Cancelled) and event.reason == "expired"
    return is_end and all(isinstance(other, Cancelled) for other in update.events)


class FinalOrders:
    """For ``Cluster.on_step``: what a peer shows of an order as final stands there for ever, but
    for later fills of what rests; an order that has ended is final in one way at all peers."""

    def __init__(self, seed: int, *, every_s: float = 0.05) -> None:
        self.ended = 0
        """How many orders were final after their time was over."""
        self._shown: dict[tuple[int, int, OrderId], OrderStatus] = {}
        self._closed: dict[OrderId, OrderStatus] = {}
        self._every_us = round(every_s * 1_000_000)
        self._next_us = 0
        self._random = SeededRandom(seed)

    def __call__(self, cluster: Cluster) -> None:
        sound = [peer for peer in cluster.correct_peers if not peer.corrupted]
        if cluster.now_us < self._next_us or not sound:
            return
        self._next_us = cluster.now_us + self._random.between(1, 2 * self._every_us)
        peer = self._random.choice(sound)
        for receipt in cluster.receipts[-60:]:
            self._look(peer, receipt)

    def _look(self, peer: SimulatedPeer, receipt: Receipt) -> None:
        order_id = receipt.order_id
        status, place = peer.order(order_id), (peer.index, peer.incarnation, order_id)
        assert not peer.is_final(receipt) or status is None or status.final
        if status is None:
            return  # not here, or forgotten
        before = self._shown.get(place)
        if before is not None and before.state == "open":
            assert status.filled >= before.filled, f"a final fill was taken back: {before}"
            assert status.state != "rejected", f"it was final, and rested: {before}"
        elif before is not None:
            assert status == before, f"{before} was final, and now is {status}"
            assert status.final, f"{before} is not final any more"
        if status.final:
            self._shown[place] = status
        if status.final and status.state != "open":
            self.ended += status.reason == "expired" and order_id not in self._closed
            assert self._closed.setdefault(order_id, status) == status, "two final ends"


def ends_in(events: Iterable[Event]) -> list[OrderId]:
    """The orders that ended by themselves, each as often as it is told."""
    return [
        event.order_id
        for event in events
        if isinstance(event, Cancelled) and event.reason == "expired"
    ]
