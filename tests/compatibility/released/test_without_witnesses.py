"""A network without witnesses that a release has continued keeps that release's first state, and
a key that has forked in one goes on.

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
    load_store,
    named,
    read_json,
    record_and_replay,
    recorded_trades,
    unpack_tar,
)
from compatibility.released.write import KEYS, READ_AT_S, clock_from, limit
from compatibility.released.write_continued import NEW_MARKET
from compatibility.released.write_without_witnesses import OWNERS, open_owner, positions, read
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.log.ids import FIRST_FURTHER_NUMBER


@pytest.fixture(params=sorted(HERE.glob("*/bazaar.tar.gz")), ids=named)
def recorded(request: pytest.FixtureRequest, tmp_path: Path) -> dict[str, Any]:
    """What a release read from its stores, which are unpacked into ``tmp_path``."""
    unpack_tar(request.param, tmp_path)
    return read_json(request.param.with_name("bazaar.json"))


@pytest.mark.usefixtures("roots_of_the_release")
@virtual_time
async def test_store_that_has_not_followed_keeps_its_trades(recorded, tmp_path):
    expected = recorded["before"]
    assert differences(expected, await read(tmp_path, "bob", "first", expected["orders"])) == []


@virtual_time
@pytest.mark.parametrize("owner", ["alice", "bob", "dave"])
@pytest.mark.usefixtures("roots_of_the_release")
async def test_network_file_leads_to_its_own_state_without_other_peers(owner, recorded, tmp_path):
    expected = recorded[owner]
    for _ in "first start", "restart":
        assert differences(expected, await read(tmp_path, owner, "next", expected["orders"])) == []


@pytest.mark.parametrize("store", ["alice/me.db.until-0", "dave/me.db"])
@pytest.mark.usefixtures("roots_of_the_release")
def test_audit_and_replay_reproduce_the_results_of_the_release(store, recorded, tmp_path):
    audit = json.loads(command("audit", tmp_path / store, "--json"))
    replayed, trades = record_and_replay(tmp_path / store)
    assert differences(recorded[store]["audit"], audit) == []
    assert differences(recorded[store]["replay"], replayed) == []
    assert trades == recorded_trades(recorded[store])


@pytest.mark.long
@pytest.mark.usefixtures("roots_of_the_release")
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


@pytest.mark.long
@pytest.mark.parametrize("packed", sorted(HERE.glob("*/no-witnesses.db.gz")), ids=named)
@virtual_time
async def test_key_that_a_release_has_forked_goes_on_and_cancels_its_old_order(packed, tmp_path):
    """Mallory has bid 100, and then both 101 and 102 at the next seq."""
    released, network = load_store(packed, tmp_path), gb.MemoryNetwork(seed=1)
    key = KEYS["mallory"]
    options = {"store": tmp_path / "mallory.db", "clock": clock_from(READ_AT_S)}
    async with released.opening(transport=network.transport("alice")) as alice:
        trades = alice.trades("BTC-USD")
        for prices in [100], [103]:  # the second start is from her own store
            transport = network.transport("mallory")
            opening = gb.open_peer(
                alice.genesis, key, transport=transport, bootstrap=["alice"], **options
            )
            async with opening as mallory:
                with trio.fail_after(60):
                    await mallory.wait_until_caught_up()
                    (old,) = mallory.orders()
                    assert [old.price] == prices
                    await mallory.submit(gb.CancelOrder(old.order_id))
                    receipt = await mallory.submit(limit("buy", "103", "1"))
                    await gb.wait_until_equal([alice, mallory])
            assert receipt.order_id.seq >= FIRST_FURTHER_NUMBER
            assert alice.order(old.order_id).state == "cancelled"
        assert [proof.author for proof in alice.proofs()] == [key.peer_id]
        assert alice.replica.head(key.peer_id).length == 1 and alice.trades("BTC-USD") == trades


def test_frozen_networks_cover_both_closing_rules():
    """The dated seals of 0.12 have changed positions, and the undated seal of 0.13 has not."""
    dated, undated = (read_json(HERE / name / "bazaar.json") for name in ("1b56b21b", "bb3447f6"))
    assert dated["bob"]["positions"] != dated["before"]["positions"]
    assert undated["bob"]["positions"] == undated["before"]["positions"]
