"""Membership, pruning and state sync, as seen through the public API."""

import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import trio
from support.scenario import limit
from support.trio_peers import drain_events, keypair, linked_peers
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = virtual_time

ALICE, BOB, CAROL, DAVE = (keypair(number).peer_id for number in (1, 2, 3, 4))
CLUB = gb.Genesis("club", [gb.Market("ONE")], [ALICE, BOB], witnesses=[ALICE], checkpoint_every=6)


def opening(number: int, network: gb.MemoryNetwork, **options: Any) -> Any:
    """Open a peer of the ``CLUB`` network, with Alice as its bootstrap peer."""
    transport = network.transport(f"peer {number}")
    return gb.open_peer(CLUB, keypair(number), transport=transport, bootstrap=["0"], **options)


async def trade(peer: gb.Peer, count: int = 12) -> None:
    """Run ``count`` turns of a resting bid at 90, an ask at 100, and a bid that takes the ask.
    Each turn is final before the next starts, so a checkpoint is made every few turns.
    """
    for _ in range(count):
        orders = limit("buy", 90), limit("sell", 100), limit("buy", 100)
        receipts = await peer.submit(orders)
        await peer.wait_until_final(receipts[-1])


def pruned_up_to(peer: gb.Peer) -> int:
    """Return the number of the seal up to which the peer has pruned its history."""
    peer.book("ONE")
    return peer.replica.checkpoints[0].number


# ------------------------------------------------------------------ members


async def test_submit_before_admission_raises_not_a_member() -> None:
    network = gb.MemoryNetwork()
    async with linked_peers(1, genesis=CLUB, network=network), opening(4, network) as dave:
        with pytest.raises(gb.NotAMember, match="once enough witnesses have approved"):
            await dave.submit(limit())


# ------------------------------------------------------------------ store retention


@pytest.mark.long
@pytest.mark.parametrize("keep", ["recent", "all"])
async def test_keep_option_affects_disk_pruning_and_leaves_books_unchanged(
    keep: Any, tmp_path: Path
) -> None:
    path = tmp_path / "peer.db"
    async with gb.open_peer(CLUB, keypair(1), store=path, keep=keep, alone=True) as peer:
        await trade(peer)
        assert pruned_up_to(peer), "memory is pruned in both modes"
        root, checkpoint, trades = peer.root, peer.checkpoint, peer.trades("ONE")
    with closing(sqlite3.connect(path)) as connection:
        seqs = [seq for (seq,) in connection.execute("SELECT seq FROM entries ORDER BY seq")]
    assert seqs == list(range(seqs[0], 12)) and (seqs[0] == 0) == (keep == "all")
    async with gb.open_peer(CLUB, keypair(1), store=path, keep=keep) as again:
        assert (again.root, again.checkpoint) == (root, checkpoint)
        assert again.trades("ONE")[-len(trades) :] == trades
        await trade(again, 1)


# ------------------------------------------------------------------ state sync


async def test_new_peer_syncs_from_a_trusted_checkpoint() -> None:
    network = gb.MemoryNetwork()
    async with linked_peers(1, genesis=CLUB, network=network) as (alice,):
        await trade(alice)
        async with opening(2, network, checkpoint=alice.checkpoint) as bob:
            with trio.fail_after(5):
                await gb.wait_until_equal([alice, bob])
            assert bob.checkpoint == alice.checkpoint and pruned_up_to(bob)


async def test_new_peer_rejects_history_that_conflicts_with_its_trusted_checkpoint() -> None:
    network = gb.MemoryNetwork()
    async with linked_peers(1, genesis=CLUB, network=network) as (alice,):
        await trade(alice)
        number, _, _ = (alice.checkpoint or "").partition(":")
        async with opening(2, network, checkpoint=f"{number}:{'0' * 64}") as bob:
            await trio.sleep(10)
            assert not bob.caught_up and bob.entry_count == 0 and not pruned_up_to(bob)
    with pytest.raises(gb.UsageError, match="a number, a colon and 64 hex digits"):
        async with opening(2, network, checkpoint=number):
            pass


async def test_history_after_state_sync_starts_with_the_checkpoints_orders() -> None:
    network = gb.MemoryNetwork()
    async with linked_peers(1, genesis=CLUB, network=network) as (alice,):
        await trade(alice)
        async with opening(2, network) as bob:
            await gb.wait_until_equal([alice, bob])
            async with bob.subscribe("ONE") as updates:
                (first,) = await drain_events(updates)
            carried = [event for event in first.events if isinstance(event, gb.Carried)]
            assert carried and first.events[: len(carried)] == tuple(carried)
            assert {(event.side, event.price, event.quantity) for event in carried} == {
                ("buy", 90, 1)
            }
            known = bob.trades("ONE")
            assert len(known) == 12 - len(carried), "only trades after the checkpoint"
            assert known == alice.trades("ONE")[-len(known) :]


async def test_trusted_checkpoint_that_contradicts_the_store_is_an_error() -> None:
    store = gb.MemoryStore()
    async with gb.open_peer(CLUB, keypair(1), store=store) as alice:
        await trade(alice, 3)
        old = alice.checkpoint
        await trade(alice)
        recent, first_retained = alice.checkpoint, pruned_up_to(alice)
    for right in (old, recent):
        async with gb.open_peer(CLUB, keypair(1), store=store, checkpoint=right):
            pass
        number = right.partition(":")[0]
        with pytest.raises(gb.UsageError, match=f"contradicts the store, which has {right}"):
            async with gb.open_peer(
                CLUB, keypair(1), store=store, checkpoint=f"{number}:{'0' * 64}"
            ):
                pass
    between = f"{first_retained + 1}:{'0' * 64}"
    with pytest.raises(gb.UsageError, match="which has no checkpoint after seal"):
        async with gb.open_peer(CLUB, keypair(1), store=store, checkpoint=between):
            pass


async def test_trusted_checkpoint_that_the_store_has_skipped_causes_a_warning(caplog) -> None:
    network, store = gb.MemoryNetwork(), gb.MemoryStore()
    async with linked_peers(1, genesis=CLUB, network=network) as (alice,):
        await trade(alice, 3)
        skipped = alice.checkpoint
        await trade(alice)
        async with opening(2, network, store=store) as bob:
            await gb.wait_until_equal([alice, bob])
        async with opening(2, network, store=store, checkpoint=alice.checkpoint):
            assert "was not checked" not in caplog.text
        async with opening(2, network, store=store, checkpoint=skipped):
            assert f"the trusted checkpoint {skipped} was not checked" in caplog.text


async def test_checkpoint_is_refused_without_witnesses():
    genesis, checkpoint = gb.Genesis("equal", [gb.Market("TEA")]), f"0:{'ab' * 32}"
    with pytest.raises(gb.UsageError, match="has no witnesses, and so no checkpoint"):
        async with gb.open_peer(genesis, gb.Keypair.generate(), checkpoint=checkpoint):
            pass
