"""A network without witnesses that a release has continued keeps that release's first state.

``write_without_witnesses.py`` describes the stores.
"""

import json
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest
import trio
from compatibility.released.contents import differences
from compatibility.released.stores import (
    HERE,
    command,
    named,
    read_json,
    record_and_replay,
    unpack_tar,
)
from compatibility.released.write_continued import NEW_MARKET
from compatibility.released.write_without_witnesses import OWNERS, open_owner, positions, read
from support.virtual_time import virtual_time

import gossipbook as gb


@pytest.fixture(params=sorted(HERE.glob("*/bazaar.tar.gz")), ids=named)
def recorded(request: pytest.FixtureRequest, tmp_path: Path) -> dict[str, Any]:
    """What a release read from its stores, which are unpacked into ``tmp_path``."""
    unpack_tar(request.param, tmp_path)
    return read_json(request.param.with_name("bazaar.json"))


@pytest.mark.usefixtures("legacy_roots")
@virtual_time
async def test_store_that_has_not_followed_keeps_its_trades(recorded, tmp_path):
    expected = recorded["before"]
    assert differences(expected, await read(tmp_path, "bob", "first", expected["orders"])) == []


@virtual_time
@pytest.mark.parametrize("owner", ["alice", "bob", "dave"])
@pytest.mark.usefixtures("legacy_roots")
async def test_network_file_leads_to_its_own_state_without_other_peers(owner, recorded, tmp_path):
    expected = recorded[owner]
    for _ in "first start", "restart":
        assert differences(expected, await read(tmp_path, owner, "next", expected["orders"])) == []


@pytest.mark.parametrize("store", ["alice/me.db.until-0", "dave/me.db"])
@pytest.mark.usefixtures("legacy_roots")
def test_audit_and_replay_reproduce_the_results_of_the_release(store, recorded, tmp_path):
    audit = json.loads(command("audit", tmp_path / store, "--json"))
    replayed, trades = record_and_replay(tmp_path / store)
    assert differences(recorded[store]["audit"], audit) == []
    assert differences(recorded[store]["replay"], replayed) == []
    assert trades == recorded[store]["trades"]


@pytest.mark.long
@pytest.mark.usefixtures("legacy_roots")
@virtual_time
async def test_all_stores_meet_in_the_next_network_and_trade(recorded, tmp_path):
    network, peers = gb.MemoryNetwork(seed=1), {}
    with trio.fail_after(60):
        async with AsyncExitStack() as stack:
            for owner in OWNERS:
                options = {"transport": network.transport(owner), "bootstrap": [*peers]}
                opening = open_owner(tmp_path, owner, **options)
                peers[owner] = await stack.enter_async_context(opening)
            await gb.wait_until_equal([*peers.values()])
            assert peers["carol"].root.hex() == recorded["dave"]["book_root"]
            await trio.sleep(1)
            await peers["carol"].submit(gb.MarketOrder(NEW_MARKET.symbol, "buy", quantity=2))
            await gb.wait_until_equal([*peers.values()])
            for peer in peers.values():
                assert differences(recorded["alice"]["positions"], positions(peer)) == []
                assert [trade.quantity for trade in peer.trades(NEW_MARKET.symbol)] == [2]


def test_frozen_networks_cover_both_closing_rules():
    """The dated seals of 0.12 have changed positions, and the undated seal of 0.13 has not."""
    dated, undated = (read_json(HERE / name / "bazaar.json") for name in ("1b56b21b", "bb3447f6"))
    assert dated["bob"]["positions"] != dated["before"]["positions"]
    assert undated["bob"]["positions"] == undated["before"]["positions"]
