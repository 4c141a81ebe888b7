"""The story of `simulate` and `demo`: peers trade during faults, and agree in the end.

The peers live in a ``Cluster``, or in ``Processes``, which offers the same methods.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, TypeAlias, cast

import gossipbook as gb
from gossipbook.cli.demo.processes import Processes, ProcessFailed, RemotePeer
from gossipbook.randomness import SeededRandom
from gossipbook.sim.checkers import check_all
from gossipbook.sim.faults import Crash, Equivocate, Fault, Join, Partition
from gossipbook.sim.order_flow import OrderFlow

CONVERGENCE_DEADLINE_S = 120.0
MOST_WORDS = 8

World: TypeAlias = gb.sim.Cluster | Processes


@dataclass(frozen=True, slots=True)
class Turn:
    """A fault begins or ends."""

    at_s: float
    fault: Fault
    struck: tuple[int, ...]
    """The peers that it affects."""
    ends: bool = False


@dataclass
class Story:
    """One run. ``show`` gets each sentence, with the seconds since the start."""

    world: World
    orders: int
    seed: int
    pause_ms: tuple[int, int]
    show: Callable[[float, str], None]
    name: Callable[[int], str] = "peer {}".format
    show_placed: Callable[[int], None] = lambda _: None

    def __post_init__(self) -> None:
        self.placed = 0
        self.said: list[tuple[float, str]] = []
        self.turns: list[Turn] = []
        self.struck = 0
        """The peer that the latest fault affects: its books may differ from those of peer 0."""
        random = SeededRandom(self.seed)
        self._random = random.child("who and when")
        self._flow = OrderFlow(self.world.genesis, random.child("orders"))

    def play(self, introduction: str) -> dict[str, Any]:
        """All faults, and how it ended, for JSON: "failure" is empty if all correct peers hold the
        same books, trades and roots, if these are what their logs give when they are merged and
        matched anew, and if each of them holds the fork proof."""
        world, peers = self.world, len(self.world.peers)
        symbols = join_words([market.symbol for market in world.genesis.markets])
        self.tell(f"{peers} {introduction}; everybody trades {symbols}")
        stopped_s = 0.0
        try:
            world.run_for(0.5)
            self._play(25, Partition(tuple(range(peers - max(1, peers // 3), peers))), 45)
            self._play(55, Join(), 65)
            self._play(65, Crash(1), 80)
            self._play(90, Equivocate(2), 100)
            self.tell(f"{self.placed:,} orders are in; trading stops, gossip goes on")
            stopped_s = world.now
            world.run_until_converged(CONVERGENCE_DEADLINE_S)
            converged_s = world.now
            failure = find_fault(world)
        except (gb.NotConverged, ProcessFailed) as error:
            converged_s, failure = world.now, str(error)
        if not failure:
            self.tell(f"all {len(world.correct_peers)} correct peers agree")
            trades = world.correct_peers[0].statistics().trades
            before, _ = trades_taken_back(world)
            self.tell(
                f"{trades:,} trades stand; {before:,} were taken back before they were final, and "
                "none after"
            )
        return self._ending(failure, round(converged_s - stopped_s, 6))

    def tell(self, sentence: str) -> None:
        self.said.append((self.world.now, sentence))
        self.show(*self.said[-1])

    def _play(self, begins: int, fault: Fault, ends: int) -> None:
        """Let a fault begin and end when so many percent of the orders are placed."""
        self._trade(begins)
        if isinstance(fault, Crash):  # with an order on its way to the disk
            self.world.submit_nowait(fault.peer, self._flow.next(fault.peer))
        cluster = cast(gb.sim.Cluster, self.world)
        fault.begin(cluster)
        struck = fault.struck or (len(self.world.peers) - 1,)
        self.turns.append(Turn(self.world.now, fault, struck))
        who = join_words([self.name(index) for index in struck])
        how_begins, how_ends = getattr(self.world, "sentences", {}).get(type(fault), fault.words)
        self.tell(how_begins.format(who=who))
        self.struck = struck[-1]
        self._trade(ends)
        if how_ends:
            if isinstance(fault, Partition):
                sides = [self.world.peers[index].entry_count for index in (0, self.struck)]
                how_ends += f"; its sides know {sides[0]:,} and {sides[1]:,} entries"
            fault.end(cluster)
            self.turns.append(Turn(self.world.now, fault, struck, ends=True))
            self.tell(how_ends.format(who=who))

    def _trade(self, percent: int) -> None:
        """Place orders until so many percent of them are in."""
        while self.placed < self.orders * percent // 100:
            self.world.run_for(self._random.between(*self.pause_ms) / 1000)
            ready = [peer.index for peer in self.world.correct_peers if peer.can_submit]
            index = self._random.choice(ready)
            command = self._flow.next(index)
            try:
                receipt = self.world.submit(index, command)
            except gb.UsageError:  # a prompt refuses to cancel what is closed
                continue
            if isinstance(command, gb.LimitOrder | gb.MarketOrder):
                self._flow.note(index, receipt.order_id)
            self.placed += 1
            self.show_placed(self.placed)

    def _ending(self, failure: str, converged_after_s: float) -> dict[str, Any]:
        world, counters = self.world, self.world.counters
        correct = [peer.statistics() for peer in world.correct_peers]
        received = max(1, self.placed * len(correct))
        undone = counters.commands_undone + sum(status.undone_commands for status in correct)
        lost = counters.messages_lost + counters.messages_cut
        taken_back, when_final = trades_taken_back(world)
        return {
            "ok": not failure,
            "failure": failure,
            "orders": self.placed,
            "converged_after_s": converged_after_s,
            "elapsed_s": round(world.now, 6),
            "messages": counters.messages,
            "messages_lost": None if isinstance(world, Processes) else lost,  # TLS loses none
            "bytes_per_order": round(counters.message_bytes / received),
            "undone_per_order": round(undone / received, 2),
            "trades": correct[0].trades if correct else 0,
            "trades_taken_back": taken_back,
            "final_trades_busted": when_final,
            "proofs": [status.fork_proofs for status in correct],
            "root": next((peer.root.hex() for peer in world.correct_peers), None),
            "peers": [
                {
                    "peer": peer.index,
                    "peer_id": peer.peer_id.hex(),
                    "correct": peer.correct,
                    "entries": peer.entry_count,
                    "trades": peer.statistics().trades,
                    "final": peer.statistics().final_trades,
                    "busted": peer.statistics().busted_trades,
                    "root": peer.root.hex(),
                }
                for peer in world.peers
                if peer.alive
            ],
        }


def trades_taken_back(world: World) -> tuple[int, int]:
    """Counts of the trades that their buyer or seller saw and lost again: before they were final,
    and after. Each trade counts once, even if both saw it."""
    early, late = set[Any](), set[Any]()
    for peer in world.peers:
        if peer.correct:
            found = peer.taken_back if isinstance(peer, RemotePeer) else taken_back_at(peer)
            early |= found[0]
            late |= found[1]
    return len(early), len(late)


def taken_back_at(peer: gb.sim.SimulatedPeer) -> tuple[set[gb.Trade], set[gb.Trade]]:
    """The peer's own trades that were taken back, before they were final and after."""
    final, taken_back = set[gb.Trade](), (set[gb.Trade](), set[gb.Trade]())
    for update in peer.updates:
        for trade in own_trades(peer, update.undone):
            taken_back[trade in final].add(trade)
        final.update(own_trades(peer, update.final))
    return taken_back


def own_trades(peer: gb.sim.SimulatedPeer, events: Iterable[gb.Event]) -> list[gb.Trade]:
    trades = [event for event in events if isinstance(event, gb.Trade)]
    return [one for one in trades if peer.peer_id in (one.taker.author, one.maker.author)]


def find_fault(world: World) -> str:
    """A promise that the correct peers break although their roots are equal; empty if none."""
    _, when_final = trades_taken_back(world)
    if when_final:
        return f"trades were taken back after they were final: {when_final}"
    try:
        if isinstance(world, Processes):
            world.check_stores()
        else:
            check_all(world)
    except AssertionError as error:
        return str(error)
    unaware = [peer.index for peer in world.correct_peers if not peer.statistics().fork_proofs]
    return f"peer {unaware[0]} holds no fork proof" if unaware else ""


def join_words(words: Sequence[str]) -> str:
    """The words as in a sentence: "a, b and c". Of many, the first three and a count."""
    if len(words) > MOST_WORDS:
        words = [*words[:3], f"{len(words) - 3} more"]
    return " and ".join([", ".join(words[:-1]), words[-1]] if words[1:] else words)
