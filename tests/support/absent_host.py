"""A simulated group whose sole witness, the host, goes away and returns."""

from datetime import timedelta

from oracles.judge import watch

import gossipbook as gb
from gossipbook.genesis import time_at
from gossipbook.sim.families import DEFAULT_EPOCH_MS

HOST = 0
ABSENCES = ("stop", "crash", "sleep", "pause")


def at(seconds):
    """Return the date of a simulated time."""
    return time_at(DEFAULT_EPOCH_MS) + timedelta(seconds=seconds)


def group(peers=4, *, seed=0, link=None, is_open=False, dialable=None, **terms):
    """Return a cluster with the market TEA, in which nothing is sealed yet."""
    stand_ins = [gb.Keypair.from_seed(bytes(32)).peer_id]
    members = None if is_open else stand_ins
    genesis = gb.Genesis("club", [gb.Market("TEA", **terms)], members, witnesses=stand_ins)
    link = link or gb.Link(latency=(0.01, 0.08))
    cluster = gb.sim.Cluster(
        genesis, peers=peers, seed=seed, witnesses=1, link=link, dialable=dialable
    )
    watch(cluster)
    cluster.run_for(3)
    return cluster


def order(side, price=50, quantity=1, **more):
    return gb.LimitOrder("TEA", side, price=price, quantity=quantity, **more)


def go_away(cluster, absence):
    if absence == "stop":
        cluster.leave(HOST)
    elif absence == "crash":
        cluster.crash(HOST)
    else:
        cluster.sleep(HOST, stops_clock=absence == "sleep")


def come_back(cluster, absence):
    if absence in ("stop", "crash"):
        cluster.restart(HOST)
    else:
        cluster.wake(HOST)


def order_apart(cluster, members, random, *, rounds=3, count=6, **more):
    """Let each member order while cut off from all. No entry then depends on another's, so only a
    seal that covers all logs keeps their order.
    """
    cluster.partition(*[[index] for index in members])
    for _ in range(rounds):
        for index in members:
            for _ in range(count):
                side, price = random.choice(["buy", "sell"]), random.randint(48, 52)
                cluster.submit(index, order(side, price, random.randint(1, 3), **more))
            cluster.run_for(0.1)


def trades_at(peer, *, final=False):
    trades = peer.trades("TEA", final=final)
    return {(trade.id, trade.price, trade.quantity) for trade in trades}


def agree(cluster, members):
    """Run until these members have one book, and return its trades."""
    for _ in range(120):
        cluster.run_for(0.5)
        if len({cluster.peers[index].frontier_root for index in members}) == 1:
            return trades_at(cluster.peers[members[0]])
    raise AssertionError("the members have not agreed")


def until_final(cluster, limit_s=90):
    """Run until all running peers have sealed everything."""
    for _ in range(2 * limit_s):
        cluster.run_for(0.5)
        if all(peer.finality.complete for peer in cluster.correct_peers):
            return
    raise AssertionError("entries have stayed unsealed")
