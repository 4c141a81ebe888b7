"""What this version does only for the sake of 0.4, which has no roster and limits votes."""

from __future__ import annotations

from pathlib import Path
from types import ModuleType

import pytest
import trio
from compatibility.upgrade.mixed_network import (
    KEYS,
    NAMES,
    RELEASE_0_4,
    MixedNetwork,
    mixed_network,
)
from support.trio_peers import keypair, until
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.replica.names.statements import (
    STATEMENTS_PER_ENTRY,
    Claim,
    Kind,
    Statement,
    encode_statements,
)

pytestmark = pytest.mark.long

RELEASE = RELEASE_0_4
UPGRADED, QUORUM = NAMES[:2], NAMES[:3]
ERIN, FRANK, HEIR = KEYS["erin"], KEYS["frank"], keypair(7).peer_id


async def approve(network: MixedNetwork, names: tuple[str, ...], kind: str, *arguments) -> None:
    await trio.sleep(3)  # restarted witnesses link again
    await network.approve(names, lambda version: getattr(version, kind)(*arguments))
    await trio.sleep(2)


async def until_roots_agree(network: MixedNetwork) -> None:
    await until(lambda: len({network[name].checkpoint for name in network.running}) == 1, "a root")


@virtual_time
async def test_old_witness_ignores_no_vote_in_a_loop_of_orders_on_fast_links(
    old: ModuleType, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path, members=NAMES[:4], latency_s=(0, 0)) as network:
        await network.start(old, "alice")
        await network.start(gb, "bob", "carol", "dave")
        await trio.sleep(2)
        for _ in range(220):
            await network.place("carol", "buy", 1)
        assert network["alice"].statistics().gossip.throttled_requests == 0


@virtual_time
async def test_newcomer_learns_a_name_and_a_pruned_succession_from_peers_on_0_4(
    old: ModuleType, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path, members=NAMES[:5], loss=0.1) as network:
        await network.start(old, *NAMES[2:5])
        await network.start(gb, *UPGRADED)
        await network.trade("erin", "alice")
        await network.stop("erin")
        await approve(network, QUORUM, "Admit", FRANK, False)
        await approve(network, UPGRADED, "Name", FRANK, "frank")
        await approve(network, QUORUM, "Replace", ERIN, HEIR)
        await network.pass_checkpoints("carol", 3)
        await trio.sleep(3)
        await network.stop(*UPGRADED)

        await network.start(gb, "frank")
        frank = network["frank"]
        await until(lambda: FRANK in frank.all_names, "the name")
        assert frank.replica.logs[ERIN].first == 1, "the replaced key's history is pruned"
        assert frank.keys_of(ERIN) == (HEIR, ERIN) and frank.all_names[HEIR] == "erin"

        await network.start(old, *UPGRADED, "frank")
        assert network["alice"].damage == network["frank"].damage == ()
        assert network["alice"].orders(closed=True), "0.4 still reads the rest of the metadata"
        await network.trade("frank", "alice")
        await network.pass_checkpoints("alice")
        await until_roots_agree(network)
        assert await network.check_settlement() == 0


@virtual_time
async def test_succession_that_only_0_4_has_seen_is_stated_by_hand(
    old: ModuleType, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path, members=NAMES[:5]) as network:
        await network.start(old, *NAMES[:4])
        await approve(network, QUORUM, "Replace", ERIN, HEIR)
        await network.pass_checkpoints("carol", 3)
        await network.start(gb, *QUORUM)
        carol = network["carol"]
        assert carol.replica.unstated_keys() == [ERIN]
        await approve(network, UPGRADED, "Replace", ERIN, HEIR)
        assert carol.replica.unstated_keys() == [] and carol.keys_of(ERIN) == (HEIR, ERIN)


@virtual_time
async def test_statements_displace_no_pending_approval_at_0_4(
    old: ModuleType, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path, members=NAMES[:5]) as network:
        await network.start(old, *NAMES[2:4])
        await network.start(gb, *UPGRADED)
        await approve(network, ("alice",), "Admit", FRANK, False)
        await network.list_market(["alice"], "JAM")
        for number in range(70):
            await network["alice"].approve(gb.Name(keypair(number + 10).peer_id, f"m{number}"))
        claim = Claim(1, ("𠮷" * 32).encode())
        full = [Statement(Kind.NAME, n.to_bytes(32), claim) for n in range(STATEMENTS_PER_ENTRY)]
        await network["alice"]._driver.submit((), encode_statements(full))
        await network.pass_checkpoints("dave")
        await until_roots_agree(network)
        dave = network["dave"]
        assert [proposal.change.key for proposal in dave.membership.proposals] == [FRANK]
        assert [listing.market.symbol for listing in dave.listings] == ["JAM"]


def test_0_4_reads_a_network_file_without_its_non_ascii_names(
    old: ModuleType, tmp_path: Path
) -> None:
    genesis = gb.Genesis("club", [gb.Market("TEA")], {"erin": ERIN, "José": FRANK})
    genesis.save(tmp_path / "club.network")
    loaded = old.Genesis.load(tmp_path / "club.network")
    assert (loaded.network_id, loaded.names) == (genesis.network_id, {ERIN: "erin"})


def test_0_4_reads_a_network_file_with_a_roster(old: ModuleType, tmp_path: Path) -> None:
    genesis = gb.Genesis("club", [gb.Market("TEA")], KEYS)
    roster = encode_statements([Statement(Kind.SUCCESSOR, HEIR, Claim(1, ERIN))])
    genesis._with_roster(roster).save(tmp_path / "club.network")
    loaded = old.Genesis.load(tmp_path / "club.network")
    assert (loaded.network_id, loaded.names) == (genesis.network_id, genesis.names)
