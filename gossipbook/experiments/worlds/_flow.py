"""The load of a simulated scenario: random orders at random times."""

from collections.abc import Iterator
from datetime import timedelta
from typing import Any, Literal

import gossipbook as gb
from gossipbook.experiments.worlds._traffic import Traffic
from gossipbook.experiments.worlds._watching import Submit
from gossipbook.genesis import time_at
from gossipbook.randomness import SeededRandom

SYMBOL = "BTC-USD"
SIZES = "0.01", "0.0001"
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
        self._settings = settings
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
        orders = [
            random_order(
                self._random,
                self._prices,
                random_symbol(self._cluster, self._random, self._settings),
            )
            for _ in range(self._batch)
        ]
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


def first_market(settings: dict[str, Any]) -> gb.Market:
    """Return the market or family of the load."""
    count = _symbol_count(settings)
    if "family.every_s" in settings:
        every = timedelta(seconds=settings["family.every_s"])
        return gb.Market(f"{SYMBOL}/*", *SIZES, every=every, ahead=count)
    if "family.symbols" in settings:
        return gb.Market(f"{SYMBOL}/*", *SIZES, family=True)
    return gb.Market(SYMBOL, *SIZES)


def load_symbols(cluster: Any, settings: dict[str, Any]) -> list[str]:
    """Return the markets in which the load can trade now."""
    return [_nth_symbol(cluster, settings, nth) for nth in range(_symbol_count(settings))]


def random_symbol(cluster: Any, random: SeededRandom, settings: dict[str, Any]) -> str:
    """Return one of the ``load_symbols``. Without a choice, it leaves the generator alone."""
    count = _symbol_count(settings)
    return _nth_symbol(cluster, settings, random.below(count) if count > 1 else 0)


def _symbol_count(settings: dict[str, Any]) -> int:
    count: int = settings["family.symbols"] if "family.symbols" in settings else 1  # noqa: SIM401 (a use)
    return count


def _nth_symbol(cluster: Any, settings: dict[str, Any], nth: int) -> str:
    if "family.every_s" in settings:
        market: gb.Market = cluster.genesis.markets[0]
        return market.slot(time_at((cluster.epoch_us + cluster.now_us) // 1000), nth)
    return f"{SYMBOL}/{nth}" if "family.symbols" in settings else SYMBOL


def random_order(random: SeededRandom, prices: int = 20, symbol: str = SYMBOL) -> gb.LimitOrder:
    """Return a random limit order near a fixed price. About half of these orders trade."""
    side: Literal["buy", "sell"] = "buy" if random.below(2) else "sell"
    price, quantity = f"{100 + random.below(prices)}.00", f"{1 + random.below(5)}"
    return gb.LimitOrder(symbol, side, price=price, quantity=quantity)
