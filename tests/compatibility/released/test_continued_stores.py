"""Stores that a release left behind after a continuation or a listing, or in the middle of one.

``write_continued.py`` wrote them. ``test_stored_data.py`` also opens the continued and the listed
store, resumes trading with them and replays their tapes.
"""

import json
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest
from compatibility.released.contents import contents, differences, holdings, member_differences
from compatibility.released.stores import (
    CONTINUED_STORES,
    HERE,
    command,
    load_store,
    named,
    record_and_replay,
    recorded_trades,
    unpack,
)
from compatibility.released.write import KEYS, READ_AT_S, clock_from, limit
from compatibility.released.write_continued import NEW_MARKET, WITNESSES
from support.trio_peers import until
from support.virtual_time import virtual_time

import gossipbook as gb

ARCHIVES = sorted(HERE.glob("*/*.db.until-*.gz"))
ENDINGS = sorted(HERE.glob("*/ends-at-listing"))


@virtual_time
@pytest.mark.parametrize("packed", CONTINUED_STORES, ids=named)
@pytest.mark.usefixtures("roots_of_the_release")
async def test_continued_store_opens_with_the_original_network_file(
    packed: Path, tmp_path: Path
) -> None:
    released = load_store(packed, tmp_path)
    first = gb.Genesis.load(packed.parent / released.recorded["first_network_file"])
    expected = released.recorded["peer"]
    async with released._replace(genesis=first).opening() as peer:
        assert differences(expected, contents(peer, expected["orders"])) == []


@pytest.mark.parametrize("packed", CONTINUED_STORES, ids=named)
@pytest.mark.usefixtures("roots_of_the_release")
def test_audit_and_replay_reproduce_the_results_of_the_old_release(
    packed: Path, tmp_path: Path
) -> None:
    """Release 0339918 reads only the latest entries of a continued store, so it may have recorded
    fewer trades than this version finds.
    """
    released = load_store(packed, tmp_path)
    recorded, before = released.recorded, released.store.read_bytes()
    for earlier in packed.parent.glob(f"{packed.stem}.until-*.gz"):
        unpack(earlier, tmp_path)  # the archive is replayed from the state at its end

    audit = json.loads(command("audit", released.store, "--json"))
    for key in ("sound", "problems", "network_id", "peer_id", "frontier_root", "book_root"):
        assert audit[key] == recorded["audit"][key], key
    members = json.loads(command("members", released.store, "--json"))
    assert member_differences(recorded["members"], members) == []

    replayed, trades = record_and_replay(released.store)
    assert replayed["ok"] and replayed["book_root"] == recorded["replay"]["book_root"]
    assert set(trades) >= set(recorded_trades(recorded))
    assert released.store.read_bytes() == before, "reading must not modify the store"


@pytest.mark.parametrize("packed", ARCHIVES, ids=named)
@pytest.mark.usefixtures("roots_of_the_release")
def test_archive_file_keeps_the_history_from_before_the_continuation(
    packed: Path, tmp_path: Path
) -> None:
    archive = unpack(packed, tmp_path)
    recorded = json.loads(packed.with_suffix(".json").read_text())
    for tool in ("audit", "members"):
        assert differences(recorded[tool], json.loads(command(tool, archive, "--json"))) == []
    replayed, trades = record_and_replay(archive)
    assert differences(recorded["replay"], replayed) == []
    assert trades == recorded_trades(recorded)
    released_tape = json.loads(command("replay", packed.with_suffix(".tape"), "--json"))
    assert differences(recorded["replay"], released_tape) == []


# ------------------------------------------------------------------ stores that end at a listing
# In release 0.3, a listing ended the network. These tests leave open whether it still does.


@virtual_time
@pytest.mark.parametrize("owner", WITNESSES)
@pytest.mark.parametrize("folder", ENDINGS, ids=named)
async def test_peer_completes_an_interrupted_listing_and_keeps_its_holdings(
    folder: Path, owner: str, tmp_path: Path
) -> None:
    expected = json.loads((folder / f"{owner}.json").read_text())
    store = unpack(folder / f"{owner}.db.gz", tmp_path)
    for _ in ("first start", "restart"):
        async with open_witness(folder, owner, store) as peer:
            await until_listed(peer)
            assert peer.damage == ()
            assert differences(expected, holdings(peer)) == []


@virtual_time
@pytest.mark.parametrize("folder", ENDINGS, ids=named)
async def test_witnesses_resume_trading_after_the_interrupted_listing(
    folder: Path, tmp_path: Path
) -> None:
    network = gb.MemoryNetwork(seed=1)
    stores = {owner: unpack(folder / f"{owner}.db.gz", tmp_path) for owner in WITNESSES}
    async with AsyncExitStack() as stack:
        alice, bob = [
            await stack.enter_async_context(
                open_witness(folder, owner, store, transport=network.transport(owner))
            )
            for owner, store in stores.items()
        ]
        await until_listed(alice, bob)
        bob.join("alice")
        await alice.place(gb.LimitOrder(NEW_MARKET.symbol, "sell", price="25.01", quantity=3))
        bought = await bob.place(gb.LimitOrder(NEW_MARKET.symbol, "buy", price="26", quantity=2))
        assert (bought.state, bought.filled) == ("filled", 2)

        best_bid = bob.book("BTC-USD").best_bid
        sold = await bob.place(limit("sell", str(best_bid.price), "0.001"))
        assert sold.state == "filled", "an order from before the listing still trades"
        await gb.wait_until_equal([alice, bob])
        held = holdings(bob)
    async with open_witness(folder, "bob", stores["bob"]) as bob:
        assert holdings(bob) == held


async def until_listed(*peers: gb.Peer) -> None:
    await until(lambda: all(NEW_MARKET in peer.genesis.markets for peer in peers), "the listing")


def open_witness(folder: Path, owner: str, store: Path, **options: Any) -> Any:
    """Open a peer with the network file from before the listing."""
    genesis = gb.Genesis.load(folder.parent / "exchange.network")
    clock = clock_from(READ_AT_S)
    return gb.open_peer(genesis, KEYS[owner], store=store, alone=True, clock=clock, **options)
