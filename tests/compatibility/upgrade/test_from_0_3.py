"""A network of 0.3 is upgraded with the same stores: stop, install, start."""

import json
from contextlib import asynccontextmanager
from datetime import timedelta
from pathlib import Path
from types import ModuleType, SimpleNamespace

import pytest
import trio
from compatibility.released.stores import command
from compatibility.upgrade.mixed_network import (
    KEYS,
    NAMES,
    RELEASE_0_3,
    RELEASE_0_4,
    RELEASE_0_6,
    MixedNetwork,
    mixed_network,
)
from support.trio_peers import until
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = [pytest.mark.long, virtual_time]

RELEASE = RELEASE_0_3
WITNESSES, QUORUM = NAMES[:4], NAMES[:3]
JAM = gb.Market("JAM")
FINER_TEA = gb.Market("TEA", tick_size="0.5", lot_size="0.1")


async def begin_with_history(network: MixedNetwork, *names: str) -> None:
    """Run 0.3 until two trades are pruned, and a third follows the latest checkpoint."""
    await network.start(network.old, *names)
    await network.trade("alice", "bob")
    await network.trade("bob", "alice", "12", "3")
    await network.pass_checkpoints("alice", 3)
    await network.trade("alice", "bob", "11", "2")


# ------------------------------------------------------------------ activation


async def test_upgraded_quorum_activates_and_the_others_follow(
    old: ModuleType, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path) as network:
        await begin_with_history(network, *NAMES[:5])
        await network.stop(*QUORUM)
        sold = await network["erin"].submit(network.order("erin", "sell", 9, 2, "TEA"))
        await network.upgrade(*QUORUM)
        await network.until_active()
        await network.trade("alice", "bob")
        await network.pass_checkpoints("alice", 4)

        await network.start(gb, "dave", "erin", "frank")
        await until(lambda: network["alice"].book("TEA").best_ask is not None, "the ask arrives")
        await network.stop("carol")  # so that Dave has to vote
        bought = await network.place("alice", "buy", 9, 2)
        network.traded.append((str(sold.order_id), str(bought.order.order_id), 9, 2))
        assert await network.check_settlement() == 2


@pytest.mark.release
async def test_witness_that_missed_the_pruned_trades_takes_part_in_activation(
    old: ModuleType, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path, loss=0.05) as network:
        await network.start(old, *WITNESSES)
        await network.trade("dave", "carol")
        await network.stop("dave")
        await begin_with_history(network)
        await network.upgrade("alice", "bob", "dave", "erin")
        await network.until_active(within_s=20)
        assert await network.check_settlement() == 3


@pytest.mark.release
async def test_pending_approvals_of_the_old_version_count_after_the_upgrade(
    old: ModuleType, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path) as network:
        await network.start(old, *WITNESSES)
        await network.list_market(["alice", "bob"], "JAM")
        await network.trade("alice", "bob")
        await network.upgrade("alice", "carol", "dave")
        await network.pass_checkpoints("carol", 4)
        await network.start(gb, "bob")
        expected = [(JAM, (KEYS["alice"], KEYS["bob"]), 1)]
        await until(lambda: list(network["carol"].listings) == expected, "both approvals count")
        await network.list_market(["carol"], "JAM")
        await network.until_listed(JAM)
        await network.pass_checkpoints("carol", 2)
        assert not network["carol"].listings


# ------------------------------------------------------------------ a listing by 0.3


class UsersStore:
    """The data of a SQLite store, behind no more than the documented interface."""

    def __init__(self, path: Path) -> None:
        self._store = gb.SqliteStore(path)

    @asynccontextmanager
    async def open(self, genesis, peer_id):
        async with self._store.open(genesis, peer_id) as opened:
            yield SimpleNamespace(stored=opened.stored, write=opened.write)


@pytest.mark.release
async def test_store_that_ends_at_a_listing_by_the_old_version_moves_to_the_next_network(
    old: ModuleType, package_of, tmp_path: Path
) -> None:
    """Dave and Erin run 0.6, and store the seal, which reaches them through Frank's 0.4."""
    async with mixed_network(old, tmp_path) as network:
        await begin_with_history(network, *WITNESSES)
        await network.start(package_of(RELEASE_0_4), "frank")
        await network.start(package_of(RELEASE_0_6), "erin")
        await network.start(package_of(RELEASE_0_6), "dave")
        await network.trade("dave", "erin")
        await network.list_market(QUORUM, "JAM")
        await until(lambda: len(network["alice"].genesis.markets) == 3, "0.3 has continued")
        await trio.sleep(2)
        for name in ("dave", "erin"):
            with pytest.raises(gb.PeerClosed, match="restart this peer with the same store"):
                await network.place(name, "buy", 1)

        next_id = network["alice"].genesis.network_id
        await network.stop(*network.running)
        genesis, key = gb.Genesis.load(network.file), gb.Keypair.from_seed(bytes([5]) * 32)
        with pytest.raises(gb.StoreError, match=r"cannot follow.*that network's file and a new"):
            async with gb.open_peer(genesis, key, store=UsersStore(network.store_of("erin"))):
                pass

        await network.start(gb, "dave")
        assert network["dave"].genesis.network_id == next_id
        await network.start(gb, *QUORUM)
        await network.list_market(QUORUM, "TEA", tick_size="0.5", lot_size="0.1")
        await network.until_listed(FINER_TEA)
        await network.trade("alice", "dave", "10.5", "0.1")
        assert await network.check_settlement() == 4


# ------------------------------------------------------------------ the history before activation


@pytest.mark.release
async def test_ledger_begins_at_the_checkpoint_before_activation(
    old: ModuleType, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path, witnesses=1) as network:
        await network.start(old, "alice", "bob", keep="all")
        await network.trade("alice", "bob")
        await network.trade("bob", "alice", "12", "3")
        early = network["alice"].trades("TEA")[0].time
        await network.pass_checkpoints("alice", 3)
        await trio.sleep(3)
        await network.trade("alice", "bob", "11", "2")
        await network.upgrade("alice", "bob", keep="all")
        await network.list_market(["alice"], "TEA", tick_size="0.5", lot_size="0.1")
        await network.until_listed(FINER_TEA)
        await network.trade("bob", "alice", "10.5", "0.1")
        await network.pass_checkpoints("alice", 3)
        await network.start(gb, "carol")
        assert await network.check_settlement() == 2

        carol = network["carol"]
        page = await carol.ledger("TEA")
        assert early < page.begins < page[0].time and page.next == 4
        assert await carol.ledger("TEA", 2) == page
        assert await carol.ledger("TEA", after=page.begins + timedelta(seconds=1)) == page
        for earlier in ({"start": 1}, {"after": early}, {"before": page.begins}):
            with pytest.raises(gb.HistoryForgotten, match=r"begins with trade 2.*activation"):
                await carol.ledger("TEA", **earlier)
        root = carol.root.hex()

    archive, tape, trades = network.store_of("bob"), tmp_path / "tape", tmp_path / "trades.csv"
    for store in (archive, network.store_of("carol")):
        audit = json.loads(command("audit", store, "--json"))
        assert (audit["sound"], audit["book_root"]) == (True, root)
    command("record", archive, "--output", tape)
    replayed = json.loads(command("replay", tape, "--json", "--trades", trades))
    assert (replayed["ok"], replayed["book_root"]) == (True, root)
    assert len(trades.read_text().splitlines()) == 1 + len(network.traded)
