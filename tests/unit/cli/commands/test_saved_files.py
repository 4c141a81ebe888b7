"""Input as other programs write it: encodings, line endings, CSV dialects and number types."""

import json
import os
from collections.abc import AsyncGenerator, Callable
from datetime import timedelta
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from support.virtual_time import real_time

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.common.genesis_toml import read_toml
from gossipbook.cli.prompt.pipe import Pipe, read_lines
from gossipbook.cli.prompt.session import Session
from gossipbook.cli.replay.tape import TRADE_COLUMNS, _write_trades
from gossipbook.market_data import Candles
from gossipbook.util.csv_writer import CsvWriter

KEY = gb.Keypair.from_seed(bytes(32)).peer_id.hex()
MARKET = '[[markets]]\nsymbol = "TEA"\n'
MEMBERS = f'[members]\nalice = "{KEY}"\n'
ORDERS = "1.0,1,11,100,1000000,1\n1.1,1,12,50,1000100,-1\n1.2,4,12,20,1000100,-1\n"

SAVED: dict[str, Callable[[str], bytes]] = {
    "as it is": str.encode,
    "by Notepad": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
    "by PowerShell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "big endian": lambda text: b"\xfe\xff" + text.encode("utf-16-be"),
    "with empty lines": lambda text: f"\n{text}\n\n".encode(),
}
forms = pytest.mark.parametrize("form", SAVED)


@forms
def test_all_file_types_are_read_in_all_encodings(form: str, tmp_path: Path) -> None:
    toml, network, key, flow = (tmp_path / name for name in ("m.toml", "m.network", "k", "o.CSV"))
    toml.write_bytes(SAVED[form](f'name = "Börse 茶"\n{MARKET}{MEMBERS}'))
    read_toml(str(toml)).save(network)
    network.write_bytes(SAVED[form](network.read_text()))
    assert gb.Genesis.load(network).name == "Börse 茶"
    gb.Keypair.from_seed(bytes(32)).save(key)
    key.write_bytes(SAVED[form](key.read_text()))
    assert gb.Keypair.load(key).peer_id.hex() == KEY
    flow.write_bytes(SAVED[form](ORDERS))
    result = CliRunner().invoke(gossipbook, ["replay", str(flow)])
    assert result.exit_code == 0, result.output


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (f'name = "d"\nwitnesses = 1\n{MARKET}{MEMBERS}', "not a list of names"),
        (f'name = "d"\n{MARKET}{MEMBERS}quorum = "majority"\n', "above the first table"),
        (f'name = "d"\nstart = "2026-01-01T17.30Z"\n{MARKET}', "fraction of an hour"),
        (f"name = “d”\n{MARKET}", "line 1 has “, a typographic quote"),
        (f'name = "d"\nwitnesses = ["Alice"]\n{MARKET}{MEMBERS}', "is it alice?"),
        (f'name = "d"\n{MARKET}name', "invalid TOML"),
        (f'name = "d"\n{MARKET}[members]\nann.lee = "{KEY}"', 'needs quotes; write "ann.lee" ='),
        (
            f'name = "d"\n{MARKET}member_funds.a.b.cash = 1\n[members]\n"a.b" = "{KEY}"',
            'needs quotes; write member_funds."a.b" =',
        ),
    ],
)
def test_toml_error_includes_its_cause(text: str, cause: str, tmp_path: Path) -> None:
    path = tmp_path / "m.toml"
    path.write_text(text, "utf-8")
    with pytest.raises(gb.UsageError, match=cause):
        read_toml(str(path))


def test_member_may_be_named_like_a_toml_setting(tmp_path: Path) -> None:
    path = tmp_path / "m.toml"
    path.write_text(f'name = "d"\n{MARKET}[members]\nstart = "{KEY}"\n')
    assert set(read_toml(str(path)).names.values()) == {"start"}


def test_latin_1_and_empty_files_are_refused(tmp_path: Path) -> None:
    path = tmp_path / "m.toml"
    path.write_bytes(f'name = "Börse"\n{MARKET}'.encode("latin-1"))
    with pytest.raises(gb.UsageError, match=r"byte 10, 0xf6, is not valid UTF-8"):
        read_toml(str(path))
    path.write_bytes(b"\r\n")
    result = CliRunner().invoke(gossipbook, ["replay", str(path)])
    assert result.exit_code == 2 and "is empty" in result.output


@pytest.mark.parametrize(
    "table",
    [
        "time,side,price,quantity,id\n9:00,buy,10.5,2,a\n9:01,sell,10.25,1.5,b\n",
        "Order_ID;Side;Limit Price;Qty\na;Buy;10,5;2\nb;Sell;10,25;1,5\n",
        "\nSide\tPrice\tSize\nb\t10.50\t2.0\ns\t10.25\t1.5\n\n",
        "sep=,\nMy orders,,\n,,\nside,price,qty\nbuy,10.5,2\n,,\nsell,10.25,1.5\n",
    ],
)
@forms
def test_order_table_is_replayed_in_all_dialects(table: str, form: str, tmp_path: Path) -> None:
    path = tmp_path / "orders.txt"
    path.write_bytes(SAVED[form](table))
    result = CliRunner().invoke(gossipbook, ["replay", str(path), "--json"])
    assert result.exit_code == 0, result.output
    assert json.loads(result.stdout)["trades"] == [[1, 0, 1_050, 15]]
    assert "units of 1/100, quantities in units of 1/10" in result.stderr


def test_matching_case_from_the_docs_passes(tmp_path: Path) -> None:
    page = (Path(__file__).parents[4] / "docs/reference/cli.md").read_text()
    path = tmp_path / "case.txt"
    section = page.partition("## Matching cases")[2]
    path.write_text(section.split("```text\n")[1].split("```")[0])
    result = CliRunner().invoke(gossipbook, ["replay", str(path)])
    assert result.exit_code == 0, result.output


def test_mismatch_in_truncated_lobster_file_mentions_truncation(tmp_path: Path) -> None:
    path = tmp_path / "cut.csv"
    missing = "1.25,4,99,50,1000100,-1\n"  # executes an order that the file does not place
    path.write_text(ORDERS + missing + "1.3,1,13,10,1000100,1\n1.4,4,13,10,1000100,1\n")
    result = CliRunner().invoke(gossipbook, ["replay", str(path)])
    assert result.exit_code == 1 and "the file is truncated: 1 messages" in result.output


def test_formulas_and_control_characters_from_files_are_escaped(tmp_path: Path) -> None:
    genesis = gb.Genesis("a\u202eb", [gb.Market("=1+1", "0.0000000001")])
    genesis.save(tmp_path / "m.network")
    shown = CliRunner().invoke(gossipbook, ["genesis", "--show", str(tmp_path / "m.network")])
    assert "a\\u202eb" in shown.output
    cluster = gb.sim.Cluster(genesis, peers=1)
    order = gb.LimitOrder("=1+1", "buy", price="0.0000000007", quantity=1)
    cluster.submit(0, [order, gb.MarketOrder("=1+1", "sell", quantity=1)])
    text = StringIO()
    writer = CsvWriter(text, TRADE_COLUMNS, numeric={"price"})
    _write_trades(writer, cluster.peers[0].trades("=1+1"))
    _, market, taker, _, price, *_ = text.getvalue().splitlines()[1].split(",")
    assert (market, taker[:6], price) == ("'=1+1", "'=1+1/", "0.0000000007")


@forms
@real_time
async def test_piped_commands_are_read_in_all_encodings(form: str) -> None:
    reader, writer = os.pipe()
    os.write(writer, SAVED[form]("buy 1 50\n# für alle\nbook"))
    os.close(writer)
    lines = [line async for line in read_lines(reader)]
    os.close(reader)
    assert [line.strip() for line in lines if line] == ["buy 1 50", "# für alle", "book"]


@real_time
async def test_overlong_line_is_refused_with_line_number(
    capsys: pytest.CaptureFixture[str],
) -> None:
    async def lines() -> AsyncGenerator[str | None]:
        yield None

    pipe = Pipe(None)
    async with gb.open_peer(gb.Genesis("shop", [gb.Market("TEA")]), gb.Keypair.generate()) as peer:
        await pipe.answer(Session(peer), lines())
    assert pipe.failures == 1 and "line 1: the command is too long" in capsys.readouterr().err


@pytest.mark.parametrize("length", ["1m", "60s", 60, 60.0, timedelta(minutes=1)])
def test_candle_length_accepts_all_spellings_of_a_minute(length: Any) -> None:
    (candle,) = with_one_trade(Candles(length)).rows
    assert candle.ms % 60_000 == 0


@pytest.mark.parametrize("length", ["", "m", "1x", "nanm", 0, -1, "0s", True, None, float("nan")])
def test_invalid_candle_length_is_refused(length: Any) -> None:
    with pytest.raises(gb.UsageError):
        Candles(length)


def with_one_trade(candles: Candles) -> Candles:
    cluster = gb.sim.Cluster(gb.Genesis("candles", [gb.Market("TEA")]), peers=1)
    bid = gb.LimitOrder("TEA", "buy", price=1, quantity=1)
    cluster.submit(0, [bid, gb.MarketOrder("TEA", "sell", quantity=1)])
    candles.feed(cluster.peers[0].history("TEA"))
    return candles


def test_genesis_warns_if_its_start_time_seems_to_be_in_seconds() -> None:
    with pytest.warns(UserWarning, match="begins on 1970-01-21"):
        genesis = gb.Genesis("old", [gb.Market("TEA")], start=1_767_225_600)
    assert gb.Genesis.decode(genesis.encode()) == genesis


class Cell:
    """An integer-like value that is not an int, such as numpy's."""

    def __init__(self, number: int) -> None:
        self._number = number

    def __index__(self) -> int:
        return self._number


def test_integer_like_values_are_accepted_but_bool_is_not() -> None:
    assert gb.LimitOrder("TEA", "buy", price=Cell(7), quantity=Cell(2)).quantity == 2  # type: ignore[arg-type]
    assert gb.Market("TEA").round_quantity(Cell(3)) == 3  # type: ignore[arg-type]
    with pytest.raises(gb.InvalidCommand, match="True"):
        gb.LimitOrder("TEA", "buy", price=True, quantity=1)
