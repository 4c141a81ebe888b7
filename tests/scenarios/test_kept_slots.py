"""Slots with funds in a network with a witness, for longer than their accounts are kept."""

from datetime import timedelta

import pytest
from oracles.judge import judge

import gossipbook as gb
from gossipbook.book.snapshot import decode_market
from gossipbook.finality.replica.replica import checkpoints_of
from gossipbook.genesis import time_at

KEYS = [gb.Keypair.from_seed(bytes([number + 1]) * 32) for number in range(4)]
IDS = [key.peer_id for key in KEYS]
SELLER, BUYER, HEIR = 1, 2, 3
CPU = gb.Market("CPU/*", every=timedelta(seconds=30), ahead=2, funds=gb.Funds(5, 50))
"""It keeps the accounts of six slots."""


@pytest.mark.long
def test_peers_agree_with_the_reference_on_checkpoints_and_a_replaced_key():
    genesis = gb.Genesis("slots", [CPU], IDS[:3], witnesses=IDS[:1], checkpoint_every=1)
    cluster = gb.sim.Cluster(genesis, peers=3, keypairs=KEYS)
    cluster.run_for(2)
    for _ in range(8):
        cluster.run_for(29)
        slot = CPU.slot(time_at(cluster.peers[0].running.local_ms), 1)
        for index, side, quantity in (SELLER, "sell", 3), (BUYER, "buy", 2):
            cluster.peers[index].place(gb.LimitOrder(slot, side, price=9, quantity=quantity))
            cluster.run_for(0.5)
    cluster.crash(SELLER)
    cluster.approve(0, gb.Replace(IDS[SELLER], IDS[HEIR]))
    cluster.run_for(1)
    assert cluster.join() == HEIR
    cluster.run_for(8)
    heir = cluster.peers[HEIR]
    assert heir.available(slot) == gb.Funds(3, 68)
    (part,) = checkpoints_of(heir.replica)[-1].market_parts
    kept = decode_market(part).slots.values()
    assert [{*authors} for authors in kept] == [{IDS[BUYER], IDS[HEIR]}] * 6
    for _ in range(3):  # the twelve accounts make the interval longer than these steps
        heir.place(gb.LimitOrder(slot, "sell", price=9, quantity=1))
        cluster.run_for(0.5)
    cluster.run_until_converged()
    judge(cluster)
