"""Markets and random payloads that reach every matching rule of a network without witnesses."""

from collections import defaultdict
from random import Random
from typing import Any

from reference.authors import START_MS

import gossipbook as gb
from gossipbook.genesis import time_at

LARGEST = 2**63 - 1
POLICIES = ["allow", "cancel-resting", "cancel-incoming", "cancel-both"]
LIMIT, MARKET, CANCEL, REPLACE = range(4)

EDGES = [
    0,
    [CANCEL, 0, 0, 255],
    [CANCEL, 0, 0, 256],
    [REPLACE, 0, 0, 0, 0, 0, 0],
    [REPLACE, 0, 0, 0, 0, 1, 1],
    [MARKET, 99, 0, 1],
    [MARKET, 0, 0, 0],
]
"""Items at the edges of the grammar. Most make their payload malformed."""


def make_genesis(keys: list[gb.Keypair], *, is_closed: bool, span_ms: int) -> gb.Genesis:
    """Return a network in which the last key has no funds of its own, and one market opens and
    closes within the first ``span_ms``.
    """
    members = [key.peer_id for key in keys]
    funds = {key: gb.Funds(20 + 9 * n, 2_500 + 900 * n) for n, key in enumerate(members[:-1])}
    if is_closed:
        funds[None] = gb.Funds(30, 3_000)
    opens, closes = time_at(START_MS + span_ms // 8), time_at(START_MS + span_ms * 7 // 8)
    markets = [
        *(gb.Market(f"PLAIN{n}", self_trade=policy) for n, policy in enumerate(POLICIES)),
        *(
            gb.Market(f"FUNDS{n}", self_trade=policy, funds=funds)
            for n, policy in enumerate(POLICIES)
        ),
        gb.Market("HOURS", funds=funds, max_open_orders=2, opens=opens, closes=closes),
        gb.Market("HUGE"),
        gb.Market("QUEUE", "0.01", "0.5"),
    ]
    return gb.Genesis("second", markets, members if is_closed else None, START_MS, witnesses=[])


class Author:
    """Draws one author's payloads. A *raw* author also draws what the library would not sign."""

    def __init__(
        self, random: Random, genesis: gb.Genesis, key: gb.Keypair, *, is_raw: bool
    ) -> None:
        self.key = key
        self.seq = 0
        self._random, self._markets, self._is_raw = random, genesis.markets, is_raw
        self._placed: dict[int, list[list[int]]] = defaultdict(list)

    def payload(self, now_ms: int) -> list[Any]:
        """Return the items of the author's next payload."""
        random = self._random
        items: list[Any] = []
        for index in range(random.randint(1, 15)):
            if index == 0 or random.random() < 0.4:
                market = random.randrange(len(self._markets))
            items.append(self._command(market, index, now_ms))
        self.seq += 1
        if self._is_raw and random.random() < 0.2:
            items.insert(random.randrange(len(items)), self.seq)  # a client id
        if self._is_raw and random.random() < 0.08:
            items.insert(random.randint(0, len(items)), random.choice(EDGES))
        return items

    def _command(self, market: int, index: int, now_ms: int) -> list[int]:
        random, symbol, placed = self._random, self._markets[market].symbol, self._placed[market]
        (kind,) = random.choices([LIMIT, MARKET, CANCEL, REPLACE], [56, 6, 10, 28])
        side, lots = random.randrange(2), random.randint(1, 9)
        price = random.randint(96, 101) + 3 * side
        lives_ms = [-1, 0, 1, 2, 5, 20, 100] if self._is_raw else [100, 300, 9_000]
        expires = [now_ms + random.choice(lives_ms)] if random.random() < 0.3 else []
        time_in_force = random.choice([0, 0, 0, 0, 1, 2, 3, 3])
        if symbol == "HUGE":
            price = random.choice([price, LARGEST - price % 3])
            lots = random.choice([lots, LARGEST])
        if symbol == "QUEUE" and random.random() < 0.6:  # a level of over 64 orders
            kind, side, price, time_in_force, expires = LIMIT, 0, 97, 0, []
        if kind == CANCEL and placed:
            return [CANCEL, market, *self._target(market)]
        if kind == REPLACE and placed:
            changes = [
                [price, 0, 0],
                [0, lots, 0],
                [0, 0, lots],
                [price, lots, 0],
                [price, 0, lots],
            ]
            if expires:
                changes.append([0, 0, 0])
            return [REPLACE, market, *self._target(market), *random.choice(changes), *expires]
        placed.append([self.seq, index])
        if kind == MARKET:
            return [MARKET, market, side, lots]
        return [LIMIT, market, side, price, lots, time_in_force, *expires]

    def _target(self, market: int) -> list[int]:
        random = self._random
        if self._is_raw and random.random() < 0.1:
            return [max(0, self.seq + random.randint(-2, 1)), random.randrange(8)]
        return random.choice(self._placed[market][-4:])
