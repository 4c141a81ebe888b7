"""What users see of members that change and of history that is forgotten."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import trio
from support.scenario import limit
from support.trio_peers import keypair, linked_peers, told_so_far
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = virtual_time

ALICE, BOB, CAROL, DAVE = (keypair(number).peer_id for number in (1, 2, 3, 4))
CLUB = gb.Genesis("club", [gb.Market("ONE")], [ALICE, BOB], witnesses=[ALICE], checkpoint_every=6)


def opening(number: int, network: gb.MemoryNetwork, **options: Any) -> Any:
    """A peer of the club that joins where Alice is."""
    transport = network.transport(f"peer {number}")
    return gb.open_peer(CLUB, keypair(number), transport=transport, bootstrap=["0"], **options)


async def trade(peer: gb.Peer, count: int = 12) -> None:
    """So many times an order that rests at 90, one at 100, and one that takes the latter; each is
    final before the next comes, so there is a checkpoint every few."""
    for _ in range(count):
        orders = limit("buy", 90), limit("sell", 100), limit("buy", 100)
        receipts = await peer.submit(orders)
        await peer.wait_until_final(receipts[-1])


def forgotten(peer: gb.Peer) -> int:
    """Up to which seal the peer has dropped everything."""
    peer.book("ONE")
    return peer.replica.checkpoints[0].number


# ------------------------------------------------------------------ members


async def test_who_is_not_admitted_in_time_is_told_what_is_missing() -> None:
    network = gb.MemoryNetwork()
    async with linked_peers(1, genesis=CLUB, network=network), opening(4, network) as dave:
        with pytest.raises(gb.NotAMember, match="once enough witnesses have approved"):
            await dave.submit(limit())


# ------------------------------------------------------------------ what stores keep


@pytest.mark.parametrize("keep", ["recent", "all"])
async def test_a_store_keeps_what_it_is_told_to_and_gives_the_same_books(
    keep: Any, tmp_path: Path
) -> None:
    path = tmp_path / "peer.db"
    async with gb.open_peer(CLUB, keypair(1), store=path, keep=keep, alone=True) as peer:
        await trade(peer)
        assert forgotten(peer), "in memory it is gone either way"
        root, checkpoint, trades = peer.root, peer.checkpoint, peer.trades("ONE")
    with closing(sqlite3.connect(path)) as connection:
        seqs = [seq for (seq,) in connection.execute("SELECT seq FROM entries ORDER BY seq")]
    assert seqs == list(range(seqs[0], 12)) and (seqs[0] == 0) == (keep == "all")
    async with gb.open_peer(CLUB, keypair(1), store=path, keep=keep) as again:
        assert (again.root, again.checkpoint) == (root, checkpoint)
        assert again.trades("ONE")[-len(trades) :] == trades
        await trade(again, 1)


# ------------------------------------------------------------------ going on from a checkpoint


async def test_a_newcomer_joins_at_the_checkpoint_that_it_was_told() -> None:
    network = gb.MemoryNetwork()
    async with linked_peers(1, genesis=CLUB, network=network) as (alice,):
        await trade(alice)
        async with opening(2, network, checkpoint=alice.checkpoint) as bob:
            with trio.fail_after(5):
                await gb.wait_until_equal([alice, bob])
            assert bob.checkpoint == alice.checkpoint and forgotten(bob)


async def test_a_newcomer_that_was_told_another_root_believes_nobody() -> None:
    network = gb.MemoryNetwork()
    async with linked_peers(1, genesis=CLUB, network=network) as (alice,):
        await trade(alice)
        number, _, _ = (alice.checkpoint or "").partition(":")
        async with opening(2, network, checkpoint=f"{number}:{'0' * 64}") as bob:
            await trio.sleep(10)
            assert not bob.caught_up and bob.entry_count == 0 and not forgotten(bob)
    with pytest.raises(gb.UsageError, match="a number, a colon and 64 hex digits"):
        async with opening(2, network, checkpoint=number):
            pass


async def test_history_begins_with_what_rested_when_the_peer_came() -> None:
    network = gb.MemoryNetwork()
    async with linked_peers(1, genesis=CLUB, network=network) as (alice,):
        await trade(alice)
        async with opening(2, network) as bob:
            await gb.wait_until_equal([alice, bob])
            async with bob.subscribe("ONE") as updates:
                (first,) = await told_so_far(updates)
            carried = [event for event in first.events if isinstance(event, gb.Carried)]
            assert carried and first.events[: len(carried)] == tuple(carried)
            assert {(event.side, event.price, event.quantity) for event in carried} == {
                ("buy", 90, 1)
            }
            known = bob.trades("ONE")
            assert len(known) == 12 - len(carried), "of the trades only those since then"
            assert known == alice.trades("ONE")[-len(known) :]
