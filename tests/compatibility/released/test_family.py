"""A release's families, references, fill cursors, usage records and watermarks stay valid.

``write_family.py`` describes the files. Unpacking makes them copies;
``tests/compatibility/upgrade/test_in_place.py`` resumes such files where they were written.
"""

import json
from pathlib import Path
from typing import Any

import pytest
import trio
from compatibility.released.contents import differences
from compatibility.released.stores import HERE, command, named, read_json, unpack_tar
from compatibility.released.write_family import OWNERS, both, item, read
from support.virtual_time import virtual_time

import gossipbook as gb
from gossipbook.key_usage import Usage, read_usage
from gossipbook.peer.final.watermark import Watermark, owner_name
from gossipbook.peer.watched_files import WatchedFiles


@pytest.fixture(params=sorted(HERE.glob("*/family.tar.gz")), ids=named)
def recorded(request: pytest.FixtureRequest, tmp_path: Path) -> dict[str, Any]:
    """What a release read from its files, which are unpacked into ``home``."""
    unpack_tar(request.param, tmp_path)
    return read_json(request.param.with_name("family.json"))


@pytest.fixture
def home(recorded: dict[str, Any], tmp_path: Path) -> Path:
    return tmp_path / "family"


@virtual_time
@pytest.mark.parametrize("owner", OWNERS)
async def test_store_opens_with_its_books_and_its_ledger(owner, recorded, home):
    for _ in "first start", "restart":
        found = await read(home, owner)
        assert differences(recorded[owner], found) == []
        assert found["books"].keys() == {"ITEM/sword", "ITEM/shield"}
        assert [trade["taker_ref"] for trade in found["ledger"]] == ["job-1", "job-2"]


def test_tape_replays_to_the_same_trades(recorded, home):
    trades = home / "trades.csv"
    replayed = json.loads(command("replay", home / "bob.tape", "--json", "--trades", trades))
    assert differences(recorded["replay"], replayed) == []
    assert trades.read_text().splitlines() == recorded["trades"]


def test_usage_records_keep_their_networks_and_count_as_copies(home):
    network_id = gb.Genesis.load(home / "depot.network").network_id
    for name, networks in ("ann", [network_id]), ("bob", [network_id]), ("cat", []):
        assert read_usage(home / f"{name}.key") == Usage(networks, is_complete=False)


@pytest.mark.parametrize("owner", OWNERS)
def test_watermark_keeps_its_owner_and_its_bounds(owner, home):
    genesis, key = gb.Genesis.load(home / "depot.network"), gb.Keypair.load(home / f"{owner}.key")
    found = Watermark.read(WatchedFiles.of_store(home / f"{owner}.db"))
    assert found.owner == owner_name(genesis.network_id, key.peer_id)
    assert found.log_length >= 2 and (found.seal_number > 0) == (owner == "ann")
    assert found.key_times is None, "a copy confirms no store"


@pytest.mark.long
@virtual_time
async def test_copied_witness_resumes_after_rejoin_and_the_cursor_goes_on(recorded, home):
    with trio.fail_after(600):
        async with both(home, 60) as (ann, bob):
            await trio.sleep(60)
            assert not ann.can_submit
            ann.rejoin(accept_loss=True)  # Cat has never run
            await ann.wait_until_caught_up()
            await bob.place(item("sword", "buy", 3, 10, ref="job-3"), retry=True)
            fills = await bob.final_fills(recorded["cursor"])
    assert [(fill.ref, fill.other_ref, fill.quantity) for fill in fills] == [
        ("job-2", "rack-2", 2),
        ("job-3", "rack-1", 3),
    ]
