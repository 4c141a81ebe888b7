"""`gossipbook trades --tentative`: the export of a network without witnesses."""

import json
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from datetime import datetime
from pathlib import Path

import pytest
import trio
from support.old_peers import key_of, limit, open_named
from support.old_replicas import counting_block_decodes
from support.tiny_windows import tiny_windows
from support.trio_peers import at_address
from unit.cli.ledgers import ALICE, BOB, CAROL, CO_OP, copy_store, in_virtual_time, rows_of, run

import gossipbook as gb
from gossipbook.cli.ledger.tentative import read_peer, tentative_rows
from gossipbook.ledger.query import Query

MARKETS = [gb.Market("TEA", tick_size="0.5"), gb.Market("MUG")]
CLUB = gb.Genesis("club", MARKETS, {"alice": ALICE, "bob": BOB, "carol": CAROL}, witnesses=[])


def write_store(folder: Path, genesis: gb.Genesis) -> Path:
    """Write alice's store, with trades of 1 to 4 lots. `running` gets a copy of the open store."""

    async def main() -> None:
        network = gb.MemoryNetwork()
        async with (
            at_address(network, 1, "alice", genesis=genesis, alone=True, store=store) as alice,
            at_address(network, 2, "bob", "alice", genesis=genesis, alone=True) as bob,
        ):
            deals = (alice, bob, "TEA"), (bob, bob, "TEA"), (bob, alice, "TEA"), (alice, bob, "MUG")
            for lots, (seller, buyer, market) in enumerate(deals, 1):
                await seller.submit(gb.LimitOrder(market, "sell", price=5, quantity=lots))
                await trio.sleep(1)
                await buyer.submit(gb.LimitOrder(market, "buy", price=5, quantity=lots))
                await trio.sleep(1)
            copy_store(store, folder / "running")

    store = folder / "stopped" / "me.db"
    store.parent.mkdir()
    in_virtual_time(main)
    return store


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return write_store(tmp_path_factory.mktemp("club"), CLUB)


def lots(store: Path, *options: object) -> list[int]:
    return [int(row["quantity"]) for row in rows_of(run("trades", store, "--tentative", *options))]


def test_rows_have_a_state_in_place_of_a_number(store: Path) -> None:
    result = run("trades", store, "--tentative")
    rows = rows_of(result)
    columns = "market", "buyer", "seller", "price", "value", "state"
    assert [tuple(row[column] for column in columns) for row in rows] == [
        ("TEA", "bob", "alice", "5.0", "5.0", "tentative"),
        ("TEA", "bob", "bob", "5.0", "10.0", "tentative"),
        ("TEA", "alice", "bob", "5.0", "15.0", "tentative"),
        ("MUG", "bob", "alice", "5", "20", "tentative"),
    ]
    assert "number" not in rows[0] and "warning: these trades are tentative" in result.stderr
    as_json = run("trades", store, "--tentative", "--json").stdout
    no_refs = {"buyer_ref": None, "seller_ref": None}
    assert [*map(json.loads, as_json.splitlines())] == [row | no_refs for row in rows]
    assert ";5,0;1;5,0;" in run("trades", store, "--tentative", "--decimal-comma").stdout


def test_files_of_a_running_peer_give_the_same_trades(store: Path) -> None:
    assert lots(store.parents[1] / "running" / "me.db") == [1, 2, 3, 4]


def test_filters_select_markets_members_and_times(store: Path) -> None:
    assert lots(store, "--market", "mug") == [4]
    assert lots(store, "--member", "alice") == [1, 3, 4]
    assert lots(store, "--member", "carol") == []
    rows = rows_of(run("trades", store, "--tentative"))
    second, fourth = (datetime.fromisoformat(rows[at]["time"]).isoformat() for at in (1, 3))
    assert lots(store, "--after", second, "--before", fourth) == [2, 3]


@pytest.fixture
def old_store(tmp_path: Path) -> Iterator[Path]:
    """Yield a packed store with a cache. Ann trades 1 to 12 lots, and Bob buys the fifth."""

    async def main() -> None:
        network = gb.MemoryNetwork()
        async with (
            open_named("ann", network, store=tmp_path / "ann.db") as ann,
            open_named("bob", network, bootstrap=["ann"]) as bob,
        ):
            for count in range(1, 13):
                for peer, side in (ann, "sell"), (bob if count == 5 else ann, "buy"):
                    await peer.submit(limit(side, 100, count))
                    await trio.sleep(1)

    with tiny_windows():
        in_virtual_time(main)
        yield tmp_path / "ann.db"


@pytest.mark.long
@pytest.mark.parametrize("cache", ["intact", "damaged", "missing"])
def test_old_market_gives_the_same_trades_with_any_cache(old_store: Path, cache: str) -> None:
    path = Path(f"{old_store}.cache")
    if cache == "damaged":
        path.write_bytes(path.read_bytes()[:-1])
    if cache == "missing":
        path.unlink()
    files = {file: file.read_bytes() for file in old_store.parent.iterdir()}
    assert bool(read_peer(str(old_store)).replica.packer.cached_count) == (cache == "intact")
    assert lots(old_store) == [*range(1, 13)]
    assert lots(old_store, "--member", key_of("bob").peer_id.hex()) == [5]
    times = [row["time"] for row in rows_of(run("trades", old_store, "--tentative"))]
    for first in range(9):
        after, before = (datetime.fromisoformat(times[at]).isoformat() for at in (first, first + 3))
        assert lots(old_store, "--after", after, "--before", before) == [
            *range(first + 1, first + 4)
        ]
    assert files == {file: file.read_bytes() for file in old_store.parent.iterdir()}


@pytest.mark.long
def test_export_decodes_only_the_blocks_of_the_rows_so_far(old_store: Path) -> None:
    peer = read_peer(str(old_store))
    assert peer.replica.is_old
    for keys in (), (key_of("bob").peer_id,):
        with counting_block_decodes() as decode:
            assert next(tentative_rows(peer, ["TEA"], Query(keys=keys), {}))
        assert decode.call_count == 1


@pytest.mark.long
def test_cache_hides_no_corrupt_row(old_store: Path) -> None:
    with closing(sqlite3.connect(old_store)) as connection, connection:
        connection.execute("UPDATE entries SET hlc = hlc + 1 WHERE seq = 1")
    result = run("trades", old_store, "--tentative")
    assert (result.exit_code, result.stdout) == (2, "") and "ann.db is corrupt" in result.stderr


def test_unknown_name_in_an_open_network_gives_the_own_key(tmp_path: Path) -> None:
    store, digits = write_store(tmp_path, gb.Genesis("open", MARKETS)), ALICE.hex()[:8]
    result = run("trades", store, "--tentative", "--member", "alice")
    assert result.exit_code == 2 and f"give --member {digits}" in result.stderr
    assert lots(store, "--member", digits) == [1, 3, 4]


def test_options_of_settlement_are_refused(store: Path, tmp_path: Path) -> None:
    cursors = tmp_path / "cursors"
    for options in ["--net"], ["--market", "TEA", "--start", 0], ["--cursors", cursors]:
        result = run("trades", store, "--tentative", *options)
        assert (result.exit_code, result.stdout) == (2, "") and "settlement" in result.stderr
    assert not cursors.exists()


def test_network_with_witnesses_is_refused(tmp_path: Path) -> None:
    store = write_store(tmp_path, CO_OP.changed(markets=MARKETS))
    result = run("trades", store, "--tentative")
    assert (result.exit_code, result.stdout) == (2, "") and "leave out --tentative" in result.stderr


def test_corrupt_store_is_refused(store: Path, tmp_path: Path) -> None:
    copy = copy_store(store, tmp_path)
    with closing(sqlite3.connect(copy)) as connection, connection:
        connection.execute("UPDATE entries SET hlc = hlc + 1")
    result = run("trades", copy, "--tentative")
    assert (result.exit_code, result.stdout) == (2, "") and "me.db is corrupt" in result.stderr
