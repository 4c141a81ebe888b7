"""Simulator harness: single orders on a quiet network, or a steady load with injected faults.

Time is simulated, so all measures except CPU time and memory depend only on the seed and the code.
A scenario can request two experiments, each on a separate cluster with the events in ``at``:

- ``follow``: this many orders on a quiet network, each traced until the books are equal again;
- ``load``: orders at random times for ``seconds``, while the watchers in ``watch`` measure. At the
  end, any partition heals and all peers must converge.

A custom Python file (``python = "mine.py"``) may define functions that ``at``, ``topology`` and
``push`` name; ``link(sender, receiver)``; ``measures(cluster)``, which is called at the end; and
``play(cluster, random)``, which replaces both experiments.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from hashlib import sha256
from itertools import islice
from math import ceil
from statistics import mean
from time import process_time
from typing import Any, Literal

import gossipbook as gb
from gossipbook.experiments.worlds import Measures, MissingFeature, tables
from gossipbook.experiments.worlds._events import custom_function, make_action, times_of
from gossipbook.experiments.worlds._platform import resident_bytes
from gossipbook.experiments.worlds._theory import push_rounds
from gossipbook.experiments.worlds._topologies import TOPOLOGIES
from gossipbook.experiments.worlds._watching import WATCHERS, Deliveries, Submit, Watcher
from gossipbook.gossip.config import GossipConfig
from gossipbook.log.entry import encode_run
from gossipbook.randomness import SeededRandom
from gossipbook.sim.cluster import DEFAULT_EPOCH_MS

SYMBOL = "BTC-USD"
DEADLINE_S = 1_200.0
"""The timeout of any wait for the cluster, in simulated seconds. The value is generous: with 50 %
message loss, the slowest of 32 peers may need a minute or two.
"""
POISSON_SUBMITS = 20
RESTING_BATCH = 250
FILL_GAP_S = 0.1

SETTINGS: dict[str, Any] = {
    "case": "",  # a label for tables
    "peers": 32,
    "members": False,  # list all peers in the genesis; if at most 31, all are witnesses
    "witnesses": 0,  # the first N peers; 0 uses the genesis default
    "warm_s": 4.0,  # time to form links and compare clocks
    "link": {"latency_ms": [5, 50], "loss": 0.0, "duplication": 0.0, "kb_per_s": 0.0},
    "disk_ms": [0.5, 2.0],  # minimum and maximum duration of a write
    "markets": 1,  # the load uses only the first
    "resting": 0,  # initial orders per market, at prices that never trade
    "levels": 1_000,  # the price levels of the initial orders
    "closed": False,  # the markets have funds, and close after the initial orders
    "regions": 1,  # peers are assigned round-robin
    "apart_ms": 0.0,  # additional latency between two regions
    "between": [{}],  # overrides: [{ regions = [0, 1], latency_ms = [100, 200], loss = 0.1 }]
    "topology": "overlay",  # the peers choose their links; or a fixed graph: see _topologies.py
    "degree": 4,  # links per peer in a ring or a random graph
    "push": "default",  # or a function of the Python file, for ``Cluster(push_targets=...)``
    "gossip": GossipConfig,
    "follow": 0,
    "load": {
        "orders_per_s": 40.0,
        "batch": 1,  # orders per submit
        "prices": 20,  # price levels; with 1, nearly all orders trade and the book stays small
        "poisson": False,  # Poisson arrivals; otherwise gaps are uniform, up to twice the mean
        "waits": False,  # an author skips its turns until its previous submit has returned
        "authors": 32,  # the first N peers; the cost of anti-entropy grows with N
        "lead_s": 0.0,  # duration of the load before traffic is counted
        "seconds": 0.0,
        "rest_s": 0.0,  # time for which watchers continue after the last order
    },
    "at": [{}],  # [{ s = 5, do = "split", parts = 3 }]: see _events.py
    "watch": [],  # watchers from _watching.py, in lower case
    "sample_s": 0.1,
}


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Run the experiments that the settings request, and return their measures."""
    if play := custom_function("play"):
        measures: Measures = play(*make_cluster(settings, seed, tracked=True))
        return measures
    if not (settings["load.seconds"] or settings["follow"]):
        raise gb.UsageError("nothing to do: set follow, or load.seconds")
    measures = run_load(settings, seed) if settings["load.seconds"] else {}
    return measures | (follow_orders(settings, seed) if settings["follow"] else {})


def follow_orders(settings: dict[str, Any], seed: int) -> Measures:
    """Measure the propagation of single orders from random authors, with a pause after each."""
    cluster, random = make_cluster(settings, seed, tracked=True)
    for event in tables(settings, "at"):
        if "every_s" in event:
            raise gb.UsageError("at: every_s needs a load, whose end it stops at; set follow = 0")
        cluster.call_at(event["s"], partial(make_action(event, settings["peers"], random), cluster))
    deliveries, equal_s, live_counts = Deliveries(cluster, [], 0.0), [], []
    for _ in range(settings["follow"]):
        if not (live := [peer.index for peer in cluster.correct_peers]):
            raise gb.UsageError("at: no peer is left to submit an order; stop fewer peers")
        live_counts.append(len(live))
        submit = follow(cluster, live[random.below(len(live))], random_order(random))
        deliveries.submits.append(submit)
        if submit.pending.receipts and cluster.peers[submit.author].alive:
            equal_s.append((cluster.now_us - submit.at_us) / 1_000_000)
        cluster.run_for(0.5 + random.below(500_000) / 1_000_000)  # avoid a fixed phase to timers
    measures = deliveries.measures() | {"equal_s": equal_s}
    round_s = mean(settings["link.latency_ms"]) / 1_000
    for name in ("half", "most", "all"):
        measures[f"{name}_rounds"] = [time_s / round_s for time_s in measures[f"{name}_s"]]
    live_share = mean(live_counts) / len(cluster.peers)
    pushes = cluster.config.fanout * (1 - settings["link.loss"]) * live_share
    measures["push_model_s"] = round_s * push_rounds(mean(live_counts), pushes) if pushes else None
    return measures | {"fanout": cluster.config.fanout, "trace": cluster.trace_hash.hex()[:16]}


def follow(cluster: Any, author: int, order: gb.LimitOrder) -> Submit:
    """Submit an order, and run the cluster until the peers have it and their books are equal.

    Only the peers that stay up count. Returns early if the author stops or refuses the order.
    """
    incarnations = [(peer, peer.incarnation) for peer in cluster.correct_peers]
    submit = Submit(cluster.now_us, author, cluster.submit_nowait(author, order))

    def is_done() -> bool:
        if not submit.pending.receipts:
            return False
        # One peer that lacks the order ends the search, which keeps the check of a step cheap.
        command = submit.pending.receipts[0].command_id
        while lacking and not _is_waiting_for(command, *lacking[-1]):
            lacking.pop()
        if lacking:
            return False
        return len({peer.root for peer, number in incarnations if _is_up(peer, number)}) == 1

    lacking = list(incarnations)
    while cluster.peers[author].alive and submit.pending.error is None and not is_done():
        cluster.step()
        if cluster.now_us - submit.at_us > 1_000_000 * DEADLINE_S:
            raise gb.NotConverged(f"the books still differ {DEADLINE_S} s after an order")
    return submit


def _is_up(peer: Any, incarnation: int) -> bool:
    """Return whether a peer has not stopped since it had this incarnation number."""
    return bool(peer.incarnation == incarnation)


def _is_waiting_for(command: gb.OrderId, peer: Any, incarnation: int) -> bool:
    return _is_up(peer, incarnation) and peer.replica.head(command.author).length <= command.seq


def run_load(settings: dict[str, Any], seed: int) -> Measures:
    """Run the load and the scenario's events; measure the cost and the time to converge."""
    empty_bytes, created_s = resident_bytes(), process_time()
    names = settings["watch"]
    if unknown := set(names) - WATCHERS.keys():
        raise gb.UsageError(
            f"watch: unknown watcher {min(unknown)!r}; use one of {', '.join(WATCHERS)}"
        )
    tracked, watched = "deliveries" in names, "trades" in names
    cluster, random = make_cluster(settings, seed, tracked=tracked, watched=watched)
    warm_bytes, started_s, began_us = resident_bytes(), process_time(), cluster.now_us
    lead_s, peers = settings["load.lead_s"], settings["peers"]
    stop_s = lead_s + settings["load.seconds"]
    actions = [(event, make_action(event, peers, random)) for event in tables(settings, "at")]
    events = [(at_s, action) for event, action in actions for at_s in times_of(event, stop_s)]
    end_s = max([stop_s + settings["load.rest_s"], *(at_s for at_s, _ in events)])
    flow = Flow(cluster, random, settings)
    watchers = [WATCHERS[name](cluster, flow.submits, stop_s) for name in names]
    for watcher in watchers:
        if type(watcher).after_step is not Watcher.after_step:  # per-step hooks are slow
            cluster.on_step(watcher.after_step)

    def apply_event(action: Callable[[Any], object]) -> None:
        action(cluster)
        for watcher in watchers:
            watcher.after_event()

    def sample(second: float) -> None:
        for watcher in watchers:
            watcher.sample(second)

    moments: list[tuple[float, Callable[..., object], tuple[Any, ...]]] = [
        (lead_s, flow.count_from_now, ()),
        (0.0, flow.start, ()),
        *((at_s, apply_event, (action,)) for at_s, action in events),
        (stop_s, flow.stop, ()),
    ]
    if watchers:  # appended last, so that samples follow events at the same time
        every_s = settings["sample_s"]
        seconds = [round(step * every_s, 3) for step in range(round(end_s / every_s) + 1)]
        moments += [(second, sample, (second,)) for second in seconds]
    with ExitStack() as hooks:
        for watcher in watchers:
            hooks.enter_context(watcher.installed())
        for at_s, action, arguments in sorted(moments, key=lambda moment: moment[0]):
            cluster.run_for((began_us - cluster.now_us) / 1_000_000 + at_s)
            action(*arguments)
        cluster.run_for((began_us - cluster.now_us) / 1_000_000 + end_s)
    measures = converge(cluster) | flow.traffic
    grown_bytes, entries = resident_bytes() - warm_bytes, max(1, len(flow.submits))
    measures |= {
        "cpu_s": process_time() - started_s,
        "total_cpu_s": process_time() - created_s,
        "peer_memory_bytes": (warm_bytes - empty_bytes) / peers,
        "entry_memory_bytes": grown_bytes / (peers * entries),
        "trace": cluster.trace_hash.hex()[:16],
    }
    for watcher in watchers:
        measures |= watcher.measures()
    return measures | (custom(cluster) if (custom := custom_function("measures")) else {})


def converge(cluster: gb.sim.Cluster) -> Measures:
    """Heal any partition, and run until all live peers have the same book."""
    if cluster.partitioned:
        cluster.heal()
    try:
        converged_s = cluster.run_until_converged(DEADLINE_S).simulated_s
    except gb.NotConverged:
        converged_s = None  # some peers never reconnected
    peers = cluster.correct_peers
    count = cluster.counters.commands_undone + sum(peer.replica.undone_count for peer in peers)
    rolled_back = count / max(1, sum(peer.entry_count for peer in peers))
    return {
        "settled_s": converged_s,
        "trades": peers[0].replica.trade_count(),
        "undone": rolled_back,
    }


PURPOSES = {
    "heads": ("News",),
    "requests": ("GetEntries",),
    "consensus": (
        "Votes",
        "Seals",
        "GetSeals",
        "CannotVote",
        "StateVotes",
        "SumVotes",
        "GetSumVotes",
    ),
    "anti_entropy": ("Compare", "AllHeads", "GetHeads", "GetIds", "Ids"),
}
"""The message kinds of each traffic category; all other kinds count as "upkeep"."""
PURPOSE_OF = {kind: purpose for purpose, kinds in PURPOSES.items() for kind in kinds}


class Flow:
    """A load generator that submits random orders at random times, and counts the traffic."""

    def __init__(self, cluster: Any, random: SeededRandom, settings: dict[str, Any]) -> None:
        self.submits: list[Submit] = []
        self._cluster = cluster
        self._random = random
        self._authors = min(settings["load.authors"], settings["peers"])
        self._batch, self._waits = settings["load.batch"], settings["load.waits"]
        self._per_s = settings["load.orders_per_s"] / self._batch
        self._prices = settings["load.prices"]
        self._pauses_us = self._uniform_pauses_us()
        if settings["load.poisson"]:
            self._pauses_us = self._poisson_pauses_us()
        self._latest: dict[int, Any] = {}  # each author's pending submit
        self.traffic: Measures = {}
        """The traffic between ``count_from_now`` and ``stop``."""

    def start(self) -> None:
        """Submit a batch of orders now, and schedule the next batch."""
        if self.traffic or not self._per_s:
            return
        author = self._random.below(self._authors)
        if not (self._waits and author in self._latest and not self._latest[author].done):
            self._submit(author)
        self._cluster.call_at(next(self._pauses_us) / 1_000_000, self.start)

    def _submit(self, author: int) -> None:
        orders = [random_order(self._random, self._prices) for _ in range(self._batch)]
        if self._cluster.peers[author].alive:
            self._latest[author] = self._cluster.submit_nowait(author, orders)
            self.submits.append(Submit(self._cluster.now_us, author, self._latest[author]))

    def _uniform_pauses_us(self) -> Iterator[int]:
        while True:
            yield self._random.between(0, round(2_000_000 / self._per_s))

    def _poisson_pauses_us(self) -> Iterator[int]:
        """Yield the pauses between submissions of a Poisson process. The number of submissions per
        period is fixed, so that even a short run has the requested rate.
        """
        period_us, latest_us = round(1_000_000 * POISSON_SUBMITS / self._per_s), 0
        while True:
            for at_us in sorted(self._random.below(period_us) for _ in range(POISSON_SUBMITS)):
                yield at_us - latest_us
                latest_us = at_us
            latest_us -= period_us

    def count_from_now(self) -> None:
        """Start counting traffic."""
        self._before = self._count(), len(self.submits), self._cluster.now_us

    def stop(self) -> None:
        """Stop the load, and compute the traffic measures."""
        before, submits, began_us = self._before
        counted = {name: count - before[name] for name, count in self._count().items()}
        sent_bytes, peers = counted.pop("sent"), len(self._cluster.peers)
        orders = (len(self.submits) - submits) * self._batch
        passed_s = (self._cluster.now_us - began_us) / 1_000_000
        self.traffic = {
            "orders": orders,
            "messages": counted.pop("messages"),
            "seals": counted.pop("seals"),
            "peer_bytes_per_s": sent_bytes / (peers * passed_s),
            "order_bytes": sent_bytes / (peers * orders) if orders else None,
        }
        restarts = counted.pop("restarts")
        if not orders or peers == 1:  # nothing is delivered
            return
        if restarts:  # a restart resets a peer's counters
            self.traffic["bytes_per_delivery"] = sent_bytes / (orders * (peers - 1))
        else:
            again = counted.pop("duplicate_entries") / max(1, counted.pop("novel_entries"))
            parts = {name: count / (orders * (peers - 1)) for name, count in counted.items()}
            entries = self._cluster.peers[0].replica.merged_entries()
            self.traffic |= {f"{name}_bytes": size for name, size in parts.items()}
            self.traffic["bytes_per_delivery"] = sum(parts.values())
            self.traffic["copies_again"] = again
            self.traffic["entry_bytes"] = mean(len(encode_run([entry])) for entry in entries)

    def _count(self) -> dict[str, int]:
        """Return the bytes sent so far by category, and the numbers of new and duplicate entries
        received.

        The bytes of ``News`` messages are split between two categories: entries, and log heads with
        framing. The split uses the receivers' counters. Entries lost in transit therefore count as
        log heads, but the total is correct.
        """
        names = "first", "again", *PURPOSES, "upkeep"
        total = dict.fromkeys((*names, "novel_entries", "duplicate_entries"), 0)
        for peer in self._cluster.peers:
            if peer.alive:
                statistics = peer.running.statistics
                for kind, size_bytes in statistics.sent_bytes.items():
                    total[PURPOSE_OF.get(kind, "upkeep")] += size_bytes
                total["first"] += statistics.novel_bytes
                total["again"] += statistics.duplicate_bytes
                total["heads"] -= statistics.novel_bytes + statistics.duplicate_bytes
                total["novel_entries"] += statistics.novel_entries
                total["duplicate_entries"] += statistics.duplicate_entries
        counters = self._cluster.counters
        total |= {"messages": counters.messages, "sent": counters.message_bytes}
        alive = [peer for peer in self._cluster.peers if peer.alive]
        total["seals"] = max([peer.replica.sealed.number for peer in alive], default=0)
        return total | {"restarts": sum(peer.incarnation for peer in self._cluster.peers)}


def make_cluster(
    settings: dict[str, Any], seed: int, *, tracked: bool = False, watched: bool = False
) -> tuple[Any, SeededRandom]:
    """Return a warmed-up cluster, and the RNG for its orders and events."""
    keypairs = member_keypairs(settings["peers"], seed) if settings["members"] else []
    members = [keypair.peer_id for keypair in keypairs] or None
    symbols = [SYMBOL, *(f"M{number}-USD" for number in range(1, settings["markets"]))]
    markets = [gb.Market(symbol, "0.01", "0.0001") for symbol in symbols]
    if settings["closed"]:
        batches = ceil(len(symbols) * settings["resting"] / RESTING_BATCH)
        markets = closing(markets, settings["warm_s"] + (batches + 2) * FILL_GAP_S)
    genesis = gb.Genesis("bench convergence", markets, members)
    given = {name[7:]: value for name, value in settings.items() if name.startswith("gossip.")}
    shortest_ms, longest_ms = settings["disk_ms"]
    link, overlay = links(settings), overlay_options(settings, seed)
    try:
        cluster = gb.sim.Cluster(
            genesis,
            peers=settings["peers"],
            seed=seed,
            link=link,
            store_delay=(shortest_ms / 1_000, longest_ms / 1_000),
            watched=watched,
            config=GossipConfig(**given),
            keypairs=keypairs,
            witnesses=settings["witnesses"],
            track_arrivals=tracked,
            **overlay,
        )
    except TypeError as error:  # an older package lacks a setting
        raise MissingFeature(str(error)) from None
    cluster.run_for(settings["warm_s"])
    if settings["resting"]:
        fill_books(cluster, symbols, settings["resting"], settings["levels"])
        cluster.run_for(settings["warm_s"])
    if settings["closed"]:
        totals = [cluster.peers[0].replica.market(symbol).engine.totals for symbol in symbols]
        assert not any(total.rejections for total in totals), (
            "a market closed before its book was filled"
        )
    return cluster, SeededRandom(seed).child("orders")


def overlay_options(settings: dict[str, Any], seed: int) -> dict[str, Any]:
    """Return the arguments of ``Cluster`` for a fixed topology and a custom push function."""
    options: dict[str, Any] = {}
    if (name := settings["topology"]) != "overlay":
        # Built-in names first: a file that imports the module `random` must not hide that graph.
        if (graph := TOPOLOGIES.get(name) or custom_function(name)) is None:
            raise gb.UsageError(
                f"unknown topology {name!r}; use overlay, {', '.join(TOPOLOGIES)}, "
                "or a function in the scenario's Python file"
            )
        random = SeededRandom(seed).child("topology")
        options["topology"] = graph(settings["peers"], settings["degree"], random)
    if (name := settings["push"]) != "default":
        options["push_targets"] = custom_function(name)
        if options["push_targets"] is None:
            raise gb.UsageError(
                f"unknown push {name!r}; use default, or a function in the scenario's Python file"
            )
    return options


def closing(markets: list[gb.Market], after_s: float) -> list[gb.Market]:
    """Return copies of the markets that have ample funds and close at ``after_s`` simulated
    seconds.
    """
    closes = datetime.fromtimestamp(DEFAULT_EPOCH_MS / 1_000 + after_s, UTC)
    funds: dict[gb.PeerId | None, gb.Funds] = {None: gb.Funds(quantity=10**6, cash=10**9)}
    return [replace(market, funds=funds, closes=closes) for market in markets]


def fill_books(cluster: Any, symbols: list[str], count: int, levels: int) -> None:
    """Submit ``count`` offers per market from peer 0. The offers are priced above every order that
    ``random_order`` returns.
    """
    offers = (
        gb.LimitOrder(symbol, "sell", price=200 + number % levels, quantity=1)
        for symbol in symbols
        for number in range(count)
    )
    while batch := list(islice(offers, RESTING_BATCH)):
        cluster.submit_nowait(0, batch)
        cluster.run_for(FILL_GAP_S)


def member_keypairs(count: int, seed: int) -> list[gb.Keypair]:
    """Return keypairs derived from the seed."""
    seeds = (sha256(f"member {index} of seed {seed}".encode()).digest() for index in range(count))
    return [gb.Keypair.from_seed(key_seed) for key_seed in seeds]


def links(settings: dict[str, Any]) -> Any:
    """Return the link model: one ``Link``, or a function of sender and receiver."""

    def make_link(latency_ms: list[float], loss: float = settings["link.loss"]) -> gb.Link:
        latency: Any = tuple(delay_ms / 1_000 for delay_ms in latency_ms)
        bandwidth = 1_000 * settings["link.kb_per_s"] or None
        duplication = settings["link.duplication"]
        return gb.Link(latency, loss=loss, duplication=duplication, bandwidth=bandwidth)

    default, regions = make_link(settings["link.latency_ms"]), settings["regions"]
    if regions == 1 and not custom_function("link"):
        return default
    far = make_link([delay_ms + settings["apart_ms"] for delay_ms in settings["link.latency_ms"]])
    pairs = {frozenset((first, second)): far for first in range(regions) for second in range(first)}
    for rule in tables(settings, "between"):
        pairs[frozenset(rule.pop("regions"))] = make_link(**rule)

    def link(sender: int, receiver: int) -> gb.Link:
        return pairs.get(frozenset((sender % regions, receiver % regions)), default)

    return custom_function("link") or link


def random_order(random: SeededRandom, prices: int = 20) -> gb.LimitOrder:
    """Return a random limit order near a fixed price. About half of these orders trade."""
    side: Literal["buy", "sell"] = "buy" if random.below(2) else "sell"
    price, quantity = f"{100 + random.below(prices)}.00", f"{1 + random.below(5)}"
    return gb.LimitOrder(SYMBOL, side, price=price, quantity=quantity)
