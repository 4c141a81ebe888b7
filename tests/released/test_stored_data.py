"""What a release left on its users' disks opens in this version, whole, and goes on from there.

``write.py`` made the files in each release's folder with the code of that release. Nothing here
looks at the bytes of a store: this version may have changed them into a newer format.
"""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest
from released.contents import contents, described, differences, placed
from released.stores import CONTINUED_STORES, RELEASES, STORES, Released, command, load_store, named
from released.write import LONG, READ_AT_S, limit
from support.trio_peers import told_so_far
from support.virtual_time import run_in_virtual_time

import gossipbook as gb
from gossipbook.storage.offline_peer import read_store

OUR_STORES = [path for path in STORES if path.name != "users-store.db.gz"]
FIRST_NETWORK_STORES = [path for path in OUR_STORES if path not in CONTINUED_STORES]
DAY_S = 86_400


@pytest.fixture(params=STORES, ids=named)
def released(request: pytest.FixtureRequest, tmp_path: Path) -> Released:
    return load_store(request.param, tmp_path)


# ------------------------------------------------------------------ stores


def test_a_peer_finds_everything_that_it_had(released: Released) -> None:
    said = released.said
    tentative = {
        order_id
        for market in said["peer"]["markets"].values()
        for trade in market["trades"]
        if not trade["final"]
        for order_id in (trade["maker"], trade["taker"])
    }
    for order_id in tentative & said["peer"]["orders"].keys():
        said["peer"]["orders"][order_id]["final"] = False  # the release forgot the fills

    async def main() -> None:
        async with released.opening() as peer:
            assert peer.damage == ()
            assert differences(said["peer"], contents(peer, said["peer"]["orders"])) == []
            calls = await placed(peer, map(int, said["calls"]))
            for client_id, orders in said["calls"].items():
                if orders == [] and calls[client_id] == ["too old"]:
                    # It was submitted. The release denied it once its orders were forgotten.
                    assert peer.running.own.calls.find(int(client_id)) is not None
                    calls[client_id] = []
            assert differences(said["calls"], calls) == []

    run_in_virtual_time(main)


def test_a_peer_trades_on_and_finds_that_too(released: Released) -> None:
    """Across the end of an order that stood for an hour, and the next checkpoints."""
    said, own_id = released.said["peer"], released.keypair.peer_id
    final_position = said["markets"]["BTC-USD"]["final_position"]
    decides_alone = released.genesis.witnesses == (own_id,)

    async def trade(peer: gb.Peer, count: int) -> list[gb.Trade]:
        for client_id in range(10_000, 10_000 + count):
            orders = limit("sell", "50", "0.5"), limit("buy", "90000", "0.5", expires=LONG)
            receipts = await peer.submit(orders, client_id=client_id)
            if decides_alone:
                await peer.wait_until_final(receipts[-1])
        return peer.trades("BTC-USD", last=2)

    async def main() -> None:
        async with released.opening(READ_AT_S + DAY_S) as peer:
            if peer.genesis.witnesses:
                async with peer.subscribe("BTC-USD", since=final_position) as updates:
                    first, *others = await told_so_far(updates)
                    assert first.final == () and first.final_position == final_position
                    ends = [event for other in others for event in other.final]
                    assert all(getattr(end, "reason", "") == "expired" for end in ends)
            latest = await trade(peer, 20)
            assert {trade.command_id.author for trade in latest} == {own_id}
            ends = {order.expires for order in peer.book("BTC-USD").orders}
            assert ends == {None, LONG}, "what stood for an hour is gone"
            assert (peer.checkpoint != said["checkpoint"]) == decides_alone
            held = contents(peer, said["orders"])
        async with released.opening(READ_AT_S + 2 * DAY_S) as again:
            assert again.damage == () and again.trades("BTC-USD", last=2) == latest
            for name in ("book_root", "frontier_root", "checkpoint", "members", "forked"):
                assert contents(again, ())[name] == held[name]

    run_in_virtual_time(main)


@pytest.mark.parametrize("released", FIRST_NETWORK_STORES, ids=named, indirect=True)
def test_tools_read_the_store_without_its_peer(released: Released, tmp_path: Path) -> None:
    said, before = released.said, released.store.read_bytes()
    assert differences(said["audit"], json.loads(command("audit", released.store, "--json"))) == []
    members = json.loads(command("members", released.store, "--json"))
    assert differences(said["members"], members) == []
    stored = read_store(released.store)
    assert stored.root.hex() == said["peer"]["book_root"]
    command("record", released.store, "--output", tmp_path / "new.tape")
    replayed = json.loads(command("replay", tmp_path / "new.tape", "--json"))
    assert differences(said["replay"], replayed) == []
    assert released.store.read_bytes() == before, "reading changes nothing"


# ------------------------------------------------------------------ tapes, networks, keys


@pytest.mark.parametrize("released", OUR_STORES, ids=named, indirect=True)
def test_a_tape_gives_the_same_trades(released: Released, tmp_path: Path) -> None:
    trades = tmp_path / "trades.csv"
    replayed = json.loads(command("replay", released.tape, "--json", "--trades", trades))
    assert differences(released.said["replay"], replayed) == []
    assert trades.read_text().splitlines() == released.said["trades"]


@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
def test_a_network_file_names_the_same_network(release: Path, tmp_path: Path) -> None:
    networks = json.loads((release / "networks.json").read_text())
    for name, said in networks.items():
        path = release / f"{name}.network"
        assert differences(said, described(gb.Genesis.load(path))) == []
        assert said["network_id"] in command("genesis", "--show", path)
    again = tmp_path / "again.network"
    network_id = command("genesis", release / "written.toml", "--output", again).strip()
    assert network_id == networks["written"]["network_id"]
    assert gb.Genesis.load(again) == gb.Genesis.load(release / "written.network")


@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
def test_a_key_file_holds_the_same_key(release: Path, tmp_path: Path) -> None:
    for name, peer_id in json.loads((release / "keys.json").read_text()).items():
        path = Path(shutil.copy(release / f"{name}.key", tmp_path))
        path.chmod(0o600)  # which Git does not keep
        assert gb.Keypair.load(path).peer_id.hex() == peer_id
        assert command("keygen", path, "--show").strip() == peer_id
