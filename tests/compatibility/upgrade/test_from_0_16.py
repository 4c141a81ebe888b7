"""Peers of 0.16 do not link to this version, so all members of a network upgrade together."""

from datetime import timedelta

import pytest
import trio
from compatibility.upgrade.mixed_network import KEYS, NAMES, RELEASE_0_16, mixed_network
from support.trio_peers import keypair
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = [pytest.mark.long, virtual_time]

RELEASE = RELEASE_0_16
PAIR, WITNESSES = NAMES[:2], NAMES[:4]
HOUR = timedelta(hours=1)
EQUAL_PEERS = {"members": PAIR, "witnesses": 0, "checkpoint_every": 16_384}


async def test_trades_become_final_after_the_upgrade_and_0_16_refuses_the_stores(old, tmp_path):
    async with mixed_network(old, tmp_path, members=WITNESSES) as network:
        await network.start(old, *WITNESSES)
        await network.trade("alice", "dave")
        await network.pass_checkpoints("alice", 2)
        await network.upgrade(*WITNESSES)
        await network.trade("alice", "dave")
        assert await network.check_settlement() == 0
        await network.stop("alice")
        with pytest.raises(old.StoreError, match="another version"):
            await network.start(old, "alice")


async def bid_after_lost_store(network, version, expires):
    """Alice starts alone without a store, bids as call 1, and hands her entry to Bob."""
    await network.stop(*network.running)
    for path in network.folder.glob("alice.db*"):
        path.unlink()
    await network.start(version, "alice")
    order = version.LimitOrder("TEA", "buy", price=5, quantity=1, expires=expires)
    receipt = await network["alice"].submit(order, client_id=1)
    await network.start(version, "bob")
    await trio.sleep(10)
    return network["bob"].order(receipt.order_id)


async def test_calls_of_0_16_keep_their_outcomes_and_their_repeats(old, tmp_path):
    async with mixed_network(old, tmp_path, **EQUAL_PEERS) as network:
        assert (await bid_after_lost_store(network, old, HOUR)).state == "open"
        assert (await bid_after_lost_store(network, old, None)).reason == "repeated"
        root = network["bob"].root
        await network.upgrade("bob")
        assert network["bob"].root == root
        assert (await bid_after_lost_store(network, gb, HOUR)).reason == "repeated"


async def test_continuation_of_0_16_is_computed_again_with_its_id(old, tmp_path):
    async with mixed_network(old, tmp_path, **EQUAL_PEERS) as network:
        original = await bid_after_lost_store(network, old, None)
        await bid_after_lost_store(network, old, None)
        await network.stop(*PAIR)
        terms = old.Genesis.load(network.file).changed(witnesses=[KEYS["alice"]])
        file = tmp_path / "next.network"
        old.continue_network(network.store_of("alice"), file, terms)
    store, transport = network.store_of("bob"), gb.MemoryNetwork().transport("bob")
    async with gb.open_peer(
        gb.Genesis.load(file), keypair(2), store=store, transport=transport
    ) as bob:
        assert bob.order(str(original.order_id)).state == "open"  # with no link to fetch it
