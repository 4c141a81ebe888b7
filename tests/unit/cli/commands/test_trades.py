"""`gossipbook trades`: the settlement export, from a stopped peer's files and a running peer."""

import decimal
import json
import os
import re
import socket
import sqlite3
import subprocess
import sys
from contextlib import closing
from datetime import UTC, timedelta, timezone
from functools import partial
from pathlib import Path

import pytest
import trio
from click.testing import Result
from compatibility.released.stores import HERE, unpack
from support.trio_peers import at_address, keypair
from support.virtual_time import real_time
from unit.cli.ledgers import (
    ALICE,
    BOB,
    CAROL,
    CO_OP,
    CORRUPT,
    DELETE,
    change_block,
    contents,
    copy_store,
    deal,
    in_virtual_time,
    rows_of,
    run,
    write_store,
    write_store_with_anchors,
)

import gossipbook as gb
from gossipbook.cli.ledger import source as ledger_source
from gossipbook.cli.prompt import control_socket
from gossipbook.cli.prompt.names import write_names
from gossipbook.ledger.query import Query
from gossipbook.ledger.tree import Reference
from gossipbook.peer.offline.stored_peer import StoredLedger

needs_sockets = pytest.mark.skipif(not hasattr(socket, "AF_UNIX"), reason="needs Unix sockets")

EXPECTED_ROWS = [
    ("TEA", "bob", "alice", "2.50", "10", "25.00"),
    ("TEA", "alice", "bob", "2.40", "3", "7.20"),
    ("TEA", "bob", "alice", "2.505", "1.5", "3.7575"),
    ("TEA", "alice", "alice", "3.000", "1.0", "3.0000"),
    ("TEA", "alice", "bob", "2.001", "0.5", "1.0005"),
    ("'=1+1", "alice", "bob", "7", "2", "14"),
]
KEYS = {"alice": ALICE.hex(), "bob": BOB.hex()}


@pytest.fixture(scope="module")
def written(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, list[gb.Trade]]:
    store = tmp_path_factory.mktemp("store") / "me.db"
    return store, sorted(write_store(store), key=lambda trade: trade.market != "TEA")


@pytest.fixture
def store(written: tuple[Path, list[gb.Trade]], tmp_path: Path) -> Path:
    return copy_store(written[0], tmp_path)


@pytest.fixture
def trades(written: tuple[Path, list[gb.Trade]]) -> list[gb.Trade]:
    return written[1]


def prices(result: Result) -> list[str]:
    return [row["price"] for row in rows_of(result)]


async def run_in_thread(*arguments: object) -> Result:
    return await trio.to_thread.run_sync(partial(run, *arguments))


# ------------------------------------------------------------------ the output


@pytest.mark.long
def test_csv_has_every_final_trade_and_changes_no_file(store: Path, trades: list[gb.Trade]) -> None:
    before = contents(store.parent)
    result = run("trades", store)
    columns = "id,time,market,buyer,buyer_key,seller,seller_key,price,quantity,value,number"
    assert result.stdout.splitlines() == [
        f"{columns},buyer_ref,seller_ref",
        *(
            f"{trade.id},{trade.time.isoformat(timespec='milliseconds')},{market},"
            f"{buyer},{KEYS[buyer]},{seller},{KEYS[seller]},{','.join(amounts)},{number},,"
            for trade, (market, buyer, seller, *amounts), number in zip(
                trades, EXPECTED_ROWS, [0, 1, 2, 3, 4, 0], strict=True
            )
        ),
    ]
    assert (result.exit_code, result.stderr) == (0, "")
    assert contents(store.parent) == before


@pytest.mark.long
def test_json_lines_have_csv_fields_and_unescaped_symbol(store: Path) -> None:
    rows = [{**row, "number": int(row["number"])} for row in rows_of(run("trades", store))]
    rows = [row | {"buyer_ref": None, "seller_ref": None} for row in rows]
    rows[-1]["market"] = "=1+1"
    assert [json.loads(line) for line in run("trades", store, "--json").stdout.splitlines()] == rows


def test_net_amounts_are_exact_in_any_decimal_context(store: Path) -> None:
    with decimal.localcontext(prec=2):
        lines = run("trades", store, "--net").stdout.splitlines()
        assert rows_of(run("trades", store))[2]["value"] == "3.7575"
    assert lines == [
        "market,member,member_key,quantity,cash",
        f"TEA,alice,{ALICE.hex()},-8.0,20.5570",
        f"TEA,bob,{BOB.hex()},8.0,-20.5570",
        f"'=1+1,alice,{ALICE.hex()},2,-14",
        f"'=1+1,bob,{BOB.hex()},-2,14",
    ]
    assert run("trades", store, "--net", "--member", "bob").stdout.splitlines() == lines[::2]


@pytest.mark.parametrize(
    ("symbol", "cell"),
    [("@A", "'@A"), ("-A", "'-A"), ("A-B", "A-B"), ("A;=1", "A;'=1"), ('A,"B', 'A,"B')],
)
def test_symbol_is_escaped_against_formula_injection(
    tmp_path: Path, symbol: str, cell: str
) -> None:
    async def main() -> None:
        genesis = gb.Genesis("odd", [gb.Market(symbol)], [ALICE], witnesses=[ALICE])
        async with gb.open_peer(genesis, keypair(1), store=tmp_path / "me.db", alone=True) as peer:
            await deal(peer, peer, "buy", "1", "1", market=symbol)

    in_virtual_time(main)
    assert [row["market"] for row in rows_of(run("trades", tmp_path / "me.db"))] == [cell]


def test_tentative_trade_is_left_out_with_a_warning(tmp_path: Path) -> None:
    async def main() -> None:
        async with gb.open_peer(CO_OP, keypair(2), store=tmp_path / "me.db", alone=True) as bob:
            await bob.submit(
                [gb.LimitOrder("TEA", side, price=1, quantity=1) for side in ("buy", "sell")]
            )
            assert len(bob.trades("TEA")) == 1

    in_virtual_time(main)
    result = run("trades", tmp_path / "me.db")
    assert rows_of(result) == []
    tentative, stopped = result.stderr.splitlines()
    assert tentative == "warning: in TEA, 1 trade is not final yet, and not exported"
    assert "the peer is stopped" in stopped


def test_decimal_comma_changes_only_amounts_and_separators(store: Path) -> None:
    for options, amounts in ([], slice(7, 10)), (["--net"], slice(3, 5)):
        rows = [line.split(",") for line in run("trades", store, *options).stdout.splitlines()]
        for row in rows:
            row[amounts] = [cell.replace(".", ",") for cell in row[amounts]]
        result = run("trades", store, "--decimal-comma", *options)
        assert result.stdout.splitlines() == [";".join(row) for row in rows]
    assert ";-8,0;20,5570\n" in result.stdout


def test_blocks_are_loaded_only_as_their_trades_are_needed(
    store: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    loaded, load = list[tuple[int, int]](), StoredLedger.load

    def recording_load(ledger: StoredLedger, reference: Reference) -> bytes | None:
        loaded.append(reference.span[:2])
        return load(ledger, reference)

    monkeypatch.setattr(StoredLedger, "load", recording_load)
    with ledger_source.open_source(str(store)) as source:
        stream = source.trades("TEA", source.begin(source.snapshots["TEA"], Query()))
        next(stream)
        assert loaded == [(0, 4), (0, 2), (0, 1)]
        assert len(list(stream)) == 4 and loaded[3:] == [(2, 3)]


@pytest.mark.long
@pytest.mark.skipif(os.name != "posix", reason="needs a pipe without a reader")
def test_closed_pipe_ends_the_export_quietly(store: Path) -> None:
    reader, writer = os.pipe()
    os.close(reader)
    command = [sys.executable, "-m", "gossipbook", "trades", str(store)]
    done = subprocess.run(command, stdout=writer, stderr=subprocess.PIPE, timeout=60, check=False)
    os.close(writer)
    assert (done.returncode, done.stderr) == (1, b"")


@pytest.mark.long
@pytest.mark.skipif(not os.path.exists("/dev/full"), reason="needs a device that is always full")
def test_full_disk_is_an_error_without_a_traceback(store: Path) -> None:
    command = [sys.executable, "-m", "gossipbook", "trades", str(store)]
    with open("/dev/full", "wb") as full:
        done = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, timeout=60, check=False)
    assert (done.returncode, done.stderr.count(b"\n")) == (1, 1)
    assert b"the export cannot be written" in done.stderr


# ------------------------------------------------------------------ filters


@pytest.mark.parametrize("member", ["bob", "BOB", BOB.hex(), BOB.hex()[:8].upper()])
def test_export_can_be_filtered_by_member_and_market(store: Path, member: str) -> None:
    result = run("trades", store, "--member", member, "--market", "tea")
    assert prices(result) == ["2.50", "2.40", "2.505", "2.001"]


def test_time_range_is_half_open_and_defaults_to_utc(store: Path, trades: list[gb.Trade]) -> None:
    after = trades[1].time.astimezone(UTC).replace(tzinfo=None).isoformat()
    before = trades[3].time.astimezone(timezone(timedelta(hours=-5))).isoformat()
    assert prices(run("trades", store, "--after", after, "--before", before)) == [
        *("2.40", "2.505", "7")
    ]
    assert prices(run("trades", store, "--after", "9999-12-31")) == []
    assert prices(run("trades", store, "--before", "0001-01-01")) == []
    assert prices(run("trades", store, "--member", "carol")) == []


@pytest.mark.parametrize(("start", "exported"), [(3, ["3.000", "2.001"]), (5, [])])
def test_start_option_resumes_the_export_at_a_trade_number(
    store: Path, start: int, exported: list[str]
) -> None:
    result = run("trades", store, "--market", "TEA", "--start", start)
    assert (prices(result), result.stderr) == (exported, "next export: --start 5\n")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--market", "JAM"], "unknown market 'JAM'; write one of TEA, IDLE, =1+1"),
        (["--member", "dave"], "unknown member 'dave'; write a name (alice, bob, carol)"),
        (["--member", keypair(9).peer_id.hex()], "is no member, and has never traded"),
        (["--member", "0" * 64], "unknown member '0000"),
        (["--after", "yesterday"], "invalid time 'yesterday': it does not begin with a date"),
        (["--after", "2026-02-01", "--before", "2026-01-01"], "is later than --before"),
        (["--cursors", "unused", "--after", "2026-01-01"], "leave out --after"),
        (["--decimal-comma", "--json"], "applies only to CSV"),
        (["--start", "3"], "give --market with --start"),
        (["--network", "nowhere"], "there is no network file 'nowhere'"),
    ],
)
def test_wrong_option_exits_with_2_and_the_remedy(
    store: Path, options: list[str], message: str
) -> None:
    result = run("trades", store, *options)
    assert (result.exit_code, result.stdout) == (2, "") and message in result.stderr


# ------------------------------------------------------------------ names


def test_names_come_from_network_file_if_store_has_none(store: Path) -> None:
    Path(f"{store}.members").unlink()
    row = rows_of(run("trades", store))[0]
    assert (row["buyer"], row["buyer_key"]) == ("", BOB.hex())
    assert "add --network FILE" in run("trades", store, "--member", "bob").stderr
    CO_OP.save(store.with_name("co-op.network"))
    result = run("trades", store, "--network", store.with_name("co-op.network"), "--member", "bob")
    assert rows_of(result)[0]["buyer"] == "bob"


def test_name_assigned_at_prompt_overrides_genesis_name(store: Path) -> None:
    write_names(str(store), {BOB: "robert"})
    row = rows_of(run("trades", store, "--member", "robert"))[0]
    assert (row["buyer"], row["seller"]) == ("robert", "alice")


@pytest.mark.long
def test_csv_is_utf_8_whatever_the_code_page(store: Path) -> None:
    write_names(str(store), {BOB: "José李"})
    arguments = ["-m", "gossipbook", "trades", str(store), "--member", "JOSE\u0301李"]
    environment = os.environ | {"PYTHONIOENCODING": "cp1252"}
    output = subprocess.check_output([sys.executable, *arguments], env=environment, timeout=60)
    assert ",José李," in output.decode()


# ------------------------------------------------------------------ what cannot be exported


@pytest.mark.parametrize("statement", [DELETE, CORRUPT])
def test_export_fails_and_reports_the_range_of_missing_trades(store: Path, statement: str) -> None:
    change_block(store, 2, statement)
    for options in ([], ["--net"], ["--json"]):
        result = run("trades", store, *options)
        assert result.exit_code == 1
        assert "incomplete: the ledger of TEA lacks trades 2 to 2 (" in result.stderr
        assert "start the peer" in result.stderr and "--market TEA --start 3" in result.stderr
        assert (result.stdout == "") == (options == ["--net"])
    assert prices(run("trades", store, "--market", "TEA", "--start", 3)) == ["3.000", "2.001"]


def test_unreadable_ledger_file_is_reported_as_missing_trades(store: Path) -> None:
    Path(f"{store}.ledger").write_bytes(b"not a database" * 100)
    before = contents(store.parent)
    result = run("trades", store)
    assert (result.exit_code, result.stdout) == (1, "") and "trades 0 to 3" in result.stderr
    assert contents(store.parent) == before


def test_corrupt_store_is_refused(store: Path) -> None:
    with closing(sqlite3.connect(store)) as connection, connection:
        connection.execute("UPDATE entries SET hlc = hlc + 1")
    data = store.read_bytes()
    result = run("trades", store)
    assert result.exit_code == 2 and "me.db is corrupt" in result.stderr
    assert store.read_bytes() == data


def test_write_ahead_log_of_killed_peer_is_read_but_not_modified(tmp_path: Path) -> None:
    async def main() -> None:
        async with gb.open_peer(CO_OP, keypair(1), store=live / "me.db", alone=True) as peer:
            await deal(peer, peer, "buy", "4", "1")
            await trio.sleep(1)
            copy_store(live / "me.db", killed)

    live, killed = tmp_path / "live", tmp_path / "killed"
    live.mkdir()
    in_virtual_time(main)
    before = contents(killed)
    assert prices(run("trades", killed / "me.db")) == ["4.00"]
    assert "me.db-wal" in before and contents(killed) == before


def test_network_without_witnesses_has_no_export(tmp_path: Path) -> None:
    result = run("trades", unpack(HERE / "0339918" / "no-witnesses.db.gz", tmp_path))
    assert result.exit_code == 2 and "has no witnesses, so no trade is final" in result.stderr
    assert "add --tentative" in result.stderr and not result.stdout


def test_export_of_release_0_3_store_shows_where_the_ledger_begins(tmp_path: Path) -> None:
    store = unpack(HERE / "0339918" / "witness.db.gz", tmp_path)
    before = contents(tmp_path)
    whole = run("trades", store)
    assert whole.exit_code == 0 and "before the network's activation" in whole.stderr
    bill = run("trades", store, "--net")
    assert bill.exit_code == 1 and "this bill would lack the earlier ones" in bill.stderr
    start = re.search(r"--start (\d+)", bill.stderr)[1]
    assert "would lack" not in run("trades", store, "--net", "--start", start).stderr
    earlier = run("trades", store, "--after", "1970-01-01")
    assert (earlier.exit_code, earlier.stdout) == (1, "")
    assert run("trades", store, "--after", earlier.stderr.split()[-1]).exit_code == 0
    assert contents(tmp_path) == before


@pytest.mark.long
def test_stored_trades_before_a_missing_block_are_still_exported(tmp_path: Path) -> None:
    store = write_store_with_anchors(tmp_path)
    result = run("trades", store)
    assert result.exit_code == 1 and "the ledger of TEA lacks trades 1 to 1 (" in result.stderr
    assert ",2.00,1,2.00" in result.stdout


# ------------------------------------------------------------------ a running peer


@pytest.mark.long
@needs_sockets
@real_time
async def test_running_peer_gives_the_same_output_as_its_files(store: Path) -> None:
    calls = [[], ["--net"], ["--json", "--member", CAROL.hex()], ["--market", "tea", "--start", 2]]
    stopped = [run("trades", store, *options).stdout for options in calls]
    async with gb.open_peer(CO_OP, keypair(1), store=store, alone=True) as peer:
        assert (await run_in_thread("trades", store)).stdout == stopped[0]
        async with control_socket.answer_clients(peer, str(store)):
            running = [(await run_in_thread("trades", store, *options)).stdout for options in calls]
            assert (await run_in_thread("trades", store)).stderr == "", "alice makes all seals"
    assert running == stopped


@pytest.mark.long
@needs_sockets
@real_time
async def test_export_omits_trades_finalized_after_it_began(store: Path) -> None:
    async with (
        gb.open_peer(CO_OP, keypair(1), store=store, alone=True) as peer,
        control_socket.answer_clients(peer, str(store)),
    ):

        def read() -> int:
            with ledger_source.open_source(str(store)) as source:
                stream = source.trades("TEA", source.begin(source.snapshots["TEA"], Query()))
                next(stream)
                trio.from_thread.run(deal, peer, peer, "buy", "5", "1")
                return 1 + len(list(stream))

        assert await trio.to_thread.run_sync(read) == 5
        assert len(await peer.ledger("TEA")) == 6


@pytest.mark.long
@needs_sockets
@real_time
async def test_running_peer_fetches_missing_blocks_for_export(store: Path) -> None:
    network, own = gb.MemoryNetwork(), store.with_name("carol.db")
    expected = run("trades", store).stdout
    async with (
        at_address(network, 1, "alice", genesis=CO_OP, store=store, alone=True),
        at_address(
            network, 3, "carol", "alice", genesis=CO_OP, store=own, keep_trades=timedelta(0)
        ) as carol,
        control_socket.answer_clients(carol, str(own)),
    ):
        await carol.wait_until_caught_up()
        assert (await run_in_thread("trades", own)).stdout == expected
    assert "lacks trades 0 to 3" in run("trades", own).stderr


@needs_sockets
@real_time
async def test_export_is_incomplete_if_the_peer_stops_midway(
    store: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def once(store: str, line: str) -> dict[str, object]:
        reply = control_socket.exchange(store, line)
        os.unlink(control_socket.socket_of(store))
        return reply

    monkeypatch.setattr(ledger_source, "exchange", once)
    async with (
        gb.open_peer(CO_OP, keypair(1), store=store, alone=True) as peer,
        control_socket.answer_clients(peer, str(store)),
    ):
        result = await run_in_thread("trades", store)
    assert result.exit_code == 1 and "stopped answering; export again" in result.stderr


@needs_sockets
def test_socket_left_by_a_killed_peer_is_ignored(store: Path) -> None:
    with (
        socket.socket(socket.AF_UNIX) as left,
        control_socket.address_of(f"{store}.socket") as address,
    ):
        left.bind(address)
    assert len(rows_of(run("trades", store))) == len(EXPECTED_ROWS)


@needs_sockets
@real_time
@pytest.mark.parametrize("line", [":ledger", ":ledger block zz", ":ledger block 00"])
async def test_malformed_request_is_answered_with_an_error(store: Path, line: str) -> None:
    async with (
        gb.open_peer(CO_OP, keypair(1), store=store, alone=True) as peer,
        control_socket.answer_clients(peer, str(store)),
    ):
        reply = await trio.to_thread.run_sync(control_socket.exchange, str(store), line)
    assert reply["error"].startswith(("unknown request", "invalid reference"))
