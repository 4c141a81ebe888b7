"""Release 0.4 has no roster: its stores lack successions, and it skips those of a network file."""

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
from support.trio_peers import keypair
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.replica.approval_payload import encode_statements
from gossipbook.replica.statements import Claim, Kind, Statement

pytestmark = pytest.mark.long

RELEASE = RELEASE_0_4
UPGRADED, QUORUM = NAMES[:2], NAMES[:3]
ERIN, FRANK, HEIR = KEYS["erin"], KEYS["frank"], keypair(7).peer_id


async def approve(network: MixedNetwork, names: tuple[str, ...], kind: str, *arguments) -> None:
    await trio.sleep(3)  # restarted witnesses link again
    await network.approve(names, lambda version: getattr(version, kind)(*arguments))
    await trio.sleep(2)


@virtual_time
async def test_succession_that_only_0_4_has_seen_is_stated_by_hand(
    old: ModuleType, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path, members=NAMES[:5]) as network:
        await network.start(old, *NAMES[:4])
        await approve(network, QUORUM, "Replace", ERIN, HEIR)
        await network.pass_checkpoints("carol", 3)
        await network.stop(*network.running)
        await network.start(gb, *QUORUM)
        carol = network["carol"]
        assert carol.replica.unstated_keys() == [ERIN]
        await approve(network, UPGRADED, "Replace", ERIN, HEIR)
        assert carol.replica.unstated_keys() == [] and carol.keys_of(ERIN) == (HEIR, ERIN)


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
