"""Release 0.4 has no roster, so its stores lack successions."""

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

pytestmark = [pytest.mark.long, pytest.mark.release]

RELEASE = RELEASE_0_4
UPGRADED, QUORUM = NAMES[:2], NAMES[:3]
ERIN, HEIR = KEYS["erin"], keypair(7).peer_id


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
        await network.upgrade(*QUORUM)
        carol = network["carol"]
        assert carol.replica.unstated_keys() == [ERIN]
        await approve(network, UPGRADED, "Replace", ERIN, HEIR)
        assert carol.replica.unstated_keys() == [] and carol.keys_of(ERIN) == (HEIR, ERIN)
