"""A network that an older release has left at a lower level gets the current rules by itself."""

from pathlib import Path
from types import ModuleType
from unittest.mock import patch

import pytest
import trio
from compatibility.upgrade.mixed_network import (
    KEYS,
    NAMES,
    RELEASE_0_3,
    RELEASE_0_15,
    mixed_network,
)
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.log.seal import ACCEPT, LEVEL

pytestmark = [pytest.mark.long, pytest.mark.release, virtual_time]

RELEASE = RELEASE_0_15
WITNESSES = NAMES[:4]
CAPPED = gb.Market("TEA", max_open_orders=5)


async def test_network_at_level_1_takes_a_cap_as_its_first_change(
    old: ModuleType, tmp_path: Path
) -> None:
    async with mixed_network(old, tmp_path) as network:
        with patch.object(old.consensus.level_consent, "FOUNDING_SEALS", 0):
            await network.start(old, *WITNESSES)
            await network.trade("alice", "bob")
            await network["alice"].approve(old.Upgrade(level=2))  # which stores her consent
            await network.pass_checkpoints("alice", 3)
            assert network["alice"].protocol_level == 1
        await network.upgrade(*WITNESSES[:3])
        await network.approve(WITNESSES[:3], lambda _: gb.ListMarket(CAPPED))
        await network.until_listed(CAPPED)
        await network.start(gb, "dave")
        await network.trade("dave", "bob")
        assert await network.check_settlement() == 0


async def test_witnesses_with_stored_votes_for_level_1_finalize_again(
    old: ModuleType, tmp_path: Path
) -> None:
    """Two witnesses are too few to consent to level 2, so their leader proposes level 1."""
    async with mixed_network(old, tmp_path) as network:
        await network.start(old, "alice")
        leader_key = network["alice"].running.consensus.voting.leader(0)
        (leader,) = [name for name in WITNESSES if KEYS[name] == leader_key]
        voters = {leader, "bob" if leader == "alice" else "alice"}
        await network.start(old, *sorted(voters))
        sold = await network[leader].submit(network.order(leader, "sell", 10, 1, "TEA"))
        await trio.sleep(1)
        votes = {name: dict(network[name].running.consensus.voting.signed) for name in voters}
        for name in voters:
            seal = network[name].running.consensus.voting.seals[votes[name][1, 0, ACCEPT]]
            assert seal.level == 1

        await network.upgrade(*sorted(voters))
        for name in voters:
            assert (
                votes[name].items()
                <= network[name].running.finality.consensus.voting.signed.items()
            )
        await network.start(gb, next(name for name in WITNESSES if name not in voters))
        bought = await network.place(leader, "buy", 9)
        assert bought.order.state == "open" and network[leader].protocol_level == LEVEL
        assert network[leader].order(gb.OrderId.parse(str(sold.order_id))).state == "open"


async def test_listing_right_after_an_upgrade_from_0_3_waits_for_activation(
    package_of, tmp_path: Path
) -> None:
    async with mixed_network(package_of(RELEASE_0_3), tmp_path, witnesses=2) as network:
        await network.start(network.old, "alice", "bob")
        await network.trade("alice", "bob")
        await network.upgrade("alice")
        with pytest.raises(gb.UsageError, match="not yet agreed on the positions"):
            await network["alice"].approve(gb.ListMarket(CAPPED))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lambda: network["alice"].approve(gb.ListMarket(CAPPED), wait=True))
            await trio.sleep(30)
            await network.start(gb, "bob")
            await network["bob"].approve(gb.ListMarket(CAPPED))
        assert network["alice"].genesis.market("TEA") == CAPPED
