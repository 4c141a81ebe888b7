"""Members come and go, at real peers on a memory network, in virtual time.

In each round one member goes, and the one that has been away longest returns. All the while, a
random member places an order every few seconds.
"""

import logging
from math import inf
from random import Random
from typing import Any

import trio

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._orders import crossing_order
from bench.worlds._phase import random_phase_s
from gossipbook import testing
from gossipbook.testing.determinism import run_deterministically

SETTINGS: dict[str, Any] = {
    "case": "",
    "witnesses": 1,
    "autopilot": False,
    "members": 10,
    "online": 6,
    "rounds": 10,
    "crash_share": 0.5,
}

WARM_S = 20
ORDER_GAP_S = 3
ORDERS_BEFORE_RETURN, ORDERS_AFTER_RETURN = 8, 12  # so a round takes a minute
PROMPT_S = 2
LIMIT_S = 30


def run(settings: dict[str, Any], seed: int) -> Measures:
    churn = _Churn(settings, seed)
    logging.disable(logging.WARNING)
    try:
        has_ended = run_deterministically(churn.run, seed=seed, limit_s=200 * settings["rounds"])
    finally:
        logging.disable(logging.NOTSET)
    assert has_ended, "the rounds have not ended in time"
    prompt_count = sum(delay_s < PROMPT_S for delay_s in churn.delays_s)
    return {
        "prompt_percent": 100 * prompt_count / len(churn.delays_s),
        "worst_final_s": max(churn.delays_s),
        "slowest_stop_s": churn.slowest_stop_s,
    }


class _Churn:
    """One run. Who goes, and how, depends only on the seed."""

    def __init__(self, settings: dict[str, Any], seed: int) -> None:
        self.delays_s: list[float] = []
        self.slowest_stop_s = 0.0
        self._settings, self._seed, self._random = settings, seed, Random(seed)
        self._online = list(range(settings["online"]))
        self._away = list(range(settings["online"], settings["members"]))

    async def run(self) -> None:
        settings = self._settings
        members = [gb.Keypair.generate().peer_id]
        genesis = gb.Genesis("churn", [gb.Market("TEA")], members, witnesses=members)
        options = {"witnesses": settings["witnesses"], "seed": self._seed}
        if settings["autopilot"]:
            genesis = genesis.changed(quorum="majority")
            options["autopilot"] = True
        async with testing.open_cluster(genesis, settings["members"], **options) as cluster:
            for index in self._away:
                await cluster.leave(index)
            await trio.sleep(WARM_S + random_phase_s(self._seed))
            async with trio.open_nursery() as nursery:
                for _ in range(settings["rounds"]):
                    await self._play_round(cluster, nursery)

    async def _play_round(self, cluster: testing.LiveCluster, nursery: trio.Nursery) -> None:
        await trio.sleep(self._random.random())
        gone = self._online.pop(self._random.randrange(len(self._online)))
        self._away.append(gone)
        if self._random.random() < self._settings["crash_share"]:
            await cluster.crash(gone)
        else:
            nursery.start_soon(self._stop, cluster, gone)
        await self._trade(cluster, nursery, ORDERS_BEFORE_RETURN)
        returning = self._away.pop(0)
        await cluster.restart(returning)
        await self._trade(cluster, nursery, ORDERS_AFTER_RETURN)
        self._online.append(returning)

    async def _stop(self, cluster: testing.LiveCluster, index: int) -> None:
        began_s = trio.current_time()
        await cluster.leave(index)
        self.slowest_stop_s = max(self.slowest_stop_s, trio.current_time() - began_s)

    async def _trade(self, cluster: testing.LiveCluster, nursery: trio.Nursery, count: int) -> None:
        for _ in range(count):
            author = cluster.peers[self._random.choice(self._online)]
            nursery.start_soon(self._place, author, crossing_order(self._random))
            await trio.sleep(ORDER_GAP_S)

    async def _place(self, author: gb.Peer, order: gb.LimitOrder) -> None:
        began_s = trio.current_time()
        try:
            with trio.fail_after(LIMIT_S):
                await author.place(order)
        except trio.TooSlowError, gb.GossipbookError:
            self.delays_s.append(inf)
        else:
            self.delays_s.append(trio.current_time() - began_s)
