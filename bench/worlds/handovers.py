"""The cost of many handovers, in which the last of five witnesses loses and regains its seat.

Simulated peers play the latest ones, which fill the retained history. Older ones leave only their
certificates, so those are signed directly. The start is that of a real peer on a SQLite store.
"""

import gc
import tempfile
from contextlib import closing
from dataclasses import replace
from functools import partial
from itertools import pairwise
from pathlib import Path
from random import Random
from time import process_time
from typing import Any
from unittest.mock import patch

import trio

import gossipbook as gb
from bench.worlds import Measures
from bench.worlds._orders import crossing_order
from gossipbook.finality.replica.replica import as_sealed
from gossipbook.log.seal import STATE, SealId, Vote
from gossipbook.peer.core.machine import GossipProtocol
from gossipbook.replica.stored import Write
from gossipbook.sim import Cluster
from gossipbook.storage.sqlite.database import LogFile

SETTINGS: dict[str, Any] = {"handovers": 16_000, "played": 320, "resting": 10, "orders": 200}

WITNESSES, QUORUM = 5, 3
GUEST = WITNESSES
JOIN_S = 120


def run(settings: dict[str, Any], seed: int) -> Measures:
    played = min(settings["played"], settings["handovers"])
    old = _market(seed, signed=settings["handovers"] - played, resting=settings["resting"])
    for _ in range(played):
        _hand_over(old)
    new = _market(seed, signed=0, resting=settings["resting"])
    gc.freeze()  # a real peer's collector does not visit the objects of eleven others
    try:
        return {
            "retained": len(as_sealed(old.peers[0].replica).checkpoints),
            "start_cpu_s": trio.run(_start_cpu_s, old),
            "times_new": _order_ratio(old, new, settings["orders"]),
            **_join(old),
        }
    finally:
        gc.unfreeze()


def _market(seed: int, *, signed: int, resting: int) -> Cluster:
    founders = [gb.Keypair.generate().peer_id]
    genesis = gb.Genesis(
        "handovers", [gb.Market("TEA")], founders, witnesses=founders, quorum="majority"
    )
    cluster = Cluster(genesis, peers=WITNESSES + 1, witnesses=WITNESSES, seed=seed)
    cluster.run_for(1)
    for _ in range(2):  # the first one raises the protocol level
        _hand_over(cluster)
    cluster.crash(GUEST)
    if signed:
        past = _signed_past(cluster, pairs=(signed + 1) // 2)
        for index in range(WITNESSES):
            cluster.crash(index)
        for index in range(WITNESSES):
            cluster.peers[index].store.add(past)
            cluster.restart(index)
    cluster.run_for(30)
    for _ in range(resting):
        cluster.peers[0].place(gb.LimitOrder("TEA", "buy", price=1, quantity=1))
    return cluster


def _signed_past(cluster: Cluster, *, pairs: int) -> Write:
    """Return the store of an empty market whose handovers have all been pruned."""
    checkpoint = as_sealed(cluster.peers[0].replica).checkpoints[-1]
    network_id = cluster.genesis.network_id
    everybody = checkpoint.witnesses
    fewer = tuple(key for key in everybody if key != cluster.peers[WITNESSES - 1].peer_id)
    chain = []
    for number, witnesses in enumerate([fewer, everybody] * pairs, checkpoint.number + 1):
        checkpoint = replace(
            checkpoint, number=number, witnesses=witnesses, signers=checkpoint.witnesses
        )
        root = SealId(checkpoint.vouched.root(network_id))
        votes = [
            Vote(number, 0, STATE, root, peer.peer_id).signed_by(peer.keypair, network_id)
            for peer in cluster.peers[:QUORUM]
        ]
        chain.append(checkpoint.vouched._replace(votes=tuple(votes)))
    return Write(vouched=chain, checkpoint=checkpoint, is_anew=True)


def _hand_over(cluster: Cluster) -> None:
    key, before = cluster.peers[WITNESSES - 1].peer_id, cluster.peers[0].membership.witnesses
    cluster.propose(gb.Demote(key) if key in before else gb.Admit(key, witness=True))
    cluster.run_for(1)
    assert cluster.peers[0].membership.witnesses != before, "the witnesses have not changed"


async def _start_cpu_s(cluster: Cluster) -> float:
    simulated, open_peer = cluster.peers[0], gb.open_peer  # its import is not measured
    with tempfile.TemporaryDirectory() as name:
        path = Path(name) / "old.db"
        with closing(LogFile(path, cluster.genesis, simulated.peer_id)) as file:
            file.load()
            if checkpoint := simulated.store.checkpoint:
                file.append(Write(checkpoint=checkpoint, is_anew=True))
            file.append(simulated.store.as_write())
        began_s = process_time()
        async with open_peer(cluster.genesis, simulated.keypair, store=path, alone=True) as peer:
            assert peer.replica.sealed.id == simulated.replica.sealed.id, "the store is incomplete"
            return process_time() - began_s


def _order_ratio(old: Cluster, new: Cluster, count: int) -> float:
    """Place the same orders in both markets in turn, and return the ratio of their CPU times."""
    random, spent_s = Random(0), [0.0, 0.0]
    for _ in range(count):
        order = crossing_order(random)
        for index, cluster in enumerate([old, new]):
            began_s = process_time()
            cluster.peers[0].place(order)
            cluster.run_for(0.5)
            spent_s[index] += process_time() - began_s
    return spent_s[0] / spent_s[1]


def _join(cluster: Cluster) -> Measures:
    """Start a guest at a trusted checkpoint, and let it fetch the earlier handovers."""
    host, guest, began_s = cluster.peers[0], cluster.peers[GUEST], process_time()
    number, root = (host.checkpoint or "").split(":")
    trusting = partial(GossipProtocol, trusted=(int(number), bytes.fromhex(root)))
    with patch("gossipbook.sim.cluster.GossipProtocol", trusting):
        cluster.restart(GUEST, store="lost")
    cluster.run_for(JOIN_S)
    spent_s = process_time() - began_s
    assert host.running.finality is not None and guest.running.finality is not None
    chain = host.running.finality.checkpoints.certificates.values()
    handovers = {
        step.number for before, step in pairwise(chain) if step.witnesses != before.witnesses
    }
    kept = handovers.intersection(guest.running.finality.checkpoints.certificates)
    return {"join_cpu_s": spent_s, "fetched_percent": 100 * len(kept) / len(handovers)}
