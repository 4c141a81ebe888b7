"""Events of a simulated world: the ``do`` of the tables in ``at``.

    at = [{ s = 5, do = "split", parts = 3, bridge = 1 }, { s = 15, do = "heal" }]

Each function here is an event, and so is each in the user's Python file. It takes the cluster and a
source of chance; its keyword arguments can stand beside ``do``.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from dataclasses import replace
from importlib import import_module
from typing import Any

import gossipbook as gb
from bench.worlds import Lacks
from gossipbook.randomness import SeededRandom


def split(
    cluster: Any, drawn: list[int], *, parts: int = 2, bridge: int = 0, one_way: bool = False
) -> None:
    """Cut the network into ``parts`` of equal size; ``bridge`` peers stay linked to all of them."""
    rest, size = sorted(set(range(len(cluster.peers))) - set(drawn)), len(drawn) // (parts - 1)
    groups = [set(drawn[at : at + size]) for at in range(0, len(drawn), size)]
    groups += [set(rest)] if parts > 2 or bridge else []  # of two parts, only one is named
    try:
        cluster.partition(*(group | set(rest[:bridge]) for group in groups), one_way=one_way)
    except TypeError:
        raise Lacks("partitions into several groups") from None


def heal(cluster: Any, random: SeededRandom) -> None:
    """End the partition."""
    cluster.heal()


def crash(cluster: Any, random: SeededRandom, *, count: int = 1, share: float = 0.0) -> None:
    """``count`` peers, or this share of them, lose power at once."""
    for index in _drawn(cluster, random, count, share):
        cluster.crash(index)


def leave(cluster: Any, random: SeededRandom, *, count: int = 1, share: float = 0.0) -> None:
    """``count`` peers, or this share of them, say goodbye."""
    for index in _drawn(cluster, random, count, share):
        cluster.leave(index)


def restart(cluster: Any, random: SeededRandom, *, store: str = "kept") -> None:
    """All peers that are down start again, with their store "kept", "lost" or "stale"."""
    for peer in cluster.peers:
        if not peer.alive:
            cluster.restart(peer.index, store)


def join(cluster: Any, random: SeededRandom, *, count: int = 1) -> None:
    """``count`` new peers join with empty stores."""
    for _ in range(count):
        cluster.join()


def clock(
    cluster: Any, random: SeededRandom, *, ms: float, count: int = 1, share: float = 0.0
) -> None:
    """Put the clocks of some peers ahead by ``ms``, or back if it is negative."""
    for index in _drawn(cluster, random, count, share):
        cluster.set_clock_offset(index, ms / 1_000)


def slow(
    cluster: Any, random: SeededRandom, *, ms: float, count: int = 1, share: float = 0.0
) -> None:
    """Delay by ``ms`` all that some peers send or receive."""
    if not hasattr(cluster, "on_message"):  # the package got both features at once
        raise Lacks("links that differ by pair")
    struck, usual = set(_drawn(cluster, random, count, share)), cluster.link
    slower = replace(usual, latency=tuple(one + ms / 1_000 for one in usual.latency))
    cluster.set_link(lambda one, other: slower if {one, other} & struck else usual)


def fork(cluster: Any, random: SeededRandom, *, branches: int = 2) -> None:
    """One peer signs several histories, and shows each to a part of the others."""
    cluster.equivocate(*_drawn(cluster, random, 1, 0.0), branches)


EVENTS = {
    one.__name__: one for one in (split, heal, crash, leave, restart, join, clock, slow, fork)
}


def planned(event: dict[str, Any], peers: int, random: SeededRandom) -> Callable[[Any], None]:
    """The function that makes a scenario's event happen in a cluster."""
    options = {name: value for name, value in event.items() if name not in ("s", "do")}
    name = event.get("do", "")
    act: Any = own(name) or EVENTS.get(name)
    if act is None:
        raise gb.UsageError(f"at: do = {name!r}; there are {', '.join(EVENTS)}")
    known = list(inspect.signature(act).parameters)[2:]
    if not options.keys() <= set(known):
        raise gb.UsageError(f"at: {event}; beside do = {name!r} there can be {known or 'nothing'}")
    chance: Any = random.child(f"{event}")
    if act is split:  # the orders draw from the same stream, but later
        parts = options.get("parts", 2)
        chance = random.sample(range(peers), peers // parts * (parts - 1))
    return lambda cluster: act(cluster, chance, **options)


def own(name: str) -> Callable[..., Any] | None:
    """A function of the Python file that the scenario names, if there is one."""
    try:
        return getattr(import_module("bench.worlds._own"), name, None)
    except ModuleNotFoundError:
        return None


def _drawn(cluster: Any, random: SeededRandom, count: int, share: float) -> list[int]:
    """Some of the peers that are up."""
    up = [peer.index for peer in cluster.peers if peer.alive]
    return random.sample(up, round(share * len(up)) if share else count)
