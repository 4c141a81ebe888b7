"""A network of 0.3 is upgraded peer by peer, with the same stores and network file."""

from __future__ import annotations

import json
from datetime import timedelta
from pathlib import Path
from types import ModuleType

import pytest
import trio
from released.stores import command
from released.users_store import PickledStore
from support.trio_peers import until
from support.virtual_time import virtual_time
from upgrade.mixed_network import KEYS, NAMES, RELEASE_0_3, MixedNetwork, fills, mixed_network

import gossipbook as gb
from gossipbook.consensus import activation
from gossipbook.services import health

pytestmark = [pytest.mark.long, virtual_time]

RELEASE = RELEASE_0_3
WITNESSES, QUORUM = NAMES[:4], NAMES[:3]
JAM = gb.Market("JAM")
FINER_TEA = gb.Market("TEA", tick_size="0.5", lot_size="0.1")
QUIET_PERIOD_S = 8


@pytest.fixture
def short_quiet_period(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(activation, "QUIET_PERIOD_US", QUIET_PERIOD_S * 1_000_000)


async def begin_with_history(network: MixedNetwork, *names: str) -> None:
    """Run 0.3 until two trades are pruned, and a third follows the latest checkpoint."""
    await network.start(network.old, *names)
    await network.trade("alice", "bob")
    await network.trade("bob", "alice", "12", "3")
    await network.pass_checkpoints("alice", 3)
    await network.trade("alice", "bob", "11", "2")


def check_final_trades(network: MixedNetwork, name: str) -> None:
    assert set(fills(network[name].trades("TEA", final=True))) <= set(network.traded)


# ------------------------------------------------------------------ activation


@pytest.mark.usefixtures("short_quiet_period")
async def test_rolling_upgrade_activates_once_the_last_outdated_peer_is_upgraded(
    old: ModuleType, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path, loss=0.2) as network:
        await begin_with_history(network, *NAMES[:5])
        for name in WITNESSES:
            await network.start(gb, name)
            await network.trade(name, "erin")
            await network.pass_checkpoints("erin")
        await trio.sleep(QUIET_PERIOD_S + 2)
        await network.trade("erin", "alice")
        assert not network.is_active
        assert network["alice"].upgrade == gb.UpgradeStatus(False, (KEYS["erin"],), ())
        assert "must be upgraded: erin;" in health.warnings(network["alice"])["upgrade"]
        with pytest.raises(gb.HistoryForgotten):
            await network["alice"].ledger("TEA", 0)

        await network.start(gb, "erin")
        await trio.sleep(QUIET_PERIOD_S - 3)
        assert not network.is_active, "frank may still run 0.3"
        await network.until_active(within_s=20)
        await network.trade("erin", "dave")
        await network.pass_checkpoints("alice", 3)
        assert await network.check_settlement() == 7
        assert "upgrade" not in health.warnings(network["alice"])


async def test_upgrade_activates_at_once_when_all_members_are_upgraded(
    old: ModuleType, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path, witnesses=1) as network:
        await begin_with_history(network, *NAMES)
        await network.start(gb, *NAMES[:5])
        await network.trade("frank", "alice")
        assert not network.is_active
        await network.start(gb, "frank")
        await network.until_active()
        assert await network.check_settlement() == 2


async def test_upgrade_approvals_survive_absences_and_checkpoints(
    old: ModuleType, tmp_path: Path
) -> None:
    """Each witness approves, and is offline until its approval is pruned everywhere."""
    async with mixed_network(old, tmp_path) as network:
        await begin_with_history(network, *NAMES[:5])
        for name in ("bob", "carol"):
            await network.start(gb, name)
            await network[name].approve(gb.Upgrade())
            await network.trade(name, "erin")
            await network.stop(name)
            await network.pass_checkpoints("erin", 4)
            await network.start(gb, name)
            await network[name].wait_until_caught_up()
            await network.trade(name, "erin")
        await network.start(gb, "bob", "carol", "alice")
        ready = {KEYS["bob"], KEYS["carol"]}
        await until(lambda: set(network["alice"].upgrade.ready) == ready, "both are ready")
        assert not network.is_active
        await network["alice"].approve(gb.Upgrade())
        await network.until_active()
        await network.trade("alice", "bob")
        await network.check_settlement()


async def test_pending_approvals_of_the_old_version_count_after_the_upgrade(
    old: ModuleType, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path) as network:
        await network.start(old, *WITNESSES)
        await network.list_market(["alice", "bob"], "JAM")
        await network.trade("alice", "bob")
        await network.start(gb, "alice")
        await network.stop("bob")
        await network.pass_checkpoints("carol", 4)
        await network.start(gb, "bob", "carol")
        expected = [(JAM, (KEYS["alice"], KEYS["bob"]), 1)]
        await until(lambda: list(network["carol"].listings) == expected, "both approvals count")
        assert not network.is_active
        await network.list_market(["carol"], "JAM")
        await network.until_listed(JAM)
        await network.pass_checkpoints("carol", 2)
        assert not network["carol"].listings


# ------------------------------------------------------------------ outdated peers


async def test_outdated_peers_finalize_no_wrong_trades_and_catch_up_after_upgrading(
    old: ModuleType, tmp_path: Path
) -> None:
    """Dave is a witness, Erin a member, and Frank joins with 0.3 after the history is pruned."""
    async with mixed_network(old, tmp_path, loss=0.2) as network:
        await begin_with_history(network, *NAMES[:5])
        await network.start(gb, *QUORUM)
        await network.list_market(QUORUM, "TEA", tick_size="0.5", lot_size="0.1")
        await network.list_market(QUORUM, "JAM")
        await network.until_listed(FINER_TEA)
        await network.until_listed(JAM)
        await network.trade("alice", "bob", "10.5", "0.3")
        await network.place("alice", "sell", 4, market="JAM")
        await network.place("bob", "buy", 4, market="JAM")
        await until(lambda: network["erin"].finality.stalled, "0.3 reports the stall")
        assert network["erin"].statistics().final_trades == 3

        await network.pass_checkpoints("alice", 4)
        await network.start(old, "frank")
        for name in ("dave", "erin", "frank"):
            sold = await network[name].submit(network.order(name, "sell", 9, 2, "TEA"))
            order_id = gb.OrderId.parse(str(sold.order_id))
            await until(
                lambda: network["alice"].book("TEA").best_ask is not None, "the ask arrives"
            )
            bought = await network.place("alice", "buy", "9.5", 2)
            network.traded.append((str(order_id), str(bought.order.order_id), 9, 2))
        await trio.sleep(3)
        for name, final_count in (("dave", 3), ("erin", 3), ("frank", 0)):
            assert network[name].statistics().final_trades == final_count
            check_final_trades(network, name)
            assert set(network[name].peers()) >= {KEYS[witness] for witness in QUORUM}
        assert network["alice"].finality.present == 3, "dave cannot vote"
        warning = health.warnings(network["alice"])["upgrade"]
        assert all(name in warning for name in ("dave", "erin", "frank", "no more seals"))

        await network.start(gb, "dave", "erin", "frank")
        assert await network.check_settlement() == 2
        await network.stop("carol")
        await network.trade("frank", "erin", "8.5", "0.7")  # needs Dave's vote
        await network.check_settlement()
        assert len(await network["frank"].ledger("JAM")) == 1


async def test_new_network_does_not_activate_the_upgrade_while_a_peer_is_outdated(
    old: ModuleType, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path) as network:
        await network.start(old, "erin")
        await network.start(gb, *WITNESSES)
        await until(lambda: len(network["erin"].peers()) == 4, "all are linked")
        await network.trade("alice", "erin")
        await network.pass_checkpoints("erin")
        await network.trade("erin", "bob")
        assert not network.is_active
        await until(lambda: network["erin"].statistics().final_trades == 2, "0.3 has the seals")
        check_final_trades(network, "erin")
        await network.start(gb, "erin", "frank")
        await network.until_active()
        assert await network.check_settlement() == 1


async def test_outdated_peer_that_joins_a_new_network_finalizes_nothing(
    old: ModuleType, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path, witnesses=1) as network:
        await network.start(gb, "alice", "bob")
        await network.trade("alice", "bob")
        await network.start(old, "carol")
        await until(lambda: network["carol"].finality.stalled, "0.3 reports the stall")
        assert network["carol"].finality.seal == 0
        assert network["carol"].trades("TEA", final=True) == []
        await network.start(gb, "carol")
        assert await network.check_settlement() == 0


# ------------------------------------------------------------------ a listing by 0.3


async def test_upgraded_peer_must_restart_after_the_old_version_lists_a_market(
    old: ModuleType, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path) as network:
        await begin_with_history(network, *WITNESSES)
        own_store = PickledStore(tmp_path / "erin.pickle")
        await network.start(gb, "dave")
        await network.start(gb, "erin", store=own_store)
        await network.trade("dave", "erin")
        await network.list_market(QUORUM, "JAM")
        await until(lambda: len(network["alice"].genesis.markets) == 3, "0.3 has continued")
        for name in ("dave", "erin"):
            with pytest.raises(gb.PeerClosed, match="restart this peer with the same store"):
                await network.place(name, "buy", 1)

        await network.stop("erin")
        genesis, key = gb.Genesis.load(network.file), gb.Keypair.from_seed(bytes([5]) * 32)
        with pytest.raises(gb.StoreError, match=r"cannot follow.*that network's file and a new"):
            async with gb.open_peer(genesis, key, store=own_store):
                pass

        await network.start(gb, "dave")
        assert network["dave"].genesis.network_id == network["alice"].genesis.network_id
        await network.trade("dave", "alice")
        assert not network.is_active
        await network.start(gb, *QUORUM)
        await network.list_market(QUORUM, "TEA", tick_size="0.5", lot_size="0.1")
        await network.until_listed(FINER_TEA)
        await network.trade("alice", "dave", "10.5", "0.1")
        assert await network.check_settlement() == 4


# ------------------------------------------------------------------ the history before activation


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
        await network.start(gb, "alice", "bob", keep="all")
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
            with pytest.raises(
                gb.HistoryForgotten, match=r"begins with trade 2.*upgrade from 0\.3"
            ):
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
