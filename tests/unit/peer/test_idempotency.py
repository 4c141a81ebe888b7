"""Idempotency: ``submit`` with a ``client_id`` can be retried, whatever the first attempt did."""

from contextlib import AbstractAsyncContextManager
from functools import partial
from pathlib import Path

import pytest
import trio
from support.scenario import limit
from support.trio_peers import at_address, keypair
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook import testing

pytestmark = virtual_time

SEALED = gb.Genesis(
    "repeated", [gb.Market("ONE")], witnesses=[keypair(1).peer_id], checkpoint_every=8
)
EQUAL = gb.Genesis("repeated", [gb.Market("ONE")])


async def test_retried_submission_places_nothing_and_returns_the_original_receipts() -> None:
    async with gb.open_peer(SEALED, keypair(1)) as peer:
        first = await peer.submit([limit("sell"), limit("buy", 50)], client_id=5)
        other = await peer.submit(limit("buy", 51), client_id=6)
        assert await peer.submit([limit("sell"), limit("buy", 50)], client_id=5) == first
        assert await peer.submit(limit("buy", 51), client_id=6) == other
        assert (peer.entry_count, len(peer.orders())) == (2, 3)
        assert await peer.receipts(5) == first
        assert await peer.receipts(7) == [], "never submitted"


async def test_client_id_cannot_be_reused_for_other_commands() -> None:
    async with gb.open_peer(SEALED, keypair(1)) as peer:
        await peer.submit(limit("buy", 50), client_id=1)
        for other in (limit("buy", 51), [limit("buy", 50)] * 2):
            with pytest.raises(
                gb.UsageError, match="client_id=1 was already used for different commands"
            ):
                await peer.submit(other, client_id=1)
        assert len(peer.orders()) == 1


@pytest.mark.parametrize("genesis", [SEALED, EQUAL], ids=["host", "equal"])
async def test_highest_id_is_read_back_and_named_by_the_error_for_a_reused_one(genesis) -> None:
    async with gb.open_peer(genesis, keypair(1)) as peer:
        assert await peer.last_client_id() == 0
        await peer.submit(limit("buy", 50), client_id=3)
        await peer.submit(limit("buy", 51), client_id=8)
        await peer.submit(limit("buy", 52))
        assert await peer.last_client_id() == 8
        with pytest.raises(gb.UsageError, match="above this key's highest, 8"):
            await peer.submit(limit("buy", 53), client_id=3)


async def test_unused_lower_id_is_refused_before_and_after_pruning() -> None:
    async with gb.open_peer(SEALED, keypair(1)) as peer:
        receipt = await peer.submit(limit("buy", 50), client_id=8)
        with pytest.raises(gb.ClientIdTooOld, match=r"client_id=7 is unused.* above 8"):
            await peer.submit(limit("buy", 51), client_id=7, retry=True)
        assert await peer.receipts(7) == []
        await trade_until_pruned(peer, receipt.command_id.seq)
        with pytest.raises(gb.ClientIdTooOld, match="above 8"):
            await peer.submit(limit("buy", 51), client_id=7)
        assert len(peer.orders()) == 1


async def test_equal_peer_accepts_an_unused_lower_id() -> None:
    async with gb.open_peer(EQUAL, keypair(1)) as peer:
        await peer.submit(limit("buy", 50), client_id=8)
        await peer.submit(limit("buy", 51), client_id=7)
        assert (len(peer.orders()), await peer.last_client_id()) == (2, 8)


async def test_unused_lower_id_is_refused_at_once_after_a_lost_store() -> None:
    network = gb.MemoryNetwork()
    async with at_address(network, 1, "wendy", genesis=SEALED, alone=True):
        async with at_address(network, 2, "alice", "wendy", genesis=SEALED) as alice:
            await alice.place(limit("buy", 50), client_id=8)
        async with at_address(network, 2, "alice", "wendy", genesis=SEALED) as alice:
            with pytest.raises(gb.ClientIdTooOld, match="client_id=7 is unused"):
                await alice.submit(limit("buy", 51), client_id=7, retry=True)


async def test_call_that_a_later_one_overtakes_after_a_failed_write_is_still_placed() -> None:
    async with testing.open_cluster(EQUAL, 2, witnesses=1) as cluster:
        peer = cluster.peers[1]
        await peer.place(limit("buy", 50))
        cluster.set_store_failing(1, True)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(peer.submit, limit("buy", 51), client_id=1, retry=True))
            await trio.sleep(0.1)
            cluster.set_store_failing(1, False)
            await peer.submit(limit("buy", 52), client_id=2, retry=True)
        (first,), (second,) = await peer.receipts(1), await peer.receipts(2)
        assert second.command_id.seq < first.command_id.seq


@pytest.mark.parametrize("client_id", [0, -1, 1.5, "7.0", "07", "0", True, 1 << 63])
async def test_invalid_client_id_raises_with_an_example(client_id: object) -> None:
    async with gb.open_peer(SEALED, keypair(1)) as peer:
        for call in (peer.submit(limit(), client_id=client_id), peer.receipts(client_id)):  # type: ignore[arg-type, call-overload]
            with pytest.raises(gb.UsageError, match="give a positive integer"):
                await call
        assert peer.entry_count == 0


async def trade_until_pruned(peer: gb.Peer, seq: int) -> None:
    """Trade until the peer has pruned its own entry with this sequence number."""
    while peer.replica.logs[peer.peer_id].first <= seq:
        receipts = await peer.submit([limit("sell", 100), limit("buy", 100)])
        await peer.wait_until_final(receipts[-1])


async def test_pruning_keeps_the_latest_client_id_and_those_of_open_orders(
    tmp_path: Path,
) -> None:
    pair, alone = [limit("buy", 1), limit("buy", 2)], limit("buy", 3)
    latest = gb.LimitOrder("ONE", "sell", price=900, quantity=1, time_in_force="ioc")
    store = tmp_path / "store"
    async with gb.open_peer(SEALED, keypair(1), store=store, alone=True) as peer:
        first = await peer.submit(pair, client_id=2)
        gone = await peer.submit(alone, client_id=3)
        await peer.submit([gb.CancelOrder(gone.order_id), gb.CancelOrder(first[0].order_id)])
        last = await peer.submit(latest, client_id=9)
        await trade_until_pruned(peer, last.command_id.seq)
        count = peer.entry_count
    async with gb.open_peer(SEALED, keypair(1), store=store) as peer:
        again = await peer.submit(pair, client_id=2)
        assert [receipt.command_id for receipt in again] == [
            receipt.command_id for receipt in first
        ]
        assert all(peer.is_final(receipt) for receipt in again)
        known = await peer.receipts(2)
        assert [receipt.order_id for receipt in known] == [receipt.order_id for receipt in first]
        assert (await peer.submit(latest, client_id=9)).command_id == last.command_id
        for client_id in (1, 3, 8):
            with pytest.raises(gb.ClientIdTooOld, match="only ids after 9"):
                await peer.submit(alone, client_id=client_id)
        with pytest.raises(gb.UsageError, match="already used for different commands"):
            await peer.submit(alone, client_id=2)
        assert peer.entry_count == count, "nothing of this was placed"


@pytest.mark.parametrize("price", [1, 100], ids=["rests", "was filled"])
async def test_client_id_cannot_be_reused_in_another_market_after_a_checkpoint(price: int) -> None:
    genesis = gb.Genesis(
        "two",
        [gb.Market("ONE"), gb.Market("TWO")],
        witnesses=[keypair(1).peer_id],
        checkpoint_every=8,
    )
    async with gb.open_peer(genesis, keypair(1)) as peer:
        first = await peer.submit(limit("buy", price), client_id=1)
        await trade_until_pruned(peer, first.command_id.seq)
        elsewhere = gb.LimitOrder("TWO", "buy", price=price, quantity=1)
        with pytest.raises(
            gb.UsageError, match="client_id=1 was already used for different commands"
        ):
            await peer.submit(elsewhere, client_id=1)
        assert (await peer.submit(limit("buy", price), client_id=1)).order_id == first.order_id


async def test_looking_up_receipts_of_a_pruned_submission_raises_an_error() -> None:
    network, key = gb.MemoryNetwork(), keypair(2)
    order = gb.LimitOrder("ONE", "sell", price=900, quantity=1, time_in_force="ioc")

    def open_alice() -> AbstractAsyncContextManager[gb.Peer]:
        return gb.open_peer(SEALED, key, transport=network.transport("alice"), bootstrap=["wendy"])

    async with gb.open_peer(SEALED, keypair(1), transport=network.transport("wendy")) as wendy:
        async with open_alice() as alice:
            placed = await alice.place(order, client_id=9)
        while wendy.replica.logs[key.peer_id].first == 0:
            await wendy.place([limit("sell", 100), limit("buy", 100)])
        async with open_alice() as alice:  # without her store
            with pytest.raises(gb.ClientIdTooOld, match="client_id=9 was submitted"):
                await alice.receipts(9)
            assert await alice.receipts(10) == [], "never submitted"
            again = await alice.submit(order, client_id=9)
            assert again.command_id == placed.receipt.command_id
