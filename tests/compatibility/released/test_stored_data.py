"""The stores, tapes, network files and keys of each release work in this version, without loss.

``write.py`` wrote the files in each release's folder with that release's code. No test depends on a
store's format, since this version may migrate it.
"""

import json
import shutil
from pathlib import Path

import pytest
import trio
from compatibility.released.contents import (
    contents,
    described,
    differences,
    member_differences,
    placed,
)
from compatibility.released.stores import (
    CONTINUED_STORES,
    RELEASES,
    STORES,
    Released,
    command,
    load_store,
    named,
    recorded_trades,
)
from compatibility.released.write import LONG, READ_AT_S, limit
from support.trio_peers import drain_events
from support.virtual_time import run_in_virtual_time

import gossipbook as gb
from gossipbook.peer.offline.stored_peer import read_store

FIRST_NETWORK_STORES = [path for path in STORES if path not in CONTINUED_STORES]
DAY_S = 86_400


@pytest.fixture(params=STORES, ids=named)
def released(request: pytest.FixtureRequest, tmp_path: Path) -> Released:
    return load_store(request.param, tmp_path)


# ------------------------------------------------------------------ stores


@pytest.mark.usefixtures("roots_of_the_release")
def test_peer_loads_the_state_that_the_release_stored(released: Released) -> None:
    recorded = released.recorded
    tentative = {
        order_id
        for market in recorded["peer"]["markets"].values()
        for trade in market["trades"]
        if not trade["final"]
        for order_id in (trade["maker"], trade["taker"])
    }
    for order_id in tentative & recorded["peer"]["orders"].keys():
        # The release wrongly ignored tentative fills.
        recorded["peer"]["orders"][order_id]["final"] = False

    async def main() -> None:
        async with released.opening() as peer:
            assert peer.damage == ()
            assert differences(recorded["peer"], contents(peer, recorded["peer"]["orders"])) == []
            calls = await placed(peer, map(int, recorded["calls"]))
            for client_id, orders in recorded["calls"].items():
                if orders == [] and calls[client_id] == ["too old"]:
                    # The call was submitted, but the release reported no receipts for it once its
                    # orders were pruned.
                    assert peer.running.own.calls.find(int(client_id)) is not None
                    calls[client_id] = []
            assert differences(recorded["calls"], calls) == []

    run_in_virtual_time(main)


@pytest.mark.long
def test_peer_resumes_trading_and_persists_the_result(released: Released) -> None:
    """The run passes the expiry of the one-hour orders, and the next checkpoints."""
    recorded, own_id = released.recorded["peer"], released.keypair.peer_id
    final_position = recorded["markets"]["BTC-USD"]["final_position"]
    is_only_witness = released.genesis.witnesses == (own_id,)

    async def trade(peer: gb.Peer, count: int) -> list[gb.Trade]:
        for client_id in range(10_000, 10_000 + count):
            orders = limit("sell", "50", "0.5"), limit("buy", "90000", "0.5", expires=LONG)
            receipts = await peer.submit(orders, client_id=client_id)
            if is_only_witness:
                await peer.wait_until_final(receipts[-1])
        return peer.trades("BTC-USD", last=2)

    async def main() -> None:
        async with released.opening(READ_AT_S + DAY_S) as peer:
            if peer.genesis.witnesses:
                async with peer.subscribe("BTC-USD", since=final_position) as updates:
                    first, *others = await drain_events(updates)
                    assert first.final == () and first.final_position == final_position
                    events = [event for other in others for event in other.final]
                    assert all(getattr(event, "reason", "") == "expired" for event in events)
            latest = await trade(peer, 20)
            assert {trade.command_id.author for trade in latest} == {own_id}
            expiries = {order.expires for order in peer._replicated_book("BTC-USD").orders}
            assert expiries == {None, LONG}, "the one-hour orders have expired"
            assert (peer.checkpoint != recorded["checkpoint"]) == is_only_witness
            await trio.sleep(2)  # a witness repeats the roster after a checkpoint
            held = contents(peer, recorded["orders"])
        async with released.opening(READ_AT_S + 2 * DAY_S) as again:
            assert again.damage == () and again.trades("BTC-USD", last=2) == latest
            for name in ("book_root", "frontier_root", "checkpoint", "members", "forked"):
                assert contents(again, ())[name] == held[name]

    run_in_virtual_time(main)


@pytest.mark.parametrize("released", FIRST_NETWORK_STORES, ids=named, indirect=True)
@pytest.mark.long
@pytest.mark.usefixtures("roots_of_the_release")
def test_offline_commands_read_a_released_store(released: Released, tmp_path: Path) -> None:
    recorded, before = released.recorded, released.store.read_bytes()
    assert (
        differences(recorded["audit"], json.loads(command("audit", released.store, "--json"))) == []
    )
    members = json.loads(command("members", released.store, "--json"))
    assert member_differences(recorded["members"], members) == []
    stored = read_store(released.store)
    assert stored.root.hex() == recorded["peer"]["book_root"]
    command("record", released.store, "--output", tmp_path / "new.tape")
    replayed = json.loads(command("replay", tmp_path / "new.tape", "--json"))
    assert differences(recorded["replay"], replayed) == []
    assert released.store.read_bytes() == before, "reading must not modify the store"


# ------------------------------------------------------------------ tapes, networks, keys


def test_tape_replays_to_the_same_trades(released: Released, tmp_path: Path) -> None:
    trades = tmp_path / "trades.csv"
    replayed = json.loads(command("replay", released.tape, "--json", "--trades", trades))
    assert differences(released.recorded["replay"], replayed) == []
    assert trades.read_text().splitlines() == recorded_trades(released.recorded)


@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
def test_network_file_defines_the_same_network(release: Path, tmp_path: Path) -> None:
    networks = json.loads((release / "networks.json").read_text())
    for name, recorded in networks.items():
        path = release / f"{name}.network"
        assert differences(recorded, described(gb.Genesis.load(path))) == []
        assert recorded["network_id"] in command("genesis", "--show", path)
    again = tmp_path / "again.network"
    network_id = command("genesis", release / "written.toml", "--output", again).strip()
    assert network_id == networks["written"]["network_id"]
    assert gb.Genesis.load(again) == gb.Genesis.load(release / "written.network")


@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
def test_key_file_holds_the_same_key(release: Path, tmp_path: Path) -> None:
    for name, peer_id in json.loads((release / "keys.json").read_text()).items():
        path = Path(shutil.copy(release / f"{name}.key", tmp_path))
        path.chmod(0o600)  # git does not preserve this mode
        assert gb.Keypair.load(path).peer_id.hex() == peer_id
        assert command("keygen", path, "--show").strip() == peer_id
