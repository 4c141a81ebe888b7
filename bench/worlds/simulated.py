"""Peers in the simulator: orders one at a time, or a steady flow while things go wrong.

Time is simulated, so all measures but processor time and memory depend on the seed and the code
alone. A scenario may ask for two things, each of which happens in a world of its own:

- ``follow``: a number of orders on a quiet network, each followed to every peer before the next;
- ``load``: orders at random moments for ``seconds``, while the events of ``at`` happen and the
  watchers of ``watch`` measure. In the end a partition heals, and all peers have to agree.

Your own Python file (``python = "mine.py"``) may have functions for ``at``;
``link(sender, receiver)``; ``measures(cluster)``, which is called at the end; and
``play(cluster, random)``, which replaces all this.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from datetime import UTC, datetime
from hashlib import sha256
from itertools import islice
from math import ceil
from statistics import mean
from time import process_time
from typing import Any, Literal

import gossipbook as gb
from bench.worlds import Lacks, Measures, tables
from bench.worlds._events import own, planned
from bench.worlds._logs import EPOCH_MS
from bench.worlds._older import OlderCluster
from bench.worlds._platform import resident_bytes
from bench.worlds._watching import WATCHERS, Deliveries, Submit, Watcher
from gossipbook.gossip.config import GossipConfig
from gossipbook.log.entry import encode_run
from gossipbook.randomness import SeededRandom

SYMBOL = "BTC-USD"
DEADLINE_S = 1_200.0
"""If half of the messages are lost, the last of 32 peers may wait for a minute or two."""
POISSON_SUBMITS = 20
RESTING_LEVELS = 1_000
RESTING_BATCH = 250
FILL_GAP_S = 0.1

SETTINGS: dict[str, Any] = {
    "case": "",  # a name for tables
    "peers": 32,
    "members": False,  # the genesis lists all peers, which makes up to 31 of them witnesses
    "witnesses": 0,  # the first peers; 0 leaves it to the genesis
    "warm_s": 4.0,  # in which links are made and clocks compared
    "link": {"latency_ms": [5, 50], "loss": 0.0, "duplication": 0.0, "kb_per_s": 0.0},
    "disk_ms": [0.5, 2.0],  # the least and the most that a write takes
    "markets": 1,  # orders flow in the first
    "resting": 0,  # orders in each market from the start, at prices that never trade
    "closed": False,  # the markets have funds, and close once these orders rest
    "regions": 1,  # peers take turns in them
    "apart_ms": 0.0,  # additional latency between two regions
    "between": [{}],  # [{ regions = [0, 1], latency_ms = [100, 200], loss = 0.1 }]: other links
    "gossip": GossipConfig,
    "follow": 0,
    "load": {
        "orders_per_s": 40.0,
        "batch": 1,  # orders in a submit
        "prices": 20,  # with one, nearly all orders trade and the book stays small
        "poisson": False,  # independent submit times; otherwise no pause exceeds twice the mean
        "waits": False,  # an author skips its turns until its previous submit has returned
        "authors": 32,  # the first peers; the cost of anti-entropy grows with them
        "lead_s": 0.0,  # orders flow for this time before the count begins
        "seconds": 0.0,
        "rest_s": 0.0,  # the peers are watched for this time after the last order
    },
    "at": [{}],  # [{ s = 5, do = "split", parts = 3 }]: see _events.py
    "watch": [],  # names of _watching.py
    "sample_s": 0.1,
}


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Make one run."""
    if play := own("play"):
        measures: Measures = play(*make_world(settings, seed, tracked=True))
        return measures
    if not (settings["load.seconds"] or settings["follow"]):
        raise gb.UsageError("nothing to do: set follow, or load.seconds")
    measures = trade(settings, seed) if settings["load.seconds"] else {}
    return measures | (follow_orders(settings, seed) if settings["follow"] else {})


def follow_orders(settings: dict[str, Any], seed: int) -> Measures:
    """Orders of random authors, each sent when the one before has long settled."""
    cluster, random = make_world(settings, seed, tracked=True)
    submits = []
    for _ in range(settings["follow"]):
        submits.append(follow(cluster, random.below(settings["peers"]), random_order(random)))
        cluster.run_for(0.5 + random.below(500_000) / 1_000_000)  # out of step with all timers
    measures = Deliveries(cluster, submits, 0.0).measures()
    round_s = mean(settings["link.latency_ms"]) / 1_000
    for name in ("half", "most", "all"):
        measures[f"{name}_rounds"] = [time_s / round_s for time_s in measures[f"{name}_s"]]
    return measures | {"fanout": cluster.config.fanout, "trace": cluster.trace_hash.hex()[:16]}


def follow(cluster: Any, author: int, order: gb.LimitOrder) -> Submit:
    """Submit an order, and let time pass until all peers hold it."""
    submit, reached = Submit(cluster.now_us, author, cluster.submit_nowait(author, order)), 0
    while reached < len(cluster.peers):
        cluster.step()
        receipts = submit.pending.receipts
        reached = len(cluster.arrivals(receipts[0])) if receipts else 0
        if cluster.now_us - submit.at_us > 1_000_000 * DEADLINE_S:
            raise gb.NotConverged(f"an order has reached {reached} peers after {DEADLINE_S} s")
    assert len({peer.root for peer in cluster.peers}) == 1, "equal logs, unequal books"
    return submit


def trade(settings: dict[str, Any], seed: int) -> Measures:
    """Let orders flow while events happen; measure the cost, and the time until all peers agree
    again."""
    empty_bytes = resident_bytes()
    names = settings["watch"]
    if unknown := set(names) - WATCHERS.keys():
        raise gb.UsageError(f"watch: {min(unknown)!r}; there are {', '.join(WATCHERS)}")
    tracked, watched = "deliveries" in names, "trades" in names
    cluster, random = make_world(settings, seed, tracked=tracked, watched=watched)
    warm_bytes, started_s, began_us = resident_bytes(), process_time(), cluster.now_us
    lead_s, peers = settings["load.lead_s"], settings["peers"]
    stop_s = lead_s + settings["load.seconds"]
    events = [(one["s"], planned(one, peers, random)) for one in tables(settings, "at")]
    end_s = max([stop_s + settings["load.rest_s"], *(at_s for at_s, _ in events)])
    flow = Flow(cluster, random, settings)
    watchers = [WATCHERS[name](cluster, flow.submits, stop_s) for name in names]
    for watcher in watchers:
        if type(watcher).look is not Watcher.look:  # a call after each step takes time
            cluster.on_step(watcher.look)

    def happen(action: Callable[[Any], object]) -> None:
        action(cluster)
        for watcher in watchers:
            watcher.happened()

    def sample(second: float) -> None:
        for watcher in watchers:
            watcher.sample(second)

    moments: list[tuple[float, Callable[..., object], tuple[Any, ...]]] = [
        (lead_s, flow.count_from_now, ()),
        (0.0, flow.start, ()),
        *((at_s, happen, (action,)) for at_s, action in events),
        (stop_s, flow.stop, ()),
    ]
    if watchers:  # watchers look after all other events
        every_s = settings["sample_s"]
        seconds = [round(step * every_s, 3) for step in range(round(end_s / every_s) + 1)]
        moments += [(second, sample, (second,)) for second in seconds]
    with ExitStack() as hooks:
        for watcher in watchers:
            hooks.enter_context(watcher.installed())
        for at_s, act, arguments in sorted(moments, key=lambda moment: moment[0]):
            cluster.run_for((began_us - cluster.now_us) / 1_000_000 + at_s)
            act(*arguments)
        cluster.run_for((began_us - cluster.now_us) / 1_000_000 + end_s)
    measures = agree(cluster) | flow.found
    grown_bytes, entries = resident_bytes() - warm_bytes, max(1, len(flow.submits))
    measures |= {
        "cpu_s": process_time() - started_s,
        "peer_memory_bytes": (warm_bytes - empty_bytes) / peers,
        "entry_memory_bytes": grown_bytes / (peers * entries),
        "trace": cluster.trace_hash.hex()[:16],
    }
    for watcher in watchers:
        measures |= watcher.measures()
    return measures | (find(cluster) if (find := own("measures")) else {})


def agree(cluster: gb.sim.Cluster) -> Measures:
    """Heal, and wait until all peers that are up hold the same book."""
    if cluster.partitioned:
        cluster.heal()
    try:
        settled_s = cluster.run_until_converged(DEADLINE_S).simulated_s
    except gb.NotConverged:
        settled_s = None  # some have never met again
    peers = cluster.correct_peers
    count = cluster.counters.commands_undone + sum(peer.replica.undone_count for peer in peers)
    undone = count / max(1, sum(peer.entry_count for peer in peers))
    return {"settled_s": settled_s, "trades": peers[0].replica.trade_count(), "undone": undone}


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
"""The kinds of messages by their purpose; all others are "upkeep"."""
PURPOSE_OF = {kind: purpose for purpose, kinds in PURPOSES.items() for kind in kinds}


class Flow:
    """Orders of the first peers at random moments, until stopped, and the traffic meanwhile."""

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
        self.found: Measures = {}
        """The traffic between ``count_from_now`` and ``stop``."""

    def start(self) -> None:
        """Submit now; each submit schedules the next."""
        if self.found or not self._per_s:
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
        """Yield the pauses of a Poisson process with a fixed number of submits in each period, so
        that even a short run has the rate that was asked for."""
        period_us, latest_us = round(1_000_000 * POISSON_SUBMITS / self._per_s), 0
        while True:
            for at_us in sorted(self._random.below(period_us) for _ in range(POISSON_SUBMITS)):
                yield at_us - latest_us
                latest_us = at_us
            latest_us -= period_us

    def count_from_now(self) -> None:
        """Begin to count the traffic."""
        self._before = self._count(), len(self.submits), self._cluster.now_us

    def stop(self) -> None:
        """End the orders and the count."""
        before, submits, began_us = self._before
        counted = {name: count - before[name] for name, count in self._count().items()}
        sent_bytes, peers = counted.pop("sent"), len(self._cluster.peers)
        orders = (len(self.submits) - submits) * self._batch
        passed_s = (self._cluster.now_us - began_us) / 1_000_000
        self.found = {
            "orders": orders,
            "messages": counted.pop("messages"),
            "seals": counted.pop("seals"),
            "peer_bytes_per_s": sent_bytes / (peers * passed_s),
            "order_bytes": sent_bytes / (peers * orders) if orders else None,
        }
        restarts = counted.pop("restarts")
        if not orders or peers == 1:  # nothing is delivered
            return
        if restarts:  # a restarted peer has lost its counts
            self.found["bytes_per_delivery"] = sent_bytes / (orders * (peers - 1))
        else:
            again = counted.pop("duplicate_entries") / counted.pop("novel_entries")
            parts = {name: count / (orders * (peers - 1)) for name, count in counted.items()}
            entries = self._cluster.peers[0].replica.merged_entries()
            self.found |= {f"{name}_bytes": size for name, size in parts.items()}
            self.found["bytes_per_delivery"] = sum(parts.values())
            self.found["copies_again"] = again
            self.found["entry_bytes"] = mean(len(encode_run([entry])) for entry in entries)

    def _count(self) -> dict[str, int]:
        """Bytes sent so far by purpose, and entries received.

        In messages with news, the receivers have counted which bytes are entries and which are
        heads and framing. So if messages are lost, lost entries count as heads; the sum is right.
        """
        names = "first", "again", *PURPOSES, "upkeep"
        total = dict.fromkeys((*names, "novel_entries", "duplicate_entries"), 0)
        for peer in self._cluster.peers:
            if peer.alive:
                found = peer.running.statistics
                for kind, size_bytes in found.sent_bytes.items():
                    total[PURPOSE_OF.get(kind, "upkeep")] += size_bytes
                total["first"] += found.novel_bytes
                total["again"] += found.duplicate_bytes
                total["heads"] -= found.novel_bytes + found.duplicate_bytes
                total["novel_entries"] += found.novel_entries
                total["duplicate_entries"] += found.duplicate_entries
        counters = self._cluster.counters
        total |= {"messages": counters.messages, "sent": counters.message_bytes}
        alive = [peer for peer in self._cluster.peers if peer.alive]
        total["seals"] = max([peer.replica.sealed.number for peer in alive], default=0)
        return total | {"restarts": sum(peer.incarnation for peer in self._cluster.peers)}


def make_world(
    settings: dict[str, Any], seed: int, *, tracked: bool = False, watched: bool = False
) -> tuple[Any, SeededRandom]:
    """A cluster whose peers have made their links, and the source of chance for their actions."""
    keypairs = member_keypairs(settings["peers"], seed) if settings["members"] else []
    members = [keypair.peer_id for keypair in keypairs] or None
    symbols = [SYMBOL, *(f"M{number}-USD" for number in range(1, settings["markets"]))]
    markets = [gb.Market(symbol, "0.01", "0.0001") for symbol in symbols]
    if settings["closed"]:
        batches = ceil(len(symbols) * settings["resting"] / RESTING_BATCH)
        markets = closing(markets, settings["warm_s"] + (batches + 2) * FILL_GAP_S)
    genesis = gb.Genesis("bench convergence", markets, members)
    given = {name[7:]: value for name, value in settings.items() if name.startswith("gossip.")}
    options: dict[str, Any] = {"peers": settings["peers"], "seed": seed, "link": links(settings)}
    options["store_delay"] = tuple(delay_ms / 1_000 for delay_ms in settings["disk_ms"])
    options |= {"witnesses": settings["witnesses"]} if settings["witnesses"] else {}
    options |= {"keypairs": keypairs} if keypairs else {}
    options |= {"watched": True} if watched else {}
    kind: Any = gb.sim.Cluster
    if tracked and not hasattr(kind, "arrivals"):
        kind = OlderCluster
    elif tracked:
        options["track_arrivals"] = True
    try:
        cluster = kind(genesis, config=GossipConfig(**given), **options)
    except TypeError as error:
        raise Lacks(str(error)) from None
    cluster.run_for(settings["warm_s"])
    if settings["resting"]:
        fill_books(cluster, symbols, settings["resting"])
        cluster.run_for(settings["warm_s"])
    if settings["closed"]:
        totals = [cluster.peers[0].replica.market(symbol).engine.totals for symbol in symbols]
        assert not any(total.rejections for total in totals), "a market has closed too early"
    return cluster, SeededRandom(seed).child("orders")


def closing(markets: list[gb.Market], after_s: float) -> list[gb.Market]:
    """Return the markets with ample funds, and a close at this simulated time."""
    if not hasattr(gb, "Funds"):
        raise Lacks("funds and trading hours")
    closes = datetime.fromtimestamp(EPOCH_MS / 1_000 + after_s, UTC)
    funds: dict[gb.PeerId | None, gb.Funds] = {None: gb.Funds(quantity=10**6, cash=10**9)}
    return [replace(market, funds=funds, closes=closes) for market in markets]


def fill_books(cluster: Any, symbols: list[str], count: int) -> None:
    """Let peer 0 place ``count`` offers in each market, above all prices of ``random_order``."""
    offers = (
        gb.LimitOrder(symbol, "sell", price=200 + number % RESTING_LEVELS, quantity=1)
        for symbol in symbols
        for number in range(count)
    )
    while batch := list(islice(offers, RESTING_BATCH)):
        cluster.submit_nowait(0, batch)
        cluster.run_for(FILL_GAP_S)


def member_keypairs(count: int, seed: int) -> list[gb.Keypair]:
    """Return keys that depend on the seed alone."""
    seeds = (sha256(f"member {index} of seed {seed}".encode()).digest() for index in range(count))
    return [gb.Keypair.from_seed(key_seed) for key_seed in seeds]


def links(settings: dict[str, Any]) -> Any:
    """The link model: one for all links, or by the regions of sender and receiver."""

    def like(latency_ms: list[float], loss: float = settings["link.loss"]) -> gb.Link:
        latency: Any = tuple(one / 1_000 for one in latency_ms)
        bandwidth = 1_000 * settings["link.kb_per_s"] or None
        duplication = settings["link.duplication"]
        return gb.Link(latency, loss=loss, duplication=duplication, bandwidth=bandwidth)

    usual, regions = like(settings["link.latency_ms"]), settings["regions"]
    if regions == 1 and not own("link"):
        return usual
    if not hasattr(gb.sim.Cluster, "on_message"):  # the package got both features at once
        raise Lacks("links that differ by pair")
    far = like([one + settings["apart_ms"] for one in settings["link.latency_ms"]])
    pairs = {frozenset((one, other)): far for one in range(regions) for other in range(one)}
    for rule in tables(settings, "between"):
        pairs[frozenset(rule.pop("regions"))] = like(**rule)

    def link(sender: int, receiver: int) -> gb.Link:
        return pairs.get(frozenset((sender % regions, receiver % regions)), usual)

    return own("link") or link


def random_order(random: SeededRandom, prices: int = 20) -> gb.LimitOrder:
    """A limit order near a fixed price: about half of them trade."""
    side: Literal["buy", "sell"] = "buy" if random.below(2) else "sell"
    price, quantity = f"{100 + random.below(prices)}.00", f"{1 + random.below(5)}"
    return gb.LimitOrder(SYMBOL, side, price=price, quantity=quantity)
