"""Seeded stories of a network without witnesses: what reaches one replica, and when.

A story has all order types, cancels, replacements, expiries, funds, caps and trading hours. Its
authors go offline, misdate entries and fork their logs. It is plain data, so that two releases can
play the same one.
"""

from dataclasses import dataclass
from datetime import UTC, datetime
from random import Random
from types import ModuleType
from typing import Any

from reference.authors import START_MS, TestAuthor, at

import gossipbook as gb
from gossipbook.book.order_types import FOK, GTC, IOC, POST_ONLY
from gossipbook.book.payload import BUY, SELL, Cancellation, Instruction, Placement, Replacement
from gossipbook.log.entry import Entry

STEPS = 200
AUTHORS = [TestAuthor(number).author for number in range(1, 6)]
OWNER = AUTHORS[0]
"""The key of the replica's own peer."""
FIRST_FORKER = 3
"""The authors from this index on may fork their logs."""

WINDOW_CHOICES = {
    "page_entries": (1, 2, 5),
    "young": (2, 6, 30),
    "in_place": (2, 6, 30),
    "kept": (1, 3, 12),
    "segment": (1, 2, 3, 8, 20),
    "per_resting": (0, 0, 1),
    "per_kept": (0, 1),
    "step": (1, 5),
    "chunk": (1, 4),
    "tidy": (1, 7),
    "recent_ms": (0, 5_000, 5_000),
    "recent_bytes": (0, 300, 9_999),
    "block": (1, 2, 128),
}


@dataclass(frozen=True, slots=True)
class Step:
    """What happens at one time, in the order of the fields."""

    now_ms: int
    arrivals: list[list[Entry]]
    applies: bool
    """Whether the replica applies its pending entries. If not, nothing else follows."""
    replay_steps: int | None
    """The number of steps by which replays advance; None if they complete at once."""
    checks: bool
    is_watched: bool
    """Whether there is a subscriber from now on."""
    saves: bool
    restarts: bool
    corruption_seed: int | None


@dataclass(frozen=True, slots=True)
class Story:
    seed: int
    terms: dict[str, dict[str, Any]]
    """The arguments of each market, by symbol. Its funds are a plain tuple."""
    windows: dict[str, int]
    """The arguments of ``tiny_windows``."""
    is_interleaved: bool
    """Whether further entries arrive while a replay runs."""
    steps: list[Step]

    def genesis(self, package: ModuleType = gb) -> Any:
        return _genesis(self.terms, package)


def draw_story(seed: int) -> Story:
    """Return a story, which is interleaved if the seed is odd."""
    random, is_interleaved = Random(seed), seed % 2 == 1
    windows = {name: random.choice(sizes) for name, sizes in WINDOW_CHOICES.items()}
    terms = {symbol: _draw_terms(random) for symbol in ("AAA", "BBB")[: random.choice([1, 1, 2])]}
    network, steps = _Network(_genesis(terms, gb), random), []
    is_watched = True
    for number in range(STEPS):
        is_watched = random.random() < (0.98 if is_watched else 0.1)
        is_last = number == STEPS - 1
        arrivals = network.advance(number)
        is_at_once = is_last or not is_interleaved or random.random() < 0.02
        step = Step(
            now_ms=START_MS + network.elapsed_ms,
            arrivals=arrivals,
            applies=is_last or random.random() < 0.75,
            replay_steps=None if is_at_once else random.choice([0, 1, 1, 3, 10, 40]),
            checks=is_last or random.random() < (0.06 if is_interleaved else 0.02),
            is_watched=is_watched,
            saves=random.random() < 0.1,
            restarts=random.random() < 0.02,
            corruption_seed=random.getrandbits(32) if random.random() < 0.015 else None,
        )
        steps.append(step)
    return Story(seed, terms, windows, is_interleaved, steps)


class _Network:
    """The authors, and how much of each log they have delivered."""

    def __init__(self, genesis: gb.Genesis, random: Random) -> None:
        self.elapsed_ms = 0
        self._random = random
        self._market_count = len(genesis.markets)
        self._has_expiries = random.random() < 0.7
        self._authors = [TestAuthor(number, genesis) for number in range(1, len(AUTHORS) + 1)]
        self._delivered = dict.fromkeys(self._authors, 0)
        self._offline_until = dict.fromkeys(self._authors, 0)
        self._orders: dict[bytes, list[tuple[int, int, int]]] = {key: [] for key in AUTHORS}

    def advance(self, step: int) -> list[list[Entry]]:
        """Let one author sign an entry, and return the runs that arrive in this step."""
        random = self._random
        self.elapsed_ms += random.choice([0, 10, 200, 600, 1_100])
        self._sign(random.choice(self._authors))
        if random.random() < 0.06:
            offline_steps = random.choice([3, 20, 60, 150])
            self._offline_until[random.choice(self._authors)] = step + offline_steps
        online = [author for author in self._authors if self._offline_until[author] <= step]
        runs = [run for run in map(self._deliver, online) if run]
        forker = random.choice(self._authors[FIRST_FORKER:])
        if random.random() < 0.01:
            runs.append([self._sign(forker.branch(random.randint(0, self._delivered[forker])))])
        return runs

    def _deliver(self, author: TestAuthor) -> list[Entry]:
        first = self._delivered[author]
        run = author.entries[first : first + self._random.choice([1, 3, STEPS])]
        self._delivered[author] += len(run)
        return run

    def _sign(self, author: TestAuthor) -> Entry:
        random = self._random
        count = random.choice([1, 1, 1, 2, 4])
        commands = [self._draw_command(author, index) for index in range(count)]
        skew_ms = random.choice([-900, -50_000, 8_000]) if random.random() < 0.07 else 0
        return author.write(*commands, hlc=at(max(0, self.elapsed_ms + skew_ms)))

    def _draw_command(self, author: TestAuthor, index: int) -> Instruction:
        random, orders, seq = self._random, self._orders[author.author], len(author.entries)
        market, now_ms = random.randrange(self._market_count), START_MS + self.elapsed_ms
        expires_ms = 0
        if self._has_expiries and random.random() < 0.35:
            expires_ms = now_ms + random.choice([-5, 300, 3_000, 30_000])
        if not orders or random.random() < 0.6:
            orders.append((market, seq, index))
            return _draw_placement(random, market, expires_ms)
        target = random.choice(orders[-random.choice([4, len(orders)]) :])
        if random.random() < 0.1:  # most likely unknown, or not earlier
            target = market, random.randint(0, seq + 1), random.randrange(2)
        if random.random() < 0.4:
            return Cancellation(*target)
        if self._has_expiries and random.random() < 0.3:  # which changes only later events
            return Replacement(*target, 0, 0, 0, now_ms + random.choice([2_000, 90_000]))
        price, lots = random.randint(95, 105), random.randint(1, 6)
        change = random.choice([(price, 0, 0), (0, lots, 0), (0, 0, lots)])
        return Replacement(*target, *change, expires_ms)


def _draw_placement(random: Random, market: int, expires_ms: int) -> Placement:
    side, lots = random.choice([BUY, SELL]), random.randint(1, 9)
    if random.random() < 0.07:
        return Placement(market, side, 0, lots, IOC)
    distance = random.randint(-4, 5)
    price = 100 + distance if side == SELL else 100 - distance
    order_type = random.choice([GTC] * 7 + [IOC, FOK, POST_ONLY])
    return Placement(market, side, price, lots, order_type, expires_ms)


def _draw_terms(random: Random) -> dict[str, Any]:
    return {
        "self_trade": random.choice(["allow", "cancel-resting", "cancel-incoming", "cancel-both"]),
        "funds": random.choice([None, None, (40, 4_000)]),
        "max_open_orders": random.choice([None, None, None, 5]),
        "opens": random.choice([None, None, _time_after(3_000)]),
        "closes": random.choice([None, None, _time_after(70_000)]),
    }


def _genesis(terms: dict[str, dict[str, Any]], package: ModuleType) -> Any:
    markets = []
    for symbol, options in terms.items():
        funds = options["funds"] and package.Funds(*options["funds"])
        markets.append(package.Market(symbol, **options | {"funds": funds}))
    return package.Genesis("stories", markets, AUTHORS, start=_time_after(0), witnesses=[])


def _time_after(elapsed_ms: int) -> datetime:
    return datetime.fromtimestamp((START_MS + elapsed_ms) / 1_000, UTC)
