"""The stories of the comparison with Serf, as the program that ``serf.py`` runs in a namespace.

Both systems play the same story with the same random choices, half a second apart.
"""

import json
import os
import subprocess
import sys
from dataclasses import dataclass
from functools import partial
from math import inf
from pathlib import Path
from time import monotonic
from typing import Any

import trio

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._peer_processes import open_processes
from bench.worlds._phase import random_phase_s
from bench.worlds._requests import gather
from bench.worlds._serf_cluster import Cluster, Cost, delays_s, sleep_until
from bench.worlds._serf_nodes import PeerNode, SerfNode

OFFSET_S = 0.5
"""Between the two systems, so that one's slow events do not compete with the other's."""
FAST_GAP_S = 0.05
FAILED_SHARE = 0.8
EVENTS_AFTER_FAILURE = 10
EVENTS_IN_PARTITION = 20


@dataclass(frozen=True, slots=True)
class Story:
    """One system's part in a run."""

    cluster: Cluster
    settings: dict[str, Any]
    phase_s: float
    """The wait before a fault, so that it meets the timers at a random phase."""
    cores: trio.Lock
    """Held during fast events, which would starve the other system."""

    async def load(self) -> Measures:
        """The cluster is idle, then spreads one event a second, and then twenty."""
        idle = await self.cluster.idle_cost(self.settings["idle_s"])
        measures = idle.measures("idle") | {"resident_mb": self.cluster.resident_mb()}
        measures |= await self._series("slow", gap_s=1, idle=idle)
        await trio.sleep(self.settings["drain_s"])  # the other system finishes its slow events
        async with self.cores:
            return measures | await self._series("fast", gap_s=FAST_GAP_S, idle=idle)

    async def failure(self) -> Measures:
        """Most nodes of an idle cluster vanish. Later, the survivors' costs are counted."""
        cluster = self.cluster
        await trio.sleep(self.phase_s)
        survivors = max(2, round(len(cluster.live) * (1 - FAILED_SHARE)))
        await cluster.vanish(cluster.random.sample(cluster.live, len(cluster.live) - survivors))
        failed_s = monotonic()
        gap_s = min(1, self.settings["fault_s"] / EVENTS_AFTER_FAILURE)
        events = await cluster.send(cluster.draw(EVENTS_AFTER_FAILURE), gap_s=gap_s)
        await sleep_until(failed_s + self.settings["fault_s"])
        idle = await cluster.idle_cost(self.settings["idle_s"])
        later = idle.measures("idle") | await self._series("slow", gap_s=1, idle=idle)
        during_s = delays_s(events, await cluster.wait_for(events, self.settings["limit_s"]))
        return {"first_s": during_s[0], "during_s": during_s} | later

    async def partition(self) -> Measures:
        """The cluster is cut into halves, which both send events, and is healed."""
        cluster, apart_s = self.cluster, self.settings["fault_s"]
        await trio.sleep(self.phase_s)
        shuffled = cluster.random.sample(cluster.live, len(cluster.live))
        halves = shuffled[::2], shuffled[1::2]
        await cluster.cut(*halves)
        cut_s = monotonic()
        authors = [cluster.random.choice(halves[at % 2]) for at in range(EVENTS_IN_PARTITION)]
        events = await cluster.send(authors, gap_s=apart_s / (EVENTS_IN_PARTITION + 4))
        await sleep_until(cut_s + apart_s + self.phase_s)  # out of step with the dials, too
        during_s = []
        for side, half in enumerate(halves):
            own, foreign, seen = events[side::2], events[1 - side :: 2], await cluster.seen(half)
            if any(event.name in times for event in foreign for times in seen):
                raise RuntimeError("an event crossed the partition")
            during_s += delays_s(own, seen)
        await cluster.heal()
        (first,) = await cluster.send(cluster.draw(1), gap_s=0)
        seen = await cluster.wait_for([*events, first], self.settings["limit_s"])
        complete_s = [max(times.get(event.name, inf) for event in events) for times in seen]
        merged_s = [max(0, at_s - first.sent_s) for at_s in complete_s]
        return {"during_s": during_s, "merged_s": merged_s, "first_s": delays_s([first], seen)[0]}

    async def _series(self, name: str, *, gap_s: float, idle: Cost) -> Measures:
        """Send events, and return their delays, and their mean cost beyond the idle rate."""
        cluster, count = self.cluster, self.settings[f"{name}_events"]
        began_s, before = monotonic(), await cluster.cost()
        events = await cluster.send(cluster.draw(count), gap_s=gap_s)
        await trio.sleep(self.settings["drain_s"])
        elapsed_s, after = monotonic() - began_s, await cluster.cost()
        cost = after.less(before).less(idle.times(elapsed_s)).times(1 / count)
        seen = await cluster.wait_for(events, self.settings["limit_s"])
        return {f"{name}_s": delays_s(events, seen)} | cost.measures(name)


async def compare(settings: dict[str, Any], seed: int, folder: Path) -> list[Measures]:
    """Start both clusters, play the story, and return gossipbook's measures and Serf's."""
    genesis = gb.Genesis("beside Serf", [gb.Market("TEA", "0.01", "0.0001")])
    async with open_processes(folder, genesis) as processes, trio.open_nursery() as nursery:
        starters = partial(PeerNode.start, processes), partial(SerfNode.start, nursery)
        clusters = [Cluster(number, start, seed) for number, start in enumerate(starters, 1)]
        count, join_s = settings["nodes"], settings["join_s"]
        await gather([partial(cluster.start, count, join_s) for cluster in clusters])
        cores = trio.Lock()

        async def play(turn: int) -> Measures:
            await trio.sleep(settings["settle_s"] + turn * OFFSET_S)
            story = Story(clusters[turn], settings, random_phase_s(seed), cores)
            measures: Measures = await getattr(story, settings["story"])()
            return measures

        results = await gather([partial(play, turn) for turn in range(len(clusters))])
        nursery.cancel_scope.cancel()
    return results


def main(settings: dict[str, Any], seed: int, folder: str, outside: str) -> None:
    """Print the measures as JSON. The end of this process ends every node."""
    if os.readlink("/proc/self/ns/net") == outside or os.getpid() != 1:
        sys.exit("this program changes the firewall; start it with `python -m bench run serf`")
    subprocess.run(["ip", "link", "set", "lo", "up", "mtu", "1500"], check=True)
    print(json.dumps(trio.run(compare, settings, seed, Path(folder))))


if __name__ == "__main__":
    main(**json.loads(sys.argv[1]))
