"""A class around one host in simulated time, in which a bot has a loop without a sleep.

Peer 0 is the host, the next ``bots`` run the loop, and each further guest places an order about
twice a second. Each peer has its own core (``_cores.py``), whose ``COSTS`` are multiplied by its
``slowness``. Slow machines are overloaded by fewer commands, which makes a run cheaper.
"""

import sys
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from itertools import groupby
from math import inf
from random import Random
from typing import Any

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._cores import Core, CoreCluster, Costs
from bench.worlds._phase import random_phase_s
from gossipbook.experiments.worlds._cluster import member_keypairs
from gossipbook.gossip.framework import interface
from gossipbook.sim.driver import PendingSubmit
from gossipbook.sim.simulated_peer import SimulatedPeer

SETTINGS: dict[str, Any] = {
    "case": "",
    "loop": "batches",
    "bots": 1,
    "slowness": [4.0, 4.0, 4.0, 8.0, 4.0],  # of each peer
    "is_legitimate": False,  # measures the bots' throughput, with and without fair shares
    "seconds": 24.0,
    "drain_s": 8.0,  # how long the guests are watched after the loop
    "link": {"latency_ms": [2, 2]},
    "disk_ms": 2.0,
}

COSTS = Costs(
    input_us=120,
    sent_frame_us=60,
    write_us=150,
    checked_entry_us=60,
    checked_byte_us=0.5,
    applied_command_us=28,
    undone_command_us=10,
)
"""A command in a large batch then takes about 35 us, as in a real process with a subscriber."""

MARKET = gb.Market("KWH", max_open_orders=10_000)
BIDS = [gb.LimitOrder("KWH", "buy", price=1 + number % 40, quantity=1) for number in range(256)]
LOOPS = "batches", "requotes", "steady"
QUOTES = 100
STEADY_ORDERS, STEADY_GAP_S = 50, 0.02

LINKING_S = 6
SETTLING_S = 2
"""The time before a loop in which the guests trade, and the time of a loop that no rate counts."""
NORMAL_S = 0.3
"""An order that is final within this time has not been held up."""
PEAK_S = 1
"""A peak begins with an order that takes longer than this, and ends with a normal one."""
MEASURES = (
    *("final_s", "slow_guest_s", "worst_final_s", "peaks", "normal_s", "told_s"),
    *("false_alarms", "commands_per_s", "times_unshared"),
)


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Run the bots' loop, and measure what it does to the guests, or what fair shares cost it."""
    if settings["loop"] not in LOOPS:
        raise gb.UsageError(f"loop = {settings['loop']!r}; use one of {', '.join(LOOPS)}")
    measure = _measure_throughput if settings["is_legitimate"] else _measure_accident
    return dict.fromkeys(MEASURES) | measure(settings, seed)


def _measure_accident(settings: dict[str, Any], seed: int) -> Measures:
    room, seconds = Room(settings, seed, gb.GossipConfig()), settings["seconds"]
    began_s = room.cluster.now
    commands_per_s = room.run_loops(seconds)
    ended_s = room.cluster.now
    normal_s = room.run_until_normal(settings["drain_s"])

    slowest = max(room.guests, key=lambda guest: settings["slowness"][guest.peer.index])
    others = [guest for guest in room.guests if guest is not slowest]
    last_third = ended_s - seconds / 3, ended_s
    peaks = find_peaks(slowest.orders_between(began_s, ended_s))
    listed = [f"{peak.began_s - began_s:.0f}: {peak.final_s:.1f} s" for peak in peaks]
    title = f"{settings['case']}, seed {seed}: peaks of the slow guest, by second"
    print(f"{title}: {', '.join(listed) or 'none'}", file=sys.stderr)
    return {
        "final_s": _final_s(others, *last_third),
        "slow_guest_s": _final_s([slowest], *last_third),
        "worst_final_s": max(_final_s(room.guests, began_s, ended_s)),
        "peaks": len(peaks),
        "peak_at_s": [peak.began_s - began_s for peak in peaks],
        "peak_final_s": [peak.final_s for peak in peaks],
        "normal_s": normal_s,
        "told_s": room.told_s - began_s,
        "false_alarms": room.count_silent_links(),
        "commands_per_s": commands_per_s,
    }


def _measure_throughput(settings: dict[str, Any], seed: int) -> Measures:
    def commands_per_s(**changes: Any) -> float:
        return Room(settings, seed, gb.GossipConfig(**changes)).run_loops(settings["seconds"])

    shared = commands_per_s()
    unshared = commands_per_s(fair_share_delay_us=0)
    return {"commands_per_s": shared, "times_unshared": shared / unshared}


@dataclass(slots=True)
class Order:
    """A guest's call of ``place``."""

    began_s: float
    final_s: float = inf
    """How long the call took."""


def find_peaks(orders: Sequence[Order]) -> list[Order]:
    """Return the slowest order of each peak."""
    spells = groupby(orders, key=lambda order: order.final_s < NORMAL_S)
    slowest = [max(spell, key=lambda order: order.final_s) for _, spell in spells]
    return [order for order in slowest if order.final_s > PEAK_S]


def _final_s(guests: Sequence[_Guest], begin_s: float, end_s: float) -> list[float]:
    return [order.final_s for guest in guests for order in guest.orders_between(begin_s, end_s)]


class Room:
    """The linked peers and their programs, at a random phase of their timers."""

    def __init__(self, settings: dict[str, Any], seed: int, config: gb.GossipConfig) -> None:
        self.cluster = cluster = _open_cluster(settings, seed, config)
        guests = cluster.peers[1 + settings["bots"] :]
        for peer in (cluster.peers[0], *guests[:2]):  # a prompt or a page subscribes
            peer.replica.watched = True
        cluster.run_for(LINKING_S)
        for index, slowness in enumerate(settings["slowness"]):
            cluster.driver.cores[index] = Core(COSTS, slowness, takes_turns=True)
        cluster.driver.after_input = self._after_input
        self.told_s = inf
        """When the host first named a bot."""
        bots = cluster.peers[1 : 1 + settings["bots"]]
        self._bots = [_Bot(cluster, peer, settings["loop"]) for peer in bots]
        self.guests = [_Guest(cluster, peer, Random(f"{seed} {peer.index}")) for peer in guests]
        self._programs: list[_Bot | _Guest] = [*self._bots, *self.guests]
        cluster.run_for(SETTLING_S + random_phase_s(seed))

    def run_loops(self, seconds: float) -> float:
        """Run the bots for this long, and return their commands per second."""
        for bot in self._bots:
            bot.start()
        self.cluster.run_for(SETTLING_S)
        before = sum(bot.command_count for bot in self._bots)
        self.cluster.run_for(seconds - SETTLING_S)
        for bot in self._bots:
            bot.stop()
        return (sum(bot.command_count for bot in self._bots) - before) / (seconds - SETTLING_S)

    def run_until_normal(self, limit_s: float) -> float:
        """Return the time until each guest has begun an order that was not held up."""
        began_s, normal_s = self.cluster.now, inf
        while normal_s == inf and self.cluster.now < began_s + limit_s:
            self.cluster.run_for(0.5)
            normal_s = max(guest.first_normal_s(began_s) for guest in self.guests)
        return normal_s - began_s

    def count_silent_links(self) -> int:
        events = [event for peer in self.cluster.peers for event in peer.events]
        return sum(type(event) is gb.PeerDown and "silent" in event.reason for event in events)

    def _after_input(self, peer: SimulatedPeer) -> None:
        if peer.index > 0:
            self._programs[peer.index - 1].resume()
        elif self.told_s == inf and any(map(self._names_bot, peer.events)):
            self.told_s = self.cluster.now
        # The simulator's records would fill the memory.
        peer.updates.clear()
        peer.store.dropped_entries.clear()
        self.cluster.receipts.clear()

    def _names_bot(self, event: Any) -> bool:
        is_flood = isinstance(event, gb.FloodDetected)
        return is_flood and any(event.peer_id == bot.peer.peer_id for bot in self._bots)


class _Bot:
    """A program that calls ``submit`` again as soon as it has returned."""

    def __init__(self, cluster: CoreCluster, peer: SimulatedPeer, loop: str) -> None:
        self.peer = peer
        self.command_count = 0
        self._cluster, self._loop = cluster, loop
        self._pending: PendingSubmit | None = None
        self._is_running = False
        self._due_s = 0.0  # of a steady bot's next call

    def start(self) -> None:
        self._is_running, self._due_s = True, self._cluster.now
        self._submit([])

    def stop(self) -> None:
        """End the loop, as the cancellation of its task does."""
        if self._pending is not None:
            self._cluster.driver.give(self.peer, interface.Withdraw(self._pending.token))
        self._is_running, self._pending = False, None

    def resume(self) -> None:
        if self._pending is not None and (receipts := self._pending.receipts):
            self._pending = None
            self.command_count += len(receipts)
            if self._loop == "steady":
                self._due_s += STEADY_GAP_S
            wait_s = max(0, self._due_s - self._cluster.now)
            self._cluster.call_at(wait_s, partial(self._submit, receipts))

    def _submit(self, receipts: list[gb.Receipt]) -> None:
        if self._is_running:
            # Unlike `submit_nowait`, this writes no transcript, which would take most of the time.
            self._pending = self._cluster._submit(self.peer.index, self._commands(receipts))

    def _commands(self, receipts: list[gb.Receipt]) -> Sequence[gb.Command]:
        if self._loop == "requotes":
            cancels = [gb.CancelOrder(receipt.order_id) for receipt in receipts[-QUOTES:]]
            return [*cancels, *BIDS[:QUOTES]]
        return BIDS[:STEADY_ORDERS] if self._loop == "steady" else BIDS


class _Guest:
    """A program that begins a call of ``place`` about twice a second."""

    def __init__(self, cluster: CoreCluster, peer: SimulatedPeer, random: Random) -> None:
        self.peer = peer
        self._cluster, self._random = cluster, random
        self._orders: list[Order] = []
        self._unsealed: deque[tuple[Order, PendingSubmit]] = deque()
        self._place_later()

    def orders_between(self, begin_s: float, end_s: float) -> list[Order]:
        return [order for order in self._orders if begin_s <= order.began_s < end_s]

    def first_normal_s(self, since_s: float) -> float:
        orders = self.orders_between(since_s, inf)
        return next((order.began_s for order in orders if order.final_s < NORMAL_S), inf)

    def resume(self) -> None:
        while self._unsealed and self._is_sealed(self._unsealed[0][1]):
            order, _ = self._unsealed.popleft()
            self._cluster.driver.read_final(self.peer, then=partial(self._on_return, order))

    def _place_later(self) -> None:
        self._cluster.call_at(self._random.uniform(0.25, 0.75), self._place)

    def _place(self) -> None:
        side: gb.Side = self._random.choice(("buy", "sell"))
        command = gb.LimitOrder(MARKET.symbol, side, price=100, quantity=1)
        self._orders.append(order := Order(self._cluster.now))
        self._unsealed.append((order, self._cluster.submit_nowait(self.peer.index, command)))
        self._place_later()

    def _is_sealed(self, pending: PendingSubmit) -> bool:
        if not pending.receipts:
            return False
        log = self.peer.replica.logs[self.peer.peer_id]
        return pending.receipts[0].command_id.seq < log.sealed_length

    def _on_return(self, order: Order) -> None:
        order.final_s = self._cluster.now - order.began_s


def _open_cluster(settings: dict[str, Any], seed: int, config: gb.GossipConfig) -> CoreCluster:
    keys = member_keypairs(len(settings["slowness"]), seed)
    ids, disk_s = [key.peer_id for key in keys], settings["disk_ms"] / 1_000
    return CoreCluster(
        gb.Genesis("class", [MARKET], members=ids, witnesses=ids[:1]),
        peers=len(keys),
        seed=seed,
        keypairs=keys,
        link=gb.Link([delay_ms / 1_000 for delay_ms in settings["link.latency_ms"]]),
        store_delay=(disk_s, disk_s),
        config=config,
    )
