"""The load of a simulated scenario: random orders, and the traffic that they cause."""

from __future__ import annotations

from collections.abc import Iterator
from statistics import mean
from typing import Any, Literal

import gossipbook as gb
from gossipbook.experiments.worlds import Measures
from gossipbook.experiments.worlds._watching import Submit, live_peers
from gossipbook.log.entry import encode_run
from gossipbook.randomness import SeededRandom

SYMBOL = "BTC-USD"
POISSON_SUBMITS = 20
PURPOSES = {
    "heads": ("News",),
    "requests": ("GetEntries", "Control"),  # a gossiper's messages are "Control KIND"
    "consensus": ("Votes", "Seals", "GetSeals", "CannotVote", "StateVotes"),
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
        self._batch = settings["load.batch"]
        self._authors_wait = settings["load.waits"]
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
        has_stopped = bool(self.traffic)
        if has_stopped or not self._per_s:
            return
        author = self._random.below(self._authors)
        has_pending_submit = author in self._latest and not self._latest[author].done
        if not (self._authors_wait and has_pending_submit):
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
        period_us = round(1_000_000 * POISSON_SUBMITS / self._per_s)
        latest_us = 0
        while True:
            for at_us in sorted(self._random.below(period_us) for _ in range(POISSON_SUBMITS)):
                yield at_us - latest_us
                latest_us = at_us
            latest_us -= period_us

    def count_from_now(self) -> None:
        """Start counting traffic."""
        self._counts_before = self._count()
        self._submits_before = len(self.submits)
        self._began_us = self._cluster.now_us

    def stop(self) -> None:
        """Stop the load, and compute the traffic measures."""
        counted = {name: count - self._counts_before[name] for name, count in self._count().items()}
        sent_bytes = counted.pop("sent")
        peers = len(self._cluster.peers)
        orders = (len(self.submits) - self._submits_before) * self._batch
        passed_s = (self._cluster.now_us - self._began_us) / 1_000_000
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
            entries = live_peers(self._cluster)[0].replica.merged_entries()
            sizes = [len(encode_run([entry])) for entry in entries]
            self.traffic |= {f"{name}_bytes": size for name, size in parts.items()}
            self.traffic["bytes_per_delivery"] = sum(parts.values())
            self.traffic["copies_again"] = again
            self.traffic["entry_bytes"] = mean(sizes) if sizes else None

    def _count(self) -> dict[str, int]:
        """Return the bytes sent so far by category, and the numbers of new and duplicate entries
        received.

        The bytes of ``News`` messages are split between two categories: entries, and log heads with
        framing. The split uses the receivers' counters. Entries lost in transit therefore count as
        log heads, but the total is correct.
        """
        names = "first", "again", *PURPOSES, "upkeep"
        total = dict.fromkeys((*names, "novel_entries", "duplicate_entries"), 0)
        alive = [peer for peer in self._cluster.peers if peer.alive]
        for statistics in (peer.running.statistics for peer in alive):
            for kind, size_bytes in statistics.sent_bytes.items():
                total[PURPOSE_OF.get(kind.partition(" ")[0], "upkeep")] += size_bytes
            total["first"] += statistics.novel_bytes
            total["again"] += statistics.duplicate_bytes
            total["heads"] -= statistics.novel_bytes + statistics.duplicate_bytes
            total["novel_entries"] += statistics.novel_entries
            total["duplicate_entries"] += statistics.duplicate_entries
        counters = self._cluster.counters
        total |= {"messages": counters.messages, "sent": counters.message_bytes}
        total["seals"] = max([peer.replica.sealed.number for peer in alive], default=0)
        return total | {"restarts": sum(peer.incarnation for peer in self._cluster.peers)}


def random_order(random: SeededRandom, prices: int = 20) -> gb.LimitOrder:
    """Return a random limit order near a fixed price. About half of these orders trade."""
    side: Literal["buy", "sell"] = "buy" if random.below(2) else "sell"
    price, quantity = f"{100 + random.below(prices)}.00", f"{1 + random.below(5)}"
    return gb.LimitOrder(SYMBOL, side, price=price, quantity=quantity)
