"""The network of `start` and `join` in the simulator: one witness, and guests that dial it."""

from dataclasses import replace
from math import log
from typing import Any

import gossipbook as gb
from bench.worlds import Measures, percentile
from bench.worlds._phase import random_phase_s
from gossipbook.experiments.worlds._cluster import member_keypairs
from gossipbook.experiments.worlds._flow import SYMBOL, random_order
from gossipbook.experiments.worlds._uptimes import Uptimes
from gossipbook.experiments.worlds._watching import Finality, Submit, Trades
from gossipbook.randomness import SeededRandom

SHAPES = "dial", "listen", "nat"
ORDERS_PER_S = 20
PAUSE_US = 1_100_000, 1_200_000
"""Between two idle guests' orders: a witness counts the former guest as active for a second."""

SETTINGS: dict[str, Any] = {
    "case": "",
    "guests": 12,
    "shape": "listen",  # or "nat": they listen behind routers; or "dial": they have no address
    "link": {"latency_ms": [1, 1], "loss": 0.0, "tcp": False},
    "disk_ms": [2.0, 2.0],
    "uplink_kb_per_s": 0.0,  # shared by all links of the founder; 0 is unlimited
    "crashed": [],  # the peers that are down during the third second; 0 is the founder
    "bot": False,  # instead of the random orders, idle guests race a loop of `place`
    "placed_orders": 100,
}


def run(settings: dict[str, Any], seed: int) -> Measures:
    """Let random guests place orders, and measure the time to finality, rollbacks and traffic."""
    cluster, random = _open_class(settings, seed), SeededRandom(seed).child("orders")
    if settings["bot"]:
        return {"overtaken": _race_bot(cluster, random)}
    submits: list[Submit] = []
    finality, trades = Finality(cluster, submits, 0), Trades(cluster, submits, 0)
    cluster.on_step(finality.after_step)
    cluster.on_step(trades.after_step)
    for index in settings["crashed"]:
        cluster.call_at(2, lambda index=index: cluster.crash(index))
        cluster.call_at(3, lambda index=index: cluster.restart(index))

    uptimes, began_us = Uptimes(cluster), cluster.now_us
    before_bytes = cluster.counters.message_bytes
    for _ in range(settings["placed_orders"]):
        guest, order = random.between(1, settings["guests"]), random_order(random, 5)
        if cluster.peers[guest].alive:
            submits.append(Submit(cluster.now_us, guest, cluster.submit_nowait(guest, order)))
        cluster.run_for(-log(random.between(1, 10**6) / 10**6) / ORDERS_PER_S)  # Poisson
    cluster.run_until_converged()

    sent_bytes = cluster.counters.message_bytes - before_bytes
    mean_peers = uptimes.mean_count(began_us)
    deadline_s = cluster.now + 30  # equal books need not be final yet
    while finality.measures()["not_final"] and cluster.now < deadline_s:
        cluster.run_for(0.5)
    measures = finality.measures() | trades.measures()
    return measures | {
        "final_p95_s": percentile(measures["final_s"], 95),
        "order_bytes": sent_bytes / (len(submits) * mean_peers),
    }


def _race_bot(cluster: Any, random: SeededRandom) -> float:
    """Return the share of the guests' first orders that become final after a later one of a bot."""
    founder, bot, *idle = cluster.peers

    def submit(peer: Any) -> Submit:
        return Submit(
            cluster.now_us, peer.index, cluster.submit_nowait(peer.index, random_order(random))
        )

    def is_final(order: Submit, peer: Any) -> bool:
        return bool(order.pending.receipts) and peer.is_final(order.pending.receipts[0])

    bot_order, overtaken = submit(bot), set()
    for guest in idle:
        due_us, order = cluster.now_us + random.between(*PAUSE_US), None
        while order is None or not is_final(order, founder):
            if order is None and cluster.now_us >= due_us:
                order = submit(guest)
            if order and bot_order.at_us > order.at_us and is_final(bot_order, founder):
                overtaken.add(guest.index)
            if is_final(bot_order, bot):
                bot_order = submit(bot)
            cluster.run_for(0.001)
    return len(overtaken) / len(idle)


def _open_class(settings: dict[str, Any], seed: int) -> Any:
    if (shape := settings["shape"]) not in SHAPES:
        raise gb.UsageError(f"shape = {shape!r}; use one of {', '.join(SHAPES)}")
    keys = member_keypairs(settings["guests"] + 1, seed)
    ids, market = [key.peer_id for key in keys], gb.Market(SYMBOL, "0.01", "0.0001")
    latency = [delay_ms / 1_000 for delay_ms in settings["link.latency_ms"]]
    uplink = 1_000 * settings["uplink_kb_per_s"] or None
    links = [gb.Link(latency, settings["link.loss"], bandwidth=limit) for limit in (uplink, None)]
    if settings["link.tcp"]:
        links = [replace(link, tcp=True) for link in links]
    cluster = gb.sim.Cluster(
        gb.Genesis("class", [market], members=ids, witnesses=ids[:1]),
        peers=len(keys),
        seed=seed,
        link=lambda sender, _: links[sender > 0],
        store_delay=tuple(delay_ms / 1_000 for delay_ms in settings["disk_ms"]),
        watched=True,
        keypairs=keys,
        dialable=[0],
        advertise=shape != "dial",
    )
    for guest in cluster.peers[1:]:
        cluster.set_dialable(guest.index, shape == "listen")
    if uplink:
        cluster.on_message(lambda message: _share_uplink(cluster.peers[0], message))
    cluster.run_for(8 + (random_phase_s(seed) if settings["crashed"] else 0))
    return cluster


def _share_uplink(founder: Any, message: Any) -> None:
    """Make a frame of the founder occupy all her links."""
    if message.sender == 0:
        models = [connection.other_end(0)[1] for connection in founder.connections.values()]
        busy_until_us = max(model.busy_until_us for model in models)
        for model in models:
            model.busy_until_us = busy_until_us
