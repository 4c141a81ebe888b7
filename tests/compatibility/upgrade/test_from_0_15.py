"""Peers of 0.15 and of this version exchange nothing, and their orders merge after the upgrade.

The memory network is that of 0.15. Like a user's transport, it compares no versions.
"""

import logging
from pathlib import Path

import pytest
import trio
from compatibility.upgrade.mixed_network import NAMES, RELEASE_0_15, fills, mixed_network
from support.trio_peers import keypair, until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.gossip.framework.interface import OTHER_RELEASE

pytestmark = [pytest.mark.long, virtual_time]

RELEASE = RELEASE_0_15
PAIR, WITNESSES, QUORUM = NAMES[:2], NAMES[:4], NAMES[:3]
APART_S = 150
"""Longer than two bans by 0.15, and than any backoff takes to reach its limit."""


def warned_places(caplog):
    records = [record for record in caplog.records if OTHER_RELEASE in record.message]
    return sorted(record.address for record in records if record.levelno == logging.WARNING)


def received_count(peer):
    """Return the number of messages that a peer has decoded."""
    return sum(peer.running.statistics.received_count.values())


async def submit(network, name, side, price):
    """Submit an order, later than any before, and return its id."""
    await trio.sleep(0.1)
    return str((await network[name].submit(network.order(name, side, price, 1, "TEA"))).order_id)


@pytest.mark.parametrize("loss", [0, 0.3])
@pytest.mark.parametrize(("undialable", "place"), [("alice", "bob"), ("bob", "peer 8139770e")])
@pytest.mark.release
async def test_orders_of_both_sides_merge_without_witnesses(
    old, tmp_path, caplog, undialable, place, loss
):
    async with mixed_network(old, tmp_path, members=PAIR, witnesses=0, loss=loss) as network:
        network.transport.set_dialable(undialable, False)
        await network.start(old, *PAIR)
        await network.start(gb, "alice")
        sold, bought = (
            await submit(network, "alice", "sell", 9),
            await submit(network, "bob", "buy", 9),
        )
        before = received_count(network["bob"])
        await trio.sleep(APART_S)
        assert warned_places(caplog) == [place]
        assert [network[name].entry_count for name in PAIR] == [1, 1]
        assert [received_count(network[name]) for name in PAIR] == [0, before]

        await network.start(gb, "bob")
        await until(network["alice"].peers, "the upgraded peer is linked", within_s=3)
        await network.until_all(lambda peer: fills(peer.trades("TEA")) == [(sold, bought, 9, 1)])


@pytest.mark.release
async def test_quorum_of_upgraded_witnesses_finalizes_and_the_last_catches_up(old, tmp_path):
    async with mixed_network(old, tmp_path, members=WITNESSES, loss=0.05) as network:
        await network.start(old, *WITNESSES)
        await network.trade("alice", "dave")
        await network.pass_checkpoints("alice", 2)
        await network.trade("carol", "bob", "12")
        await network.check_settlement()

        await network.start(gb, *PAIR)  # neither side has a quorum now
        sold, bought = (
            await submit(network, "alice", "sell", 9),
            await submit(network, "carol", "buy", 9),
        )
        await trio.sleep(20)
        for name in WITNESSES:
            assert fills(await network[name].ledger("TEA")) == network.traded

        await network.start(gb, "carol")
        network.traded.append((sold, bought, 9, 1))
        sold = await submit(network, "dave", "sell", 8)
        with trio.fail_after(15):
            await network.trade("bob", "carol")
        await network.pass_checkpoints("alice", 3)
        assert fills(await network["dave"].ledger("TEA")) == network.traded[:2]

        await network.start(gb, "dave", alone=None)
        await until(lambda: network["bob"].book("TEA").best_ask is not None, "the ask arrives")
        await network.stop("carol")  # so that Dave has to vote
        bought = await network.place("bob", "buy", 8)
        network.traded.append((sold, str(bought.order.order_id), 8, 1))
        assert await network.check_settlement() == 0


@pytest.mark.release
async def test_trades_that_the_old_quorum_finalizes_meanwhile_stay(old, tmp_path):
    async with mixed_network(old, tmp_path, members=WITNESSES) as network:
        await network.start(old, *WITNESSES)
        await network.start(gb, "dave")
        sold = await submit(network, "dave", "sell", 9)  # a better price, which comes too late
        await network.trade("alice", "bob")
        await network.pass_checkpoints("alice", 3)
        await network.start(gb, *QUORUM)
        await until(lambda: network["bob"].book("TEA").best_ask is not None, "the ask arrives")
        bought = await network.place("bob", "buy", 9)
        network.traded.append((sold, str(bought.order.order_id), 9, 1))
        assert await network.check_settlement() == 0


async def test_intact_store_with_only_old_contacts_orders_alone(old, tmp_path: Path):
    async with mixed_network(old, tmp_path, members=PAIR, witnesses=0) as network:
        await network.start(old, *PAIR)
        await submit(network, "alice", "sell", 9)
        await until(lambda: network["bob"].entry_count == 1, "Bob has the order")
        await network.stop("alice")
        async with gb.open_peer(
            gb.Genesis.load(network.file),
            keypair(1),
            store=network.store_of("alice"),
            transport=network.transport.transport("alice"),
            bootstrap=["bob"],
        ) as alice:
            await alice.submit(gb.LimitOrder("TEA", "sell", price=10, quantity=1))
            assert not alice.caught_up
            await network.start(gb, "bob")
            await until(lambda: network["bob"].entry_count == 2, "Bob has both orders")


async def test_lost_store_with_only_old_contacts_signs_nothing_and_names_the_cause(old, tmp_path):
    async with mixed_network(old, tmp_path, members=PAIR, witnesses=0) as network:
        await network.start(old, *PAIR)
        await submit(network, "alice", "sell", 9)
        await until(lambda: network["bob"].entry_count == 1, "Bob has the order")
        await network.stop("alice")
        async with gb.open_peer(
            gb.Genesis.load(network.file),
            keypair(1),
            store=tmp_path / "new.db",
            transport=network.transport.transport("alice"),
            bootstrap=["bob"],
            rejoin=True,
        ) as alice:
            order = gb.LimitOrder("TEA", "sell", price=10, quantity=1)
            for _ in range(3):
                await trio.sleep(APART_S / 3)
                await until(lambda: not alice.peers(), "no dial is under way")
                assert f"{OTHER_RELEASE}. This peer keeps trying" in str(alice.submit_obstacle)
            with pytest.raises(gb.OwnHeadUnconfirmed):
                await alice.submit(order)
            assert not alice.caught_up
            await network.start(gb, "bob")
            await alice.submit(order)
            assert alice.entry_count == 2


@pytest.mark.parametrize("store", ["lost", None])
@pytest.mark.release
async def test_peer_without_its_log_awaits_the_upgrade_of_a_named_holder(old, tmp_path, store):
    """Carol was upgraded first, and would confirm a log that lacks Alice's second order."""
    async with mixed_network(old, tmp_path, members=NAMES[:3], witnesses=0) as network:
        await network.start(old, *NAMES[:3])
        await submit(network, "alice", "sell", 9)
        await network.until_all(lambda peer: peer.entry_count == 1)
        await network.start(gb, "carol")
        await submit(network, "alice", "sell", 10)
        await until(lambda: network["bob"].entry_count == 2, "Bob has the order")
        await network.stop("alice")
        async with gb.open_peer(
            gb.Genesis.load(network.file),
            keypair(1),
            store=store and tmp_path / "new.db",
            transport=network.transport.transport("alice"),
            bootstrap=["bob", "carol"],
            rejoin=store == "lost",
        ) as alice:
            order = gb.LimitOrder("TEA", "sell", price=11, quantity=1)
            await trio.sleep(APART_S)
            await network.stop("bob")
            await trio.sleep(APART_S)
            with pytest.raises(gb.OwnHeadUnconfirmed, match="upgrade and start the one at bob"):
                await alice.submit(order)
            await network.start(gb, "bob")
            await until(lambda: alice.can_submit, "Alice can sign", within_s=45)
            await alice.submit(order)
            assert alice.entry_count == 3


@pytest.mark.release
async def test_recovering_sole_witness_awaits_the_upgrade_of_a_named_member(old, tmp_path):
    """Only Bob has her last seal, which covers no entry of hers."""
    async with mixed_network(old, tmp_path, members=NAMES[:3], witnesses=1) as network:
        await network.start(old, *NAMES[:3])
        sold = await network.place("bob", "sell", 11)
        await trio.sleep(2)
        await network.start(gb, "carol")
        await network.place("bob", "buy", 11)
        await trio.sleep(2)
        (final,) = fills(await network["bob"].ledger("TEA"))
        assert final[0] == str(sold.order.order_id)
        await network.stop("alice")
        async with gb.open_peer(
            gb.Genesis.load(network.file),
            keypair(1),
            store=tmp_path / "new.db",
            transport=network.transport.transport("alice"),
            bootstrap=["bob", "carol"],
            rejoin=True,
        ) as alice:
            await submit(network, "carol", "buy", 11)
            await trio.sleep(APART_S)
            assert not await network["carol"].ledger("TEA")
            await network.start(gb, "bob")
            await network.place("carol", "buy", 1)
            for peer in (alice, network["bob"], network["carol"]):
                assert fills(await peer.ledger("TEA")) == [final]
