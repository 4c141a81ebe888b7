"""Peers of 0.14 and of this version trade, vote and synchronize in one network.

Where two of the four witnesses run each version, every quorum has both. ``mixed_network`` checks
that no peer bans another. Networks are at level 2, unless a test takes the ``level``.
"""

from __future__ import annotations

import shutil
from datetime import timedelta
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest
import trio
from compatibility.upgrade.mixed_network import (
    KEYS,
    NAMES,
    RELEASE_0_14,
    MixedNetwork,
    mixed_network,
)
from support.trio_peers import keypair, until
from support.virtual_time import virtual_time

import gossipbook as gb

pytestmark = [pytest.mark.long, virtual_time]

RELEASE = RELEASE_0_14
WITNESSES = NAMES[:4]
MIXED_QUORUMS = ("alice", "bob", "carol"), ("bob", "carol", "dave")
BURST_ENTRIES = 1_100
"""More entries of one log than one seal covers."""


@pytest.fixture(params=["0.14", "current"])
def version(request: pytest.FixtureRequest, old: ModuleType) -> ModuleType:
    """The package that the peer under test runs."""
    return old if request.param == "0.14" else gb


async def begin_mixed(network: MixedNetwork) -> None:
    """Start a new network in which Alice and Bob run 0.14, and Carol and Dave this version."""
    await network.start(network.old, "alice", "bob")
    await network.start(gb, "carol", "dave")
    await network.trade("alice", "carol")


async def restart(network: MixedNetwork, version: ModuleType, name: str, **options: Any) -> None:
    """Start a peer of a running network, with the double-sign check."""
    await network.start(version, name, alone=None, **options)


async def test_rolling_upgrade_finalizes_with_every_mix_of_witnesses(
    old: ModuleType, level: int, tmp_path: Path
) -> None:
    """After each upgrade the next witness is offline, so the upgraded one has to vote."""
    async with mixed_network(old, tmp_path, level=level, loss=0.1) as network:
        await network.start(old, *NAMES[:5])
        await network.trade("alice", "erin")
        await network.pass_checkpoints("erin", 2)
        await network.stop("alice")
        for name, following in zip(WITNESSES, NAMES[1:], strict=False):
            await restart(network, gb, name)
            if following in WITNESSES:
                await network.stop(following)
            await network.trade(name, "erin")
            await network.pass_checkpoints("erin")
            assert await network.check_settlement() == 0
        await restart(network, gb, "erin")
        await network.trade("erin", "dave")
        assert network["erin"].protocol_level == level
        assert await network.check_settlement() == 0


async def test_mixed_quorum_finalizes_consecutive_expiries(old: ModuleType, tmp_path: Path) -> None:
    async with mixed_network(old, tmp_path) as network:
        await begin_mixed(network)
        lifetimes = [timedelta(seconds=3 + number / 50) for number in range(50)]
        orders = [
            gb.LimitOrder("TEA", "buy", price=1, quantity=1, expires=life) for life in lifetimes
        ]
        *_, last = await network["carol"].submit(orders)
        await trio.sleep(7)
        status = network["dave"].order(last.order_id)
        assert (status.reason, status.final) == ("expired", True)
        assert await network.check_settlement() == 0


async def test_witness_returns_to_the_old_release_with_the_same_store(
    old: ModuleType, level: int, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path, level=level) as network:
        await begin_mixed(network)
        await network.pass_checkpoints("carol", 3)
        await restart(network, old, "carol")
        await network.stop("alice")
        await network.trade("carol", "dave")
        assert network["carol"].damage == () and network["carol"].protocol_level == level
        assert await network.check_settlement() == 0


async def test_both_versions_enforce_the_funds_and_hours_that_a_mixed_quorum_lists(
    old: ModuleType, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path) as network:
        await begin_mixed(network)
        await network.approve(
            MIXED_QUORUMS[0],
            lambda version: version.ListMarket(version.Market("JAM", funds=version.Funds(5, 50))),
        )
        await network.list_market(MIXED_QUORUMS[1], "TEA", tick_size="0.5", lot_size="0.1")
        await network.until_all(lambda peer: peer.genesis.market("TEA").tick_size == 0.5)
        await network.trade("dave", "bob", "10.5", "0.3")
        await network.place("alice", "sell", 10, 2, "JAM")
        await network.place("carol", "buy", 10, 3, "JAM")
        await network.pass_checkpoints("bob", 2)
        for name, side, quantity in (("alice", "sell", 4), ("carol", "buy", 3)):
            placed = await network.place(name, side, 10, quantity, "JAM")
            assert placed.order.reason == "insufficient-funds"
        await check_funds(network, alice=(3, 70), carol=(7, 20))

        await network.approve(
            MIXED_QUORUMS[1],
            lambda version: version.ListMarket(version.Market("JAM", closes=version.HALTED)),
        )
        await network.until_all(lambda peer: peer.genesis.market("JAM").closes == gb.HALTED)
        for name in ("bob", "dave"):
            assert (await network.place(name, "buy", 1, 1, "JAM")).order.reason == "market-closed"
        await check_funds(network, alice=(3, 70), carol=(7, 30))


async def check_funds(network: MixedNetwork, **expected: tuple[int, int]) -> None:
    """Check the quantity and cash that these members have available in JAM, at every peer."""
    assert await network.check_settlement() == 0
    for name in network.running:
        assert {
            member: network[name].available("JAM", KEYS[member]) for member in expected
        } == expected


async def test_mixed_quorum_renews_overlapping_listings(
    old: ModuleType, level: int, tmp_path: Path
) -> None:
    def listing(key: bytes | None, cash: int) -> Any:
        return lambda it: it.ListMarket(it.Market("JAM", funds={key: it.Funds(5, cash)}))

    async with mixed_network(old, tmp_path, level=level, loss=0.05) as network:
        await begin_mixed(network)
        await network.approve(WITNESSES, listing(None, 500))
        await network.until_all(lambda peer: len(peer.genesis.markets) == 3)
        for name in NAMES[:3]:
            await network.approve(WITNESSES, listing(KEYS[name], 900))
        await trio.sleep(10)
        await check_funds(network, alice=(5, 900), bob=(5, 900), carol=(5, 900), dave=(5, 500))


async def test_both_versions_keep_the_roster_after_pruning(old: ModuleType, tmp_path: Path) -> None:
    """A name needs two witnesses, and gets one of each version."""
    erin, frank, heir = KEYS["erin"], KEYS["frank"], keypair(7).peer_id
    async with mixed_network(old, tmp_path, members=NAMES[:5]) as network:
        await begin_mixed(network)
        await network.approve(MIXED_QUORUMS[0], lambda it: it.Admit(frank, witness=False))
        await network.approve(["bob", "carol"], lambda it: it.Name(frank, "François"))
        await network.approve(MIXED_QUORUMS[1], lambda it: it.Replace(erin, heir))
        await network.pass_checkpoints("alice", 3)
        await restart(network, gb, "alice")
        await restart(network, old, "dave")
        for name in WITNESSES:
            assert network[name].all_names[frank] == "François"
            assert network[name].keys_of(erin) == (heir, erin)


async def test_mixed_quorum_admits_a_witness_and_removes_another(
    old: ModuleType, version: ModuleType, tmp_path: Path
) -> None:
    """Frank then joins through the handover from the first witnesses to the later ones."""
    async with mixed_network(old, tmp_path, members=(*WITNESSES, "frank")) as network:
        await begin_mixed(network)
        await network.approve(MIXED_QUORUMS[0], lambda it: it.Admit(KEYS["erin"], witness=True))
        await network.until_all(lambda peer: KEYS["erin"] in peer.membership.witnesses)
        await restart(network, version, "erin")
        await network.trade("erin", "alice")
        await network.approve(NAMES[1:5], lambda it: it.Remove(KEYS["alice"]))
        await until(lambda: KEYS["alice"] not in network["bob"].membership.members, "the removal")
        await network.stop("alice")
        await network.pass_checkpoints("bob", 3)

        await network.stop("dave")
        await network.trade("bob", "carol")  # needs Erin's vote
        await restart(network, version, "frank")
        await network.trade("frank", "erin")
        assert set(network["frank"].membership.witnesses) == {KEYS[name] for name in NAMES[1:5]}
        assert await network.check_settlement() == 0


async def test_newcomer_joins_by_state_sync_from_the_other_version(
    old: ModuleType, version: ModuleType, level: int, tmp_path: Path
) -> None:
    """Both versions have signed the checkpoint, but only the other one is online to serve it."""
    async with mixed_network(old, tmp_path, level=level, loss=0.1) as network:
        await begin_mixed(network)
        await network.trade("dave", "bob", "12", "3")
        await network.pass_checkpoints("alice", 4)
        await network.check_settlement()
        alike = [name for name in WITNESSES if network.versions[name] is version]
        await network.stop(*alike)

        await restart(network, version, "erin")
        assert await network.check_settlement() == 0
        assert network["erin"].trades("TEA") == [], "it has not replayed the pruned entries"
        await restart(network, version, alike[0])
        await network.trade("erin", alike[0])
        assert await network.check_settlement() == 0


async def test_witness_with_a_lost_store_votes_again(
    old: ModuleType, version: ModuleType, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path) as network:
        await begin_mixed(network)
        await network.trade("bob", "dave")
        await network.pass_checkpoints("alice", 3)
        name = "bob" if version is old else "dave"
        await restart(network, version, name, store=tmp_path / "empty.db", rejoin=True)
        for _ in range(2):
            await network.trade(name, "carol")
        await network.stop("alice")
        await network.trade("carol", name)
        assert await network.check_settlement() == 0


async def test_backlog_of_many_entries_becomes_final_after_a_stall(
    old: ModuleType, version: ModuleType, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path, checkpoint_every=4_096) as network:
        await begin_mixed(network)
        await restart(network, version, "erin", store=None)
        await network.stop("alice", "dave")
        for _ in range(BURST_ENTRIES):
            await network["erin"].submit(version.MarketOrder("FILL", "buy", quantity=1))
        assert network["erin"].entry_count > BURST_ENTRIES
        await restart(network, old, "alice")
        await restart(network, gb, "dave")
        await network.trade("erin", "carol")
        assert await network.check_settlement() == 0


async def test_both_versions_close_a_forked_log_at_the_same_entry(
    old: ModuleType, tmp_path: Path
) -> None:
    """Erin signs one branch for the witnesses of each version, from two copies of her store."""
    async with mixed_network(old, tmp_path) as network:
        await begin_mixed(network)
        await network.start(old, "erin")
        await network.trade("erin", "bob")
        await network.stop("erin")
        copy = shutil.copy(network.store_of("erin"), tmp_path / "copy.db")
        for store, audience, price in (
            (network.store_of("erin"), NAMES[:2], 1),
            (copy, NAMES[2:4], 2),
        ):
            others = [name for name in WITNESSES if name not in audience]
            network.transport.partition([*audience, "erin"], others)
            await network.start(old, "erin", store=store)
            await network["erin"].submit(network.order("erin", "buy", price, 1, "FILL"))
            await trio.sleep(2)
            await network.stop("erin")
        network.transport.heal()
        await network.until_all(
            lambda peer: [proof.author for proof in peer.proofs()] == [KEYS["erin"]]
        )
        await network.trade("alice", "dave")
        assert await network.check_settlement() == 0
