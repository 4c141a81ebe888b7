"""Records a simulated story in pictures and messages, for a page that plays it.

A recording has a few hundred frames, however long the story is, and a few thousand messages: its
size depends on the number of peers and markets, not on the number of orders.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Hashable, Iterable
from typing import Any, Generic, TypeVar

import gossipbook as gb
from gossipbook.cli.demo.scenario import Turn, own_trades
from gossipbook.gossip.fetching import News
from gossipbook.log.clock import hlc_at
from gossipbook.protocol.messages import decode_message
from gossipbook.sim.sent_message import SentMessage

Item = TypeVar("Item")
Value = TypeVar("Value", bound=Hashable)

FRAME_S, MOST_FRAMES = 0.1, 400
DISPUTE_FRAME_S = 0.02
"""A cheat is found out within some tenths of a second."""
LEVELS = 5
TRADES, TAKEN_BACK_TRADES = 5, 2
"""The rows in a list of trades, and how many of them show trades that were just taken back."""
TAKEN_BACK_SHOWN_S = 1.0
MOST_WAYS, MOST_LOST, MOST_VOTES = 4_000, 600, 1_200

ON_THEIR_WAY_S = 0.5
"""Orders younger than this do not make two books different: some peers have them, some not yet."""
UNTIL_FINAL_S = 1.5
BLIP_S = 0.4
"""A book that differs for a shorter time than this only had to wait for a lost message."""

LETTERS = "ABCDEF"
UP, BEHIND, CUT_OFF, DOWN, CHEAT, WARNED = "up", "behind", "cut off", "down", "cheat", "warned"
OPEN, FINAL, TAKEN_BACK = range(3)
"""The states of a trade in a list."""


class Track(Generic[Value]):
    """A value over time: the frames in which it changes, and what it is from then on."""

    def __init__(self) -> None:
        self.frames: list[int] = []
        self.values: list[Value] = []

    def note(self, frame: int, value: Value) -> None:
        if not self.values or self.values[-1] != value:
            self.frames.append(frame)
            self.values.append(value)

    def at(self, frame: int) -> Value | None:
        """The value in this frame; None before the first."""
        earlier = [value for at, value in zip(self.frames, self.values, strict=True) if at <= frame]
        return earlier[-1] if earlier else None

    def smooth(self, time_ms: Callable[[int], int], blip_ms: float) -> None:
        """Leave out each value that lasts no longer than a blip, if the one before it returns."""
        at = 1
        while at + 1 < len(self.values):
            lasts_ms = time_ms(self.frames[at + 1]) - time_ms(self.frames[at])
            if self.values[at - 1] == self.values[at + 1] and lasts_ms <= blip_ms:
                del self.frames[at : at + 2], self.values[at : at + 2]
            else:
                at += 1

    def fields(self) -> list[Any]:
        return [self.frames, self.values]


class Table(dict[Hashable, int]):
    """Values that occur often: each is stored once, and named by its place."""

    def place(self, value: Hashable) -> int:
        return self.setdefault(value, len(self))


class Sample(Generic[Item]):
    """Every so many-th item of many, evenly over time, and never more than ``most``."""

    def __init__(self, most: int) -> None:
        self.items: list[Item] = []
        self._most, self._every, self._seen = most, 1, 0

    def wants_next(self) -> bool:
        """Count an item. If it is wanted, add it to ``items``."""
        self._seen += 1
        if len(self.items) >= self._most:
            del self.items[::2]
            self._every *= 2
        return self._seen % self._every == 0


class Recorder:
    """Watches a cluster, and changes nothing in it. The cluster has to be ``watched`` and to
    ``track_arrivals``.

    The number of orders and the pauses between them say about how long the story will take. A
    longer one gets fewer frames a second.
    """

    def __init__(self, cluster: gb.sim.Cluster, orders: int, pause_ms: tuple[int, int]) -> None:
        self.cluster = cluster
        self.frame_s = max(FRAME_S, orders * sum(pause_ms) / 2_000 / MOST_FRAMES)
        self.times_ms: list[int] = []
        self.states: list[Track[str]] = []
        self.letters: list[Track[str]] = []
        """For each peer a letter that says which book it has. Peers with one letter have one book;
        "A" is what most have. Empty while the peer is down."""
        self.counts: list[Track[tuple[int, int]]] = []
        """For each peer its trades, and how many of them are final."""
        self.links: Track[tuple[int, ...]] = Track()
        """Pairs of linked peers, one index after the other."""
        self.views: list[list[Track[int]]] = []
        """For each peer and market a place in ``view_table``."""
        self.view_table, self.side_table = Table(), Table()
        self.tape_table, self.trade_table = Table(), Table()
        self.proven_s: float | None = None
        """The time from which on every correct peer holds the proof of the cheat."""
        self.lost: Sample[tuple[int, int, int]] = Sample(MOST_LOST)
        self.votes: Sample[tuple[int, int, int]] = Sample(MOST_VOTES)
        self._lost_again: list[tuple[int, int, bool, gb.Trade]] = []  # frame, peer, was it final?
        self._final_at: list[set[gb.Trade]] = []
        self._updates_read: list[int] = []
        self._just_taken_back: list[list[tuple[float, gb.Trade]]] = []
        self.agreed_s = 0.0
        """The time at which the story ended."""
        self._index_of: dict[gb.PeerId, int] = {}
        self._first_peers = len(cluster.peers)
        self._due_s = 0.0
        cluster.on_step(self._watch)
        cluster.on_message(self._note_message)

    # ---------------------------------------------------------------- messages

    def _note_message(self, message: SentMessage) -> None:
        what = round(message.sent_s * 1000), message.sender, message.receiver
        if message.lost and message.kind == "News" and brings_orders(message):
            if self.lost.wants_next():
                self.lost.items.append(what)
        elif message.kind == "Votes" and not message.lost and self.votes.wants_next():
            self.votes.items.append(what)

    def ways(self) -> list[list[int]]:
        """The way of each order, or of every so many-th: the time of the order, its author, and for
        each arrival at a peer the sender, the receiver, and the milliseconds since the order."""
        receipts = list({receipt.entry_id: receipt for receipt in self.cluster.receipts}.values())
        every = 1 + len(receipts) * len(self.cluster.peers) // MOST_WAYS
        ways, bundles = [], set[tuple[int | None, int, float]]()
        for receipt in receipts[::every]:
            own, *others = self.cluster.arrivals(receipt)
            way = [round(own.at_s * 1000), own.peer]
            for arrival in others:
                bundle = arrival.sender, arrival.peer, arrival.at_s
                if arrival.sender is not None and bundle not in bundles:  # many may come in one
                    late_ms = round((arrival.at_s - own.at_s) * 1000)
                    way += [arrival.sender, arrival.peer, late_ms]
                bundles.add(bundle)
            ways.append(way)
        return ways

    # ---------------------------------------------------------------- frames

    def _watch(self, cluster: gb.sim.Cluster) -> None:
        if cluster.now >= self._due_s:
            is_disputed = self.proven_s is None and any(not peer.correct for peer in cluster.peers)
            self._due_s = cluster.now + (DISPUTE_FRAME_S if is_disputed else self.frame_s)
            self.take()

    def take(self) -> None:
        """Take a frame now."""
        cluster, frame = self.cluster, len(self.times_ms)
        self.times_ms.append(round(cluster.now * 1000))
        for peer in cluster.peers[len(self.states) :]:
            self._begin(peer)
        for peer in cluster.peers:
            self.states[peer.index].note(frame, self._state_of(peer))
            if peer.alive:
                self._note_books(frame, peer)
        self.links.note(frame, tuple(linked_pairs(cluster)))
        self._name_books(frame)
        if self.proven_s is None and {CHEAT, WARNED} == {
            track.values[-1] for track in self.states if track.values[-1] != DOWN
        }:
            self.proven_s = cluster.now

    def _begin(self, peer: gb.sim.SimulatedPeer) -> None:
        self._index_of[peer.peer_id] = peer.index
        self.states.append(Track())
        self.letters.append(Track())
        self.counts.append(Track())
        self.views.append([Track() for _ in self.cluster.genesis.markets])
        self._final_at.append(set())
        self._updates_read.append(0)
        self._just_taken_back.append([])

    def _state_of(self, peer: gb.sim.SimulatedPeer) -> str:
        if not peer.alive:
            return DOWN
        if not peer.correct:
            return CHEAT
        if peer.index in self.cluster.partitioned:
            return CUT_OFF
        if any(log.proof for log in peer.replica.logs.values()):
            return WARNED
        missed_something = peer.index >= self._first_peers or peer.incarnation > 0
        return BEHIND if missed_something and not peer.caught_up else UP

    def _note_books(self, frame: int, peer: gb.sim.SimulatedPeer) -> None:
        replica = peer.replica  # the peer's own reads would settle its books, and change the run
        engines = [replica.market(market.symbol).engine for market in self.cluster.genesis.markets]
        books = [engine.depth(LEVELS, peer.running.local_ms) for engine in engines]
        self._read_updates(peer)
        self.counts[peer.index].note(frame, (replica.trade_count(), replica.final_trade_count()))
        for market, sides, track in zip(
            self.cluster.genesis.markets, books, self.views[peer.index], strict=True
        ):
            view = [self.side_table.place(in_units(market, side)) for side in sides]
            tape = self.tape_table.place(self._tape(peer, market))
            track.note(frame, self.view_table.place((*view, tape)))

    def _read_updates(self, peer: gb.sim.SimulatedPeer) -> None:
        """Note the trades that were taken back since the last frame."""
        final, now = self._final_at[peer.index], self.cluster.now
        fresh = self._just_taken_back[peer.index]
        for update in peer.updates[self._updates_read[peer.index] :]:
            fresh += [(now, event) for event in update.undone if isinstance(event, gb.Trade)]
            for trade in own_trades(peer, update.undone):
                self._lost_again.append((len(self.times_ms) - 1, peer.index, trade in final, trade))
            final.update(own_trades(peer, update.final))
        self._updates_read[peer.index] = len(peer.updates)
        self._just_taken_back[peer.index] = [
            (at_s, trade) for at_s, trade in fresh if at_s > now - TAKEN_BACK_SHOWN_S
        ]

    def _tape(self, peer: gb.sim.SimulatedPeer, market: gb.Market) -> tuple[int, ...]:
        """The newest trades of a market at a peer, newest first: each a place in ``trade_table``,
        times three, plus its state."""
        standing = peer.replica.trades(market.symbol, TRADES)
        gone = [trade for _, trade in self._just_taken_back[peer.index]]
        gone = [trade for trade in gone if trade.market == market.symbol and trade not in standing]
        gone = sorted(set(gone), key=lambda trade: trade.time)[-TAKEN_BACK_TRADES:]
        rows = [(trade, FINAL if trade.final else OPEN) for trade in standing[len(gone) :]]
        rows += [(trade, TAKEN_BACK) for trade in gone]
        rows.sort(key=lambda row: row[0].time, reverse=True)
        return tuple(3 * self._place_of(trade, market) + state for trade, state in rows)

    def _place_of(self, trade: gb.Trade, market: gb.Market) -> int:
        taker, maker = self._index_of[trade.taker.author], self._index_of[trade.maker.author]
        buyer, seller = (taker, maker) if trade.taker_side == "buy" else (maker, taker)
        ticks, lots = trade.price / market.tick_size, trade.quantity / market.lot_size
        return self.trade_table.place((int(ticks), int(lots), buyer, seller))

    def _name_books(self, frame: int) -> None:
        """Give equal books the same letter: "A" to the one that most peers have, and so on."""
        groups: dict[Hashable, list[int]] = {}
        for peer in self.cluster.peers:
            if peer.alive:
                groups.setdefault(known_orders(self.cluster, peer), []).append(peer.index)
        ranked = sorted(groups.values(), key=len, reverse=True)
        letters = {
            index: LETTERS[min(rank, len(LETTERS) - 1)]
            for rank, members in enumerate(ranked)
            for index in members
        }
        for index, track in enumerate(self.letters):
            track.note(frame, letters.get(index, ""))

    def taken_back(self) -> Track[tuple[int, int]]:
        """The numbers of trades that their buyer or seller lost again, before they were final and
        after, as `trades_taken_back` counts them. To be read at the end: what a peer lost does not
        count if it cheats later."""
        track: Track[tuple[int, int]] = Track()
        lost: tuple[set[gb.Trade], set[gb.Trade]] = set(), set()
        track.note(0, (0, 0))
        for frame, index, was_final, trade in self._lost_again:
            if self.cluster.peers[index].correct:
                lost[was_final].add(trade)
                track.note(frame, (len(lost[0]), len(lost[1])))
        return track

    # ---------------------------------------------------------------- for the sentences

    def finish(self) -> None:
        """Record until the last trades are final, and smooth the letters: only now can blips be
        told from real differences."""
        self.agreed_s = self.cluster.now
        self.cluster.run_for(UNTIL_FINAL_S)
        self.take()
        blip_ms = 1000 * max(BLIP_S, 1.5 * self.frame_s)
        for track in self.letters:
            track.smooth(lambda frame: self.times_ms[frame], blip_ms)

    def frame_at(self, at_s: float) -> int:
        """The first frame from this time on, or the last."""
        return min(bisect_left(self.times_ms, round(at_s * 1000)), len(self.times_ms) - 1)

    def equal_after(self, at_s: float, peers: Iterable[int]) -> float | None:
        """The seconds until these peers, as far as they are up, have the book that most have.
        None if they never do."""
        peers = list(peers)
        for frame in range(self.frame_at(at_s), len(self.times_ms)):
            letters = {self.letters[index].at(frame) or "" for index in peers}
            if letters - {""} == {"A"}:
                return self.times_ms[frame] / 1000 - at_s
        return None

    def taken_back_after(self, at_s: float, seconds: float | None) -> int:
        """The number of trades that are taken back from this time on, for so many seconds."""
        track, last = self.taken_back(), len(self.times_ms) - 1
        until = last if seconds is None else self.frame_at(at_s + seconds)
        before, after = track.at(max(0, self.frame_at(at_s) - 1)), track.at(until)
        return sum(after or ()) - sum(before or ())

    def can_make_final(self, turn: Turn, index: int) -> bool:
        """Whether trades that are newer than this turn become final at a peer before the peers that
        it struck are in another state."""
        begins = self.frame_at(turn.at_s)
        changes = [frame for frame in self.states[turn.struck[-1]].frames if frame > begins]
        known, _ = self.counts[index].at(begins) or (0, 0)
        _, final = self.counts[index].at(min(changes, default=len(self.times_ms)) - 1) or (0, 0)
        return final > known


def known_orders(cluster: gb.sim.Cluster, peer: gb.sim.SimulatedPeer) -> Hashable:
    """A name for the orders that the peer knows, but for the newest: they are still on their way.

    Two peers with the same orders have the same book. A cheat's entries count at once, because
    different peers have different ones.
    """
    cheats = {other.peer_id for other in cluster.peers if not other.correct}
    settled_hlc = hlc_at((cluster.epoch_us + cluster.now_us) // 1000 - round(ON_THEIR_WAY_S * 1000))
    known = []
    for author, log in peer.replica.logs.items():
        length = log.length if author in cheats else log.length_below(settled_hlc)
        if length:
            known.append((author, length, log.id_at(length - 1)))
    return frozenset(known)


def linked_pairs(cluster: gb.sim.Cluster) -> Iterable[int]:
    """The two ends of each link that is not cut, one pair after the other."""
    for peer in cluster.peers:
        others = {other for _, other in cluster.links_of(peer.index)}
        for other in sorted(others):
            if other > peer.index and not cluster.is_cut(peer.index, other):
                yield from (peer.index, other)


def in_units(market: gb.Market, side: list[gb.PriceLevel]) -> tuple[int, ...]:
    """The levels in ticks and lots, best first: each price as its distance from the one before."""
    units, before = [], 0
    for level in side:
        ticks = int(level.price / market.tick_size)
        units += [ticks - before, int(level.quantity / market.lot_size)]
        before = ticks
    return tuple(units)


def brings_orders(message: SentMessage) -> bool:
    news = decode_message(message.data, max_size=message.size_bytes)
    return isinstance(news, News) and bool(news.runs)
