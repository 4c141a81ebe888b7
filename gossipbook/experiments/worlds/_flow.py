"""The load of a simulated scenario: random orders at random times."""

from collections.abc import Iterator
from typing import Any, Literal

import gossipbook as gb
from gossipbook.experiments.worlds._traffic import Traffic
from gossipbook.experiments.worlds._watching import Submit
from gossipbook.randomness import SeededRandom

SYMBOL = "BTC-USD"
POISSON_SUBMITS = 20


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
        self._has_stopped = False
        self.traffic = Traffic(cluster, self.submits, self._batch)

    def start(self) -> None:
        """Submit a batch of orders now, and schedule the next batch."""
        if self._has_stopped or not self._per_s:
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

    def stop(self) -> None:
        """Stop the load."""
        self._has_stopped = True
        self.traffic.stop()


def random_order(random: SeededRandom, prices: int = 20) -> gb.LimitOrder:
    """Return a random limit order near a fixed price. About half of these orders trade."""
    side: Literal["buy", "sell"] = "buy" if random.below(2) else "sell"
    price, quantity = f"{100 + random.below(prices)}.00", f"{1 + random.below(5)}"
    return gb.LimitOrder(SYMBOL, side, price=price, quantity=quantity)
