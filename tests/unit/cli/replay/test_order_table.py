"""`gossipbook replay` on tables of orders and on LOBSTER files with a header."""

import json
import re
import shlex
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import pytest
from click.testing import CliRunner

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.replay.runner import read_file, run_case
from gossipbook.cli.replay.table_heads import NAMES, TableOptions
from gossipbook.cli.replay.table_rows import columns_named


class Outcome(NamedTuple):
    status: int
    reports: list[dict[str, Any]]
    stderr: str

    def rows(self, field: str) -> list[str]:
        """Return the trades, bids or asks of all symbols, each as a space-separated string."""
        assert self.status == 0, self.stderr
        items = [item for report in self.reports for item in report["table"][field]]
        return [" ".join(map(str, item.values())) for item in items]


Replay = Callable[..., Outcome]


@pytest.fixture
def replay(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Replay:
    monkeypatch.chdir(tmp_path)

    def run(text: str, *options: str) -> Outcome:
        Path("t.csv").write_text(text, "utf-8")
        arguments = ["replay", "t.csv", "--json", *options]
        result = CliRunner().invoke(gossipbook, arguments, catch_exceptions=False)
        reports = [json.loads(line) for line in result.stdout.splitlines()]
        return Outcome(result.exit_code, reports, result.stderr)

    return run


@pytest.mark.parametrize("options", [(), ("--peers", "2")])
def test_documented_table_gives_documented_output(replay: Replay, options: tuple[str]) -> None:
    page = (Path(__file__).parents[4] / "docs/guides/replaying.md").read_text("utf-8")
    table, output = [page.split(f"```{kind}\n")[1].split("```")[0] for kind in ("text", "json")]
    outcome = replay(table, *options)
    assert outcome.status == 0
    assert [report["table"] for report in outcome.reports] == [json.loads(output)]
    assert outcome.stderr.splitlines() == [
        "t.csv: prices in units of 1/100, quantities in units of 1/10",
    ]


def test_report_shows_the_original_id_and_number_of_each_order(replay: Replay) -> None:
    outcome = replay("id,side,price,qty\n707,buy,10.5,2\n,sell,10.5,1\n,sell,11,1\n,sell,11,3\n")
    (report,) = outcome.reports
    assert (report["case"], report["trades"]) == ("t.csv", [[1, 0, 105, 1]])
    assert outcome.rows("trades") == ["line 3 707 10.5 1"]
    assert outcome.rows("asks") == ["line 4 11.0 1", "line 5 11.0 3"]


def test_meaning_of_a_letter_depends_on_the_field_of_its_column(replay: Replay) -> None:
    table = "{0},id,side,price,qty\n{1},a,B,10,5\n{2},a,B,10,{3}\n{1},b,S,10,3\n"
    assert replay(table.format("type", *"LC5")).rows("trades") == []
    for letters, trades in [("AC5", []), ("ND2", []), ("AM2", ["b a 10 2"])]:
        assert replay(table.format("action", *letters)).rows("trades") == trades
        assert "2: column 'type'" in replay(table.format("type", *letters)).stderr
        declared = replay(table.format("type", *letters), "--column", "type=action")
        assert declared.rows("trades") == trades
    modified = replay(table.format("type", *"LC5") + "M,b,S,10,1")
    assert modified.status == 2 and "5: column 'id': 'b' repeats" in modified.stderr


def test_json_document_is_not_taken_for_a_table(replay: Replay) -> None:
    for text in ('[\n {"op": "case"}\n]', '[{"op": "case"}]', "[]", '{\n "op": "case"\n}'):
        outcome = replay(text)
        assert outcome.status == 2 and "one object per line" in outcome.stderr
    assert replay("[Orders]\nside,price,qty\nbuy,1,1").status == 0


def test_each_symbol_has_its_own_book_ids_and_units(replay: Replay) -> None:
    outcome = replay(
        "id,pair,action,side,price,qty\n1,BTC,new,buy,50000,1\n1,ETH,new,sell,0.5,1\n"
        "2,ETH,new,buy,0.5,3\n3,BTC,new,buy,7,1\n3,,cancel\n"
    )
    assert [report["case"] for report in outcome.reports] == ["t.csv: BTC", "t.csv: ETH"]
    assert [report["table"]["symbol"] for report in outcome.reports] == ["BTC", "ETH"]
    assert outcome.rows("trades") == ["2 1 0.5 1"]
    assert outcome.rows("bids") == ["1 50000 1", "2 0.5 2"]


def test_symbols_that_differ_in_case_share_a_book_with_a_warning(replay: Replay) -> None:
    outcome = replay("symbol,side,price,qty\nTEA,buy,10,2\ntea,sell,10,1\n,sell,10,1")
    assert outcome.rows("trades") == ["line 3 line 2 10 1", "line 4 line 2 10 1"]
    assert "t.csv: line 3: symbol 'tea' is read as 'TEA'" in outcome.stderr


@pytest.mark.parametrize(
    "table",
    [
        "id,action,side,price,qty\na,created,bid,10,5\na,deleted,bid,10,0\nb,created,ask,10,5",
        "id,action,price,qty\na,buy,10,5\na,cancel,,\nb,sell,10,5",
        "id,type,side,price,qty\na,limit,B,10,5\na,cancel,-,-,-\nb,limit,S,10,5",
        "id,action,side,price,qty\na,A,B,10,5\na,C,N,10,5\nb,A,A,10,5",
        "id,order_id,event,side,price,qty\n1,a,add,b,10,5\n2,a,CancelOrder\n3,b,add,s,10,5",
        "id,action,side,price,qty\na,new,buy,10,5\na,modify,buy,10,0\nb,new,sell,10,5",
        "id,side,price,qty,status\na,buy,10,5,New\na,buy,10,5,Canceled\nb,sell,10,5,Filled",
        "id,side,price,qty,status\na,buy,10,5,Rejected\nb,sell,10,5,Filled",
        "id,type,side,price,qty\na,ioc,buy,10,5\nb,limit,sell,10,5",
        "id,side,price,qty,timeInForce\na,buy,10,5,Fill or Kill\nb,sell,10,5,DAY",
        "id,type,ordertype,price,vol\na,buy,market,9.99,5\nb,sell,limit,10,5",
        "id,type,price,qty\na,Market Buy,,5\nb,SELL_LIMIT,10,5",
    ],
)
def test_closed_or_non_resting_order_does_not_trade_later(replay: Replay, table: str) -> None:
    outcome = replay(table)
    assert outcome.rows("trades") == outcome.rows("bids") == []
    assert outcome.rows("asks") == ["b 10 5"]


@pytest.mark.parametrize(
    ("cells", "trades"),
    [
        ("market,gtc,no,,3", ["b a 10 2"]),
        ("market,fok,no,,3", []),
        ("market,fok,no,,2", ["b a 10 2"]),
        ("limit,gtc,yes,10,2", []),
        ("LIMIT_MAKER,GTC,no,10,2", []),
        ("ioc,gtc,no,10,3", ["b a 10 2"]),
    ],
)
def test_order_type_and_time_in_force_are_combined(
    replay: Replay, cells: str, trades: list[str]
) -> None:
    outcome = replay(f"id,side,type,tif,post_only,price,qty\na,sell,,,,10,2\nb,buy,{cells}")
    assert (outcome.rows("trades"), outcome.rows("bids")) == (trades, [])


@pytest.mark.parametrize(
    ("head", "first", "second"),
    [
        ("Trader", "Christopher", "X"),
        ("trader", "Day", "SL"),
        ("username", "ann", "bob"),
        ("Counterparty", "Ann", "Bob"),
        ("Entered By", "Ann", "Bob"),
        ("First Name", "Ann", "Bob"),
        ("Commission Amount", "0.25", "0.10"),
        ("account_id", "4711", "17"),
        ("Fee (USD)", "0.25", "0.10"),
        ("comment", "do not cancel", "call at 10:30"),
        ("note", "cancelled", "IOC"),
        ("ref", "x17", "x5"),
        ("Reference No", "4711", "4712"),
        ("ref", "-", "-"),
        ("Fee [USD]", "0.25", "0.10"),
        ("fee_rate", "0.25", "0.25"),
        ("Maker Fee", "0.25", "0.10"),
        ("trading_fee", "0.25", "0.10"),
        ("FEESPAID", "0.25", "0.10"),
        ("external_ref", "x17", "x5"),
        ("Your Reference", "x17", "x5"),
        ("internal_note", "call", "call"),
        ("delivery", "", ""),
        ("symbol", "", ""),
    ],
)
def test_harmless_or_empty_column_is_ignored_and_reported(
    replay: Replay, head: str, first: str, second: str
) -> None:
    outcome = replay(f"side;price;qty;{head}\nbuy;10;1;{first}\nsell;10;1;{second};")
    assert outcome.reports[0]["trades"] == [[1, 0, 10, 1]]
    assert f"t.csv: ignored columns: {head!r}\n" in outcome.stderr


@pytest.mark.parametrize(
    ("head", "known", "unknown"),
    [
        ("action", "C", "R"),
        ("action", "buy", "kill"),
        ("event", "trade", "pull"),
        ("type", "M", "T"),
        ("direction", "Buy", "Open Long"),
        ("post only", "yes", "maybe"),
        ("status", "open", "killed"),
        ("status", "filled", "void"),
        ("status", "", "storniert"),
        ("tif", "", "AtTheClose"),
        ("type", "", "spot"),
    ],
)
def test_unknown_word_in_a_known_column_is_refused(
    replay: Replay, head: str, known: str, unknown: str
) -> None:
    outcome = replay(f"side,price,qty,{head}\nbuy,10,1,{known}\nsell,10,1,{unknown}")
    assert (outcome.status, outcome.reports) == (2, [])
    assert f"t.csv:3: column {head!r}: {unknown!r} is unknown" in outcome.stderr


@pytest.mark.parametrize(
    ("heads", "rows", "error"),
    [
        ("action", "EVENT_NEW CANCEL_REJECTED", "3: column 'action': 'CANCEL_REJECTED' is unk"),
        ("action", "EVENT_NEW EVENT_CANCEL_ALL", "3: column 'action': 'EVENT_CANCEL_ALL' is unk"),
        ("action", "EVENT_NEW EVENT_OTHER", "3: column 'action': 'EVENT_OTHER' is unknown"),
        ("execType", "0 4", "3: column 'execType': 'cancelled' ends an order"),
        ("id", "a a", "3: column 'id': 'a' repeats"),
        ("id,OrderHash", "1,a 2,a", "3: column 'OrderHash': 'a' repeats"),
        ("id,action,status", "a,new,Replaced", "2: column 'status': 'Replaced' contradicts"),
        ("id,ref,action", "1,,new 2,1,cancel", "3: column 'ref': '1' finds no order to change"),
        ("id,ref", "1,a ,a", "3: column 'ref': 'a' repeats line 2"),
        ("id,action,status", "a,new,Expired", "2: column 'status': 'Expired' contradicts"),
        ("id,action,status", "a,new,new a,cancel,CancelRejected", "3: column 'status': 'CancelR"),
        ("id,op,status", "a,OP_NEW,new a,OP_UPDATE,canceled", "3: column 'status': 'canceled' co"),
        ("ordStatus,status", "CANCELED,new NEW,new", "2: column 'ordStatus': 'CANCELED' contra"),
        ("ordStatus,action", "4,new 0,new", "2: column 'ordStatus': 'cancelled' contradicts"),
        ("ordStatus,event", "CANCELED,EVENT_NEW", "2: column 'ordStatus': 'CANCELED' contradicts"),
        ("ordStatus", "CANCELED SUSPENDED", "3: column 'ordStatus': 'SUSPENDED' is unknown"),
        ("id,ordStatus", "a,0 a,9", "3: column 'ordStatus': '9' is unknown"),
        ("id,ordStatus,execType", "a,0,0 a,1,5", "3: column 'execType': 'replaced' contradicts"),
        ("id,action,tif", "a,new, a,amend,ioc", "3: only an order's amounts can be amended"),
        ("id,action", "a,new ,cancel", "3: this cancel or amendment names no order"),
        ("id,action", "a,cancel a,new", "2: column 'id': 'a' finds no order to change"),
        ("id,status", "a,rejected a,new", "2: column 'id': 'a' finds no order to change"),
        ("id,action,sym", "a,cancel, a,new,X b,new,Y", "2: column 'id': 'a' finds no order"),
        ("type", "C C", "2: column 'type': 'C' places no order in any row"),
        ("type", "trade trade", "2: column 'type': 'trade' places no order in any row"),
    ],
)
def test_table_that_may_hide_a_cancel_or_amendment_is_refused(
    replay: Replay, heads: str, rows: str, error: str
) -> None:
    outcome = replay(bids(heads, rows))
    assert (outcome.status, outcome.reports) == (2, [])
    assert f"Error: t.csv:{error}" in outcome.stderr


def test_open_status_at_another_price_is_refused(replay: Replay) -> None:
    table = "id,side,price,qty,status\na,buy,10,5,open\na,buy,{},5,open"
    assert replay(table.format("10.0")).rows("bids") == ["a 10 5"]
    assert "t.csv:3: column 'price': '9' may amend the order" in replay(table.format(9)).stderr


def test_open_status_with_another_quantity_is_refused_unless_a_fill_explains_it(
    replay: Replay,
) -> None:
    table = "id,side,price,qty,status\na,buy,10,5,open\n{}a,buy,10,2,open"
    assert "t.csv:3: column 'qty': '2' may amend the order" in replay(table.format("")).stderr
    assert replay(table.format("a,buy,10,3,partial\n"), "--skip", "fills").status == 0


def test_cancel_in_another_symbol_is_only_skipped(replay: Replay) -> None:
    assert replay(bids("id,action,sym", "a,cancel,Y a,new,X")).rows("bids") == ["a 10 1"]


@pytest.mark.parametrize(
    ("heads", "rows", "error", "resting"),
    [
        ("id,type", "a,limit b,StopLimit", "3: a stop, iceberg or auction order", "a"),
        ("id,type", "a,iceberg b,limit", "2: a stop, iceberg or auction order", "b"),
        ("id,type,tif", "a,limit,opg b,,", "2: a stop, iceberg or auction order", "b"),
        ("id,status", "a,new b,cancelled", "3: column 'status': 'cancelled' ends an order", "a"),
        ("id,status", "a,new b,replaced", "3: column 'status': 'replaced' changes an order", "a"),
        ("status", "new amended", "3: column 'status': 'amended' changes an order", "line 2"),
        ("id,status", "a,expired b,new", "2: column 'status': 'expired' ends an order", "b"),
        ("id,status", "a,new a,filled", "3: column 'status': 'filled' reports a trade", "a"),
        ("id,action", "a,A a,E", "3: column 'action': 'E' reports a trade", "a"),
    ],
)
def test_row_that_cannot_be_replayed_is_refused_until_its_option_is_given(
    replay: Replay, heads: str, rows: str, error: str, resting: str
) -> None:
    outcome = replay(bids(heads, rows))
    assert (outcome.status, outcome.reports) == (2, [])
    assert f"Error: t.csv:{error}" in outcome.stderr
    assert replay(bids(heads, rows), *advised_options(outcome)).rows("bids") == [f"{resting} 10 1"]


def test_skipping_applies_only_to_the_named_rows_of_a_table(replay: Replay) -> None:
    assert replay(bids("type", "stop"), "--skip", "cancelled", "--skip", "fills").status == 2
    assert "--skip is for tables of orders" in replay(MESSAGES, "--skip", "fills").stderr


@pytest.mark.parametrize("cell", ["Removed", "Rejected", "1", "IOC", "yes"])
def test_option_ignores_whatever_a_column_says(replay: Replay, cell: str) -> None:
    rows = ["a,new,sell,10,5", "b,new,sell,11,1", "a,amend,,,3", "b,cancel,,,", "c,new,buy,11,4"]
    table = "id,action,side,price,qty,my cell\n" + "".join(f"{row},{cell}\n" for row in rows)
    assert replay(table).status == 2
    outcome = replay(table, "--ignore", "My Cell")
    assert "ignored columns: 'my cell'" in outcome.stderr
    assert (outcome.rows("trades"), outcome.rows("bids")) == (["c a 10 3"], ["c 11 1"])


@pytest.mark.parametrize(
    ("heads", "rows", "resting"),
    [
        ("id,action,reason", "a,new,mine a,cancel,cancelled", 0),
        ("id,action,status", "a,new,cancelled a,cancel,cancelled", 0),
        ("id,action,status", "a,new,replaced a,amend,replaced", 1),
        ("id,ref", "a,batch b,batch", 2),
        ("id,action", "a,new a,OrderCancelReplace", 1),
        ("id,ordStatus,execType", "a,0,0 a,6,6 a,4,4", 0),
        ("action,tif,status", "new,ioc,expired", 0),
        ("id,type,trader", "a,limit,ann a,cancel,ann a,limit,bob", 1),
        ("id,action,trader", "a,new,ann a,new,bob", 1),
    ],
)
def test_further_column_that_hides_no_cancel_needs_no_option(
    replay: Replay, heads: str, rows: str, resting: int
) -> None:
    assert len(replay(bids(heads, rows)).rows("bids")) == resting


@pytest.mark.parametrize(
    ("heads", "rows"),
    [
        ("OrderHash,Action", "a,EVENT_NEW b,EVENT_NEW a,EVENT_CANCEL c,EVENT_FILL"),
        ("OrderHash,Action", "a,new b,new a,cancel"),
        ("id,type", "a,OrderAddedEvent b,OrderAddedEvent a,OrderDeletedEvent"),
        ("id,action", "a,new b,new a,MSG_TYPE_CXL"),
        ("id,order id,event", "1,a,EVENT_NEW 2,b,EVENT_NEW 3,a,EVENT_CANCEL"),
    ],
)
def test_cancel_in_an_event_log_removes_its_order(replay: Replay, heads: str, rows: str) -> None:
    outcome = replay(bids(heads, rows))
    assert outcome.rows("bids") == ["b 10 1"]
    assert outcome.stderr.count("prices in units") == 1


@pytest.mark.parametrize("head", ["OrderHash", "ref"])
def test_cancel_that_finds_its_order_only_by_a_further_id_is_refused(
    replay: Replay, head: str
) -> None:
    table = bids(f"id,{head},action", "1,a,new 2,b,new 3,a,cancel")
    assert advised_options(replay(table)) == ["--column", f"{head}=id"]
    assert replay(table, "--column", f"{head}=id").rows("bids") == ["b 10 1"]


@pytest.mark.parametrize("head", ["reference", "ref", "client_ref"])
@pytest.mark.parametrize(
    ("rows", "trades"),
    [
        ("a,new,sell,40 b,new,buy,45 a,filled,sell,40 b,filled,buy,45", ["b a 40 5"]),
        ("a,new,sell,40 a,replaced,sell,50 b,new,buy,45", []),
        ("a,new,sell,40 a,cancelled,sell,40 b,new,buy,45", []),
    ],
)
def test_repeated_reference_is_offered_as_the_missing_id(
    replay: Replay, head: str, rows: str, trades: list[str]
) -> None:
    table = f"{head},status,side,price,qty\n" + "".join(f"{row},5\n" for row in rows.split())
    refusal = replay(table)
    assert refusal.status == 2 and f"pass --column {head}=id, and otherwise" in refusal.stderr
    assert replay(table, "--column", f"{head}=id").rows("trades") == trades


def test_reference_that_several_orders_share_can_be_ignored(replay: Replay) -> None:
    table = bids("ref", "batch batch")
    assert "and otherwise --ignore ref" in replay(table).stderr
    assert len(replay(table, "--ignore", "ref").rows("bids")) == 2


def test_invalid_amendment_in_an_event_log_is_refused(replay: Replay) -> None:
    rows = "a,EVENT_NEW,limit,buy,10,2\na,EVENT_UPDATE,limit,buy,?,1"
    outcome = replay(f"id,action,type,side,price,qty\n{rows}")
    assert outcome.status == 2 and "t.csv:3: column 'price': '?'" in outcome.stderr


def bids(heads: str, rows: str) -> str:
    """Return a table of equal bids with further columns, whose rows are separated by spaces."""
    return f"side,price,qty,{heads}\n" + "".join(f"buy,10,1,{row}\n" for row in rows.split())


def test_only_a_case_with_expected_results_is_said_to_pass(tmp_path: Path) -> None:
    table, messages = tmp_path / "t.csv", tmp_path / "messages.csv"
    table.write_text("side,price,qty\nbuy,1,1")
    messages.write_text(MESSAGES)
    for files, conclusion in [
        ([table], "Replayed through one engine. There were no expected results to compare."),
        ([table, messages], "passed, through one engine. Cases without any: 1."),
        ([messages], "Every case passed, through one engine."),
    ]:
        result = CliRunner().invoke(gossipbook, ["replay", *map(str, files)])
        assert result.exit_code == 0 and result.stdout.endswith(f"{conclusion}\n")


def test_rejected_cancellation_leaves_the_order_open(replay: Replay) -> None:
    outcome = replay("id,side,price,qty,status\na,buy,10,5,New\na,buy,10,5,Cancel Rejected")
    assert outcome.rows("bids") == ["a 10 5"]


def test_every_skipped_or_rejected_row_is_reported(replay: Replay) -> None:
    outcome = replay(
        "My orders\nid,action,side,type,price,qty\n"
        "a,new,buy,limit,10,1\n"
        "a,new,buy,limit,11,1\n"
        '# a comment,"with a quote\n'
        "z,cancel\n"
        "y,amend\n"
        "b,new,sell,stop,9,1\n"
        "id,action,side,type,price,qty\n"
        "c,new,sell,limit,10,1\n"
        "a,cancel\n" + "c,trade,sell,,10,1\n" * 12,
        "--skip=unsupported",
    )
    assert [line for line in outcome.stderr.splitlines() if "in units of" not in line] == [
        "t.csv: line 1: left out: above the table",
        "t.csv: line 5: left out: comment",
        "t.csv: line 9: left out: repeats the header",
        "t.csv: lines 6, 7: left out: changes an order that no earlier row places",
        "t.csv: line 8: left out: stop, iceberg and auction orders are not supported",
        (
            "t.csv: lines 12, 13, 14, 15, 16, 17, 18, 19, 20, 21 and 2 more: left out: "
            "reports a fill or a status, not a request"
        ),
        "t.csv: line 4: rejected: an order with this id is still open",
        "t.csv: line 11: rejected: the order was filled already",
    ]
    assert outcome.rows("rejected") == [
        "4 a an order with this id is still open",
        "11 a the order was filled already",
    ]


def test_status_column_distinguishes_new_orders_from_amendments(replay: Replay) -> None:
    outcome = replay(
        "id,side,price,qty,status\na,buy,10,5,New\na,buy,9,4,Replaced\na,buy,9,1,Pending Cancel"
    )
    assert outcome.rows("bids") == ["a 9 4"]
    assert "line 4: left out: reports a fill or a status" in outcome.stderr


@pytest.mark.parametrize(
    "table",
    [
        'id,side,price,qty,note\n#1,buy,10,1,"two\nlines, ""quoted""\n# no comment"\n#2,sell,10,1,',
        '"A title\nid,side,"Limit\nPrice",Qty (lots)\n#1,buy,10,1\n#2,sell,10,1',
        "# side, price, qty\n" * 30 + "id;side;price;qty\n#1;buy;10;1\n# 3;buy;11;1\n#2;sell;10;1",
        'id;side;price;qty;note\n#1;buy;10;1;5" a,b,c,d,e,f,g,h,i,j,k,l,m\n#2;sell;10;1;7"',
    ],
)
def test_hash_sign_inside_data_does_not_start_a_comment(replay: Replay, table: str) -> None:
    outcome = replay(table)
    assert (outcome.rows("trades"), outcome.rows("bids")) == (["#2 #1 10 1"], [])


def test_header_may_be_a_comment(replay: Replay) -> None:
    assert replay("# side,price,qty\nbuy,10,1\n#buy,11,1").rows("bids") == ["line 2 10 1"]


@pytest.mark.parametrize(
    ("separator", "price", "quantity", "read"),
    [
        (",", "0.03000001", "1.00000001", "0.03000001 1.00000001"),
        (",", "1.95E-10", "5e12", "0.000000000195 5000000000000"),
        (",", "1.000000000000000001", "1", "1.000000000000000001 1"),
        (",", "2.000", "1", "2 1"),
        (",", '"10,5"', "1", "10.5 1"),
        (",", '"1,234.50"', '"2,000"', "1234.5 2000"),
        ("\t", "2.125", "1 000", "2.125 1000"),
        (";", "2,125", "1", "2.125 1"),
        (";", "2.125", "0.125", "2.125 0.125"),
        (";", "2.000", "1.234,50", "2000 1234.5"),
    ],
)
def test_number_is_read_exactly(
    replay: Replay, separator: str, price: str, quantity: str, read: str
) -> None:
    table = f"side;price;qty\nbuy;{price};{quantity}".replace(";", separator)
    assert replay(table).rows("bids") == [f"line 2 {read}"]


@pytest.mark.parametrize(
    ("table", "error"),
    [
        ("side,price\nbuy,1", "1: there is no column 'quantity'"),
        ("side;price;qty\nbuy;10;2.000", "2: column 'qty': '2.000' is ambiguous; write 2000 or 2,"),
        ("side;price;qty\nb;10,5;1\nb;1;1.250", "3: column 'qty': '1.250' is ambiguous; write 125"),
        ('side,price,qty\nbuy,"1,000",1', "2: column 'price': '1,000' is ambiguous"),
        ("side\tprice\tqty\nbuy\t1,000\t1", "2: column 'price': '1,000' is ambiguous"),
        ("side,price,qty\nbuy,1,000,5", "1: unknown columns could change the trades: 4 (unn"),
        ("side;price;qty\nb;1,5;1\nb;1.5;1", "3: column 'price': '1.5' does not fit the decimal c"),
        ("side,price,qty\nbuy,,1", "2: column 'price': an empty cell is not a number"),
        ("side,price,qty\nbuy,nan,1", "2: column 'price': 'nan' is not a number"),
        ("side,price,qty\nbuy,1,0", "2: column 'qty': '0' is not above zero"),
        ("side,price,qty\nbuy,1,-2", "2: column 'qty': '-2' is not above zero"),
        ("side,price,qty\nbuy,1e-19,1", "2: column 'price': '1e-19' has too many decimals"),
        ("side,price,qty\nbuy,1e999999999,1", "2: column 'price': '1e999999999' is too large"),
        (
            "side,price,qty\nb,1,1e-18\nb,1,10",
            "3: column 'qty': '10' is too large: the maximum is 9.",
        ),
        ("side,price,qty\nbuy,1,1\nhold,1,1", "3: column 'side': 'hold' is unknown; write one"),
        ("side,price,qty\nhold,1,1", "2: column 'side': 'hold' is unknown; write one of buy"),
        ("side,price,qty\nbuy,1,1\n,1,1", "3: no side in ',1,1'; write buy or sell"),
        ("type,price,qty\nlimit,1,1", "2: no side in 'limit,1,1'; write buy or sell under 'side'"),
        ("```csv\nside,price,qty\nbuy,1,1\n```", "4: no side in '```'"),
        ("side,price,qty,tif\nb,1,1,ioc\nb,1,1,soon", "3: column 'tif': 'soon' is unknown"),
        ("side,price,qty,type,tif\nb,1,1,ioc,fok", "2: column 'tif': 'fok' contradicts ioc"),
        ("side,price,qty,type,tif\nb,1,1,market,post", "2: column 'tif': 'post' makes a post-only"),
        ("side,price,qty,sym\nb,1,1,A\nb,1,1,B\nb,1,1,", "4: column 'sym': an empty cell is not a"),
        ("id,action,price,qty\na,buy,1,1\na,amend,,", "3: column 'price': an empty cell is not a"),
        ('side,price,qty,note\nb,1,1,"a\nb"\nb,x,1,', "4: column 'price': 'x' is not a number"),
        ('side,price,qty,note\nb,1,1,"5 inch\ns,1,1,"x"', "2: a quote in 'b,1,1,\"5 inch' is not"),
        ("side,price,qty\nbuy,\x1b[2J,1", r"2: column 'price': '\x1b[2J' is not a number"),
        pytest.param(
            "side,price,qty\nb,1," + "1" * 200_000,
            "2: the line exceeds the limit of 65,536",
            id="huge cell",
        ),
        ("1.0,1,11,100,99,1\n1.1,1,12,2.5,99,1", "2: column 'size': '2.5' is not a whole number"),
        ("Time,Type,ID,Size,Price,Direction\n1.0,1,11,5,99,0", "2: column 'Direction': '0' is not"),
    ],
)
def test_error_includes_line_column_and_value(replay: Replay, table: str, error: str) -> None:
    outcome = replay(table)
    assert (outcome.status, outcome.reports) == (2, [])
    assert f"Error: t.csv:{error}" in outcome.stderr


MESSAGES = "1.0,1,11,100,990,1\n1.2,4,11,20,990,1\n"


@pytest.mark.parametrize(
    "text",
    [
        "Time,Type,OrderID,Size,Price,Direction\n" + MESSAGES,
        "V1,V2,V3,V4,V5,V6\n" + MESSAGES,
        "time,type,id,size,price,side\n" + re.sub(r",(\d+)", r",\1.0", MESSAGES),
        "# AAPL, 21 June\n" + MESSAGES,
        "\n" + MESSAGES.replace("\n", ",null\n"),
        ";time;side;price;size;order_id;event_type\n0;1,0;1;990;100;11;1\n1;1,2;1;990;20;11;4",
    ],
)
def test_lobster_file_is_recognized_below_a_header(replay: Replay, text: str) -> None:
    outcome = replay(text)
    assert outcome.status == 0, outcome.stderr
    assert outcome.reports[0]["trades"] == [[-3, 11, 990, 20]]


@pytest.mark.parametrize("error", ["#VALUE!", "#DIV/0!", "#NAME?", "#N/A", "#¡REF!", "#####"])
def test_each_lobster_row_with_a_spreadsheet_error_is_named(replay: Replay, error: str) -> None:
    damaged = f"{error},1,12,5,990,1\n"
    outcome = replay(damaged + "# Look!, a comment\n" + MESSAGES + damaged * 10)
    assert outcome.status == 0
    assert "line 2: left out: comment" in outcome.stderr
    lines = "lines 1, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14"
    assert f"{lines}: left out: begins with the spreadsheet error '{error}'" in outcome.stderr


def test_order_with_a_spreadsheet_error_is_named(replay: Replay) -> None:
    outcome = replay("price;side;qty\n10;buy;1\n#NV;buy;1")
    assert "line 3: left out: begins with the spreadsheet error '#NV'" in outcome.stderr


def test_rejected_lobster_message_is_reported(replay: Replay) -> None:
    outcome = replay(MESSAGES + "1.3,1,11,5,980,1")
    assert "t.csv: line 3: rejected: an order with this id is still open" in outcome.stderr


def test_cases_may_have_comments(replay: Replay) -> None:
    outcome = replay('# first\n{"op": "case", "name": "x"}\n# second\n{"op": "expect"}')
    assert (outcome.status, outcome.reports[0]["case"]) == (0, "x")


@pytest.mark.parametrize("first", ["// priority by price", "```json", "My cases"])
def test_cases_below_other_text_are_refused_at_that_text(replay: Replay, first: str) -> None:
    outcome = replay(f'# mine\n{first}\n{{"name": "x", "op": "case"}}\n{{"op": "expect"}}')
    assert outcome.status == 2
    assert (
        f"t.csv:2: {first!r} is not JSON, but line 3 belongs to a matching case" in outcome.stderr
    )


SAMPLES = [
    (
        "id,symbol,action,side,type,tif,price,qty\na,X,new,buy,limit,gtc,10.5,2\n"
        "b,X,new,sell,market,fok,,1\na,X,amend,,,,11,\nc,Y,new,sell,limit,ioc,3,1\na,X,cancel,,,,,\n"
    ),
    'Title\nid;side;price;qty;status;note\n#1;buy;1.234,5;2.000;new;"a\nb"\n#1;buy;1;1;expired;\n',
    "Time,Type,OrderID,Size,Price,Direction\n1.0,1,11,9,99,1\n1.1,2,11,2,99,1\n1.2,4,11,2,99,1\n",
]
PIECES = [
    *',;\t|"\n#.-0 \x00²٣{',
    *("", "", "1e400", "1e-400", "9" * 19, "9" * 5_000, "sNaN", "0E+99", "cancel", "amend"),
    *("market", "post", "stop", "buy", "side", "price", "type", "status"),
]


@pytest.mark.long
def test_mutated_table_is_replayed_or_refused_with_line_number(tmp_path: Path) -> None:
    random, path, refused = Random(37), tmp_path / "t.csv", 0
    for _ in range(250):
        tokens = re.findall(r"(?s)\w+|.", random.choice(SAMPLES))
        for _ in range(random.randint(1, 3)):
            at = random.randrange(len(tokens))
            tokens[at : at + random.randint(0, 1)] = [random.choice(PIECES)]
        path.write_text("".join(tokens), "utf-8")
        try:
            for case in read_file(str(path), TableOptions()):
                run_case(case)
        except gb.UsageError as error:
            assert re.match(rf"{re.escape(str(path))}:\d+: ", str(error)), tokens
            assert len(str(error)) < 2_000
            refused += 1
    assert 50 < refused < 200  # both outcomes are exercised


def ignored_cells(outcome: Outcome) -> list[str]:
    """Return the lines and the column of each warning about ignored cells."""
    assert outcome.status == 0, outcome.stderr
    found = re.findall(r"lines? ([\d, ]+): column '?(\w+).* is ignored: ", outcome.stderr)
    return [f"{lines} {column}" for lines, column in found]


def test_price_of_a_market_order_is_named(replay: Replay) -> None:
    assert ignored_cells(replay("side,type,price,qty\nbuy,market,7,1\nbuy,market,,1")) == [
        "2 price"
    ]


@pytest.mark.parametrize(
    ("rows", "asks"),
    [
        ("a,cancel,,,3", ["a 10 7", "b 10 1"]),
        ("a,cancel,,,3 a,cancel,,,2.5", ["a 10 4.5", "b 10 1.0"]),
        ("a,cancel,,,3 a,cancel,,,7", ["b 10 1"]),
        ("a,cancel,,,3 a,cancel,,,10", ["b 10 1"]),
        ("a,cancel,,,0", ["b 10 1"]),
        ("a,cancel,,,all", ["b 10 1"]),
        ("a,delete,,,3", ["b 10 1"]),
        ("a,amend,,,3 a,cancel,,,3", ["b 10 1"]),
        ("c,new,buy,10,4 a,cancel,,,2", ["a 10 4", "b 10 1"]),
        ("c,new,buy,10,7 a,fill,,,7 a,cancel,,,3", ["b 10 1"]),
        ("c,new,buy,10,7 a,fill,,,7 a,cancel,,,1", ["a 10 2", "b 10 1"]),
    ],
)
def test_cancel_removes_its_quantity_and_keeps_the_priority_of_the_rest(
    replay: Replay, rows: str, asks: list[str]
) -> None:
    assert replay(changes(rows)).rows("asks") == asks


@pytest.mark.parametrize(
    ("rows", "error"),
    [
        ("a,fill,,,7 a,cancel,,,3", "4: column 'action': 'fill' reports a trade that no earlier"),
        ("c,new,buy,10,2 a,fill,,,2 a,fill,,,5 a,cancel,,,3", "6: column 'action': 'fill' reports"),
        ("a,cancel,,,half", "4: column 'qty': 'half' is not a number"),
        ("a,amend,,11,0", "4: column 'qty': '0' may remove the order, or keep its quantity"),
        ("a,amend,,0,4", "4: column 'price': '0' is not above zero"),
        ("a,amend,buy,9,4", "4: only an order's amounts can be amended, not its side"),
    ],
)
def test_ambiguous_cancel_or_amendment_is_refused(replay: Replay, rows: str, error: str) -> None:
    outcome = replay(changes(rows))
    assert (outcome.status, outcome.reports) == (2, [])
    assert f"Error: t.csv:{error}" in outcome.stderr


def changes(rows: str) -> str:
    """Return a table with two asks at one price, and further rows that are separated by spaces."""
    return "\n".join(
        ["id,action,side,price,qty", "a,new,sell,10,10", "b,new,sell,10,1", *rows.split()]
    )


def test_status_of_a_traded_order_is_named_in_its_first_row(replay: Replay) -> None:
    rows = "a,buy,7,1,new\nb,buy,7,1,filled\nc,buy,7,1,active\nd,buy,7,1,partial"
    assert ignored_cells(replay("id,side,price,qty,status\n" + rows)) == ["3, 5 status"]


@pytest.mark.parametrize(
    ("last", "named"),
    [
        ("3,9,20,500,1", []),
        ("3,9,5,500,1", ["4 size"]),
        ("2,9,5,501,-1", ["4 price", "4 direction"]),
        ("2,9,5,500,1,NSDQ", ["4 7"]),
    ],
)
def test_lobster_cell_without_effect_is_named(replay: Replay, last: str, named: list[str]) -> None:
    messages = f"1.1,1,9,30,500,1\n1.2,2,9,6,500,1\n1.3,4,9,4,500,1\n1.4,{last}\n"
    assert ignored_cells(replay(messages)) == named


@pytest.mark.parametrize("head", ["ordStatus", "ord_status", "OrdStatus (39)"])
def test_fix_status_is_read_as_the_status(replay: Replay, head: str) -> None:
    rows = "1,a,buy,10,2,NEW\n2,a,buy,10,2,CANCELED\n3,b,buy,10,2,REJECTED\n4,c,sell,10,2,NEW\n"
    outcome = replay(f"id,orderID,side,price,orderQty,{head}\n{rows}")
    assert (outcome.rows("trades"), outcome.rows("asks")) == ([], ["c 10 2"])
    assert outcome == replay(f"id,orderID,side,price,orderQty,status\n{rows}")


@pytest.mark.parametrize("code", "48C")
def test_fix_codes_cancel_and_amend(replay: Replay, code: str) -> None:
    rows = f"a,sell,10,5,A\na,sell,10,5,0\na,sell,10,5,6\na,sell,10,5,{code}\n"
    rows += "b,sell,10,5,0\nb,sell,10,5,E\nb,sell,12,4,5\nc,buy,11,5,0"
    outcome = replay(f"id,side,price,qty,ordStatus\n{rows}")
    assert (outcome.rows("trades"), outcome.rows("asks")) == ([], ["b 12 4"])


def test_invalid_amendment_by_fix_status_is_refused(replay: Replay) -> None:
    rows = "1,buy,limit,10,2,NEW\n1,buy,market,MKT,2,REPLACED\n"
    assert replay(f"id,side,type,price,qty,ordStatus\n{rows}").status == 2


def advised_options(outcome: Outcome) -> list[str]:
    return shlex.split(outcome.stderr.rpartition(" pass ")[2])


def test_option_also_leaves_out_a_column_that_would_be_read(replay: Replay) -> None:
    table = "\n".join(timed("time", "9:32", "9:31", "9:30"))
    assert replay(table, "--ignore", "time").rows("trades") == ["C A 10 5"]


def test_option_that_can_ignore_nothing_is_refused(replay: Replay) -> None:
    for text, column, error in [
        (bids("x", "1"), "y", "there is no column 'y'"),
        (bids("note", "1"), "price", "the options leave no column 'price'"),
        (MESSAGES, "1", "--ignore is for tables of orders"),
        ('{"op": "case", "name": "x"}', "1", "--ignore is for tables of orders"),
    ]:
        outcome = replay(text, "--ignore", column)
        assert outcome.status == 2 and error in outcome.stderr


@pytest.mark.parametrize(
    ("heads", "first", "second", "column"),
    [
        ("time,tif,until", "9:30,gtd,9:35", "9:35,gtc,", "until"),
        ("time,tif,until", "9:30,gtd,9:36", "9:35,gtc,", None),
        ("time,until", "2026-03-02 09:30Z,1772444100", "2026-03-02 09:36Z,0", "until"),
        ("time,until", "2026-03-02 09:30Z,1772444100", "2026-03-02 09:34Z,0", None),
        ("date,time,until", "3/13/26,9:30,3/13/26", "3/14/26,9:00,", "until"),
        ("date,time,until", "3/13/26,9:30,3/13/26", "3/13/26,16:00,", None),
        ("time,tif", "9:30,gtd", "9:31,", "tif"),
        ("time,until", "9:30,9:29", "9:31,", "until"),
        ("time,until", "9:30,tomorrow", "9:31,", "until"),
        ("until", "2026-03-02", "", "until"),
        ("time,tif", "2026-03-02T23:00+01:00,day", "2026-03-03T00:30+01:00,", "tif"),
        ("time,tif", "2026-03-02 09:30,day", "2026-03-02 16:00,", None),
        ("time,tif", "1772443800000,day", "1772530200000,", "tif"),
        ("time,tif", "1772443800000,day", "1772443900000,", None),
        ("day,tif", "1,day", "2,", "tif"),
    ],
)
def test_order_that_is_open_after_a_possible_expiry_is_refused(
    replay: Replay, heads: str, first: str, second: str, column: str | None
) -> None:
    table = f"id,side,price,qty,{heads}\na,sell,10,1,{first}\nb,buy,10,1,{second}"
    outcome = replay(table)
    if column:
        assert (outcome.status, outcome.reports) == (2, [])
        assert f"t.csv:2: column '{column}'" in outcome.stderr
        assert "may end the order before line 3" in outcome.stderr
        outcome = replay(table, *advised_options(outcome))
    assert outcome.rows("trades") == ["b a 10 1"]


def test_skipping_expiries_keeps_other_orders_immediate(replay: Replay) -> None:
    table = (
        "time,id,side,price,qty,tif\n"
        "2026-03-02 09:30,a,sell,10,1,day\n"
        "2026-03-02 09:31,b,buy,9,1,ioc\n"
        "2026-03-03 09:30,c,sell,9,1,gtc"
    )
    assert advised_options(replay(table)) == ["--skip", "expiries"]
    outcome = replay(table, "--skip", "expiries")
    assert (outcome.rows("trades"), outcome.rows("asks")) == ([], ["c 9 1", "a 10 1"])


def test_expiry_of_a_filled_or_cancelled_order_needs_no_option(replay: Replay) -> None:
    outcome = replay(
        "time,id,action,side,price,qty,tif,until\n"
        "2026-03-02 09:30,a,new,sell,10,1,gtd,2026-03-02 09:35\n"
        "2026-03-02 09:31,b,new,sell,11,1,day,\n"
        "2026-03-02 09:32,c,new,buy,10,1,day,\n"
        "2026-03-02 16:00,b,cancel\n"
        "2026-03-03 09:30,d,new,buy,11,1,day,\n"
    )
    assert (outcome.rows("trades"), outcome.rows("bids")) == (["c a 10 1"], ["d 11 1"])


# ---------------------------------------------------------------- unknown and declared columns


def advised_commands(outcome: Outcome) -> list[list[str]]:
    """Return the options of a refusal's commands, which declare and ignore the unknown columns."""
    assert (outcome.status, outcome.reports) == (2, [])
    return [
        shlex.split(line) for line in re.findall("    gossipbook replay t.csv (.*)", outcome.stderr)
    ]


@pytest.mark.parametrize(
    ("heads", "first", "second"),
    [
        (
            "time,delivery_start",
            "2027-03-01T08:00Z,2027-03-01T14:00Z",
            "2027-03-01T08:01Z,2027-03-01T19:00Z",
        ),
        ("slot", "2027-03-01 10:15", "2027-03-01 10:30"),
        ("start_time", "10:15", "10:30"),
        ("night", "2027-03-01", "2027-03-02"),
        ("hour", "14", "19"),
        ("created_at,time", "2026-03-02 09:00,14:00", "2026-03-02 09:01,19:00"),
        ("timestamp,time", "2026-03-02 09:00,14:00", "2026-03-02 09:01,19:00"),
        ("date,time", "2026-03-02 09:00,14:00", "2026-03-02 09:01,19:00"),
        ("timestamp,date", "2026-03-02 09:00,2026-03-03", "2026-03-02 09:01,2026-03-04"),
        ("timestamp,date", "1772443800,2026-03-03", "1772443801,2026-03-04"),
        ("created_at,day", "2026-03-02 09:00,2026-04-03", "2026-03-02 09:01,2026-04-04"),
        ("item_ref", "a", "b"),
        ("Product Reference", "a", "b"),
        ("reference_asset", "a", "b"),
        ("coffee", "a", "b"),
        ("product,area", "H14,DE-LU", "H14,FR"),
        ("market,item", "Harbour,sword", "Harbour,shield"),
        ("market,outcome", "btc-up-or-down,Up", "btc-up-or-down,Down"),
        ("market,product", "Harbour,sword", "Harbour,shield"),
        ("symbol,maturity", "TEA,Jan-27", "TEA,Feb-27"),
        ("symbol,quality", "sword,", "sword,Masterpiece"),
        ("item", "item-1", "item-2"),
        ("item", "+", "*"),
    ],
)
def test_two_goods_are_refused_until_the_advised_command_gives_each_a_book(
    replay: Replay, heads: str, first: str, second: str
) -> None:
    table = f"side,price,qty,{heads}\nsell,40,5,{first}\nbuy,85,5,{second}"
    declaring, _ = advised_commands(replay(table))
    outcome = replay(table, *declaring)
    assert (len(outcome.reports), outcome.rows("trades")) == (2, [])


@pytest.mark.parametrize(
    ("heads", "rows"),
    [
        ("oflags", 'fciq "post,fciq"'),
        ("venue", "X X"),
        ("stop price", "0 0"),
        ("Bemerkung", "eilig -"),
        ("", "0 1 2"),
        ("time,timestamp", "9:30,9:30:02 9:30,9:30:01"),
        ("created_at,updated_at", "9:30,9:35 9:31,9:32"),
        ("time,updated_at", "9:30,9:35 9:31,9:32"),
        ("amount", "10 10"),
        ("price", "10 10"),
        ("id,action,origClOrdID", "a,new, b,new,a"),
    ],
)
def test_unknown_column_is_refused_whatever_its_cells(
    replay: Replay, heads: str, rows: str
) -> None:
    refusal = replay(bids(heads, rows))
    assert refusal.status == 2 and "t.csv:1: unknown columns could change" in refusal.stderr
    _, ignoring = advised_commands(refusal)
    assert len(replay(bids(heads, rows), *ignoring).rows("bids")) == len(rows.split())


def test_declared_symbols_that_leave_every_order_alone_are_reported(replay: Replay) -> None:
    warning = "t.csv: the declared symbols leave every order alone in its book"
    table = "seq,side,price,qty\n1,sell,40,5\n2,buy,45,5"
    declaring, ignoring = advised_commands(replay(table))
    assert warning in replay(table, *declaring).stderr
    assert replay(table, *ignoring).rows("trades") == ["line 3 line 2 40 5"]
    for rows in ("axe", "axe bow axe"):
        assert warning not in replay(bids("item", rows), "--column=item=symbol").stderr
    assert warning not in replay(bids("symbol", "axe bow")).stderr


def test_one_refusal_lists_all_unknown_columns_and_repeats_the_given_options(
    replay: Replay,
) -> None:
    table = bids("trader,ann's code,t,seq,a=b", "ann,7,1,1,x,yes")
    given = ["--column", "t=time", "--ignore", "seq", "--skip", "fills", "--json"]
    refusal = replay(table, *given)
    listed = "\"ann's code\" with '7' in line 2, 'a=b' with 'x' in line 2, 9 (unnamed) with 'yes'"
    assert listed in refusal.stderr and "a comma in a number such as 1,000" in refusal.stderr
    declared = ["--column", "ann's code=symbol", "--column", "a=b=symbol", "--column", "9=symbol"]
    ignored = ["--ignore", "ann's code", "--ignore", "a=b", "--ignore", "9"]
    assert advised_commands(refusal) == [given + declared, given + ignored]
    assert replay(table, *given, *declared).reports[0]["table"]["symbol"] == "7 / x / yes"


def test_documented_refusal_is_printed(replay: Replay) -> None:
    page = (Path(__file__).parents[4] / "docs/guides/replaying.md").read_text("utf-8")
    table, refusal = re.findall(r"(?s)```\w+\n(.*?)```", page.split("### Other columns")[1])[:2]
    assert replay(table).stderr.endswith(refusal.replace("power.csv", "t.csv"))


def test_every_documented_head_gives_its_field() -> None:
    page = (Path(__file__).parents[4] / "docs/guides/replaying.md").read_text("utf-8")
    rows = re.findall(r"(?m)^\| `(\w+)` \| (.*?) \|", page)
    assert {field for field, _ in rows} == set(NAMES)
    for field, heads in rows:
        for head in re.findall(r"`(.*?)`", heads):
            assert columns_named([head], NAMES[field]), head


def test_table_with_only_declared_heads_is_replayed(replay: Replay) -> None:
    table = (
        "Aufträge\nZeit;Nr;Was;Seite;Kurs;Menge\n9:32;c;A;B;11;3\n9:31;a;C;;;1\n9:30;a;A;S;10,5;2"
    )
    assert "--column HEAD=price --column HEAD=quantity" in replay(table).stderr
    fields = "Zeit=time", "2=id", "was=action", "Seite=side", "Kurs=price", "Menge=quantity"
    outcome = replay(table, *(f"--column={field}" for field in fields))
    assert outcome.rows("trades") == ["c a 10.5 1"]


@pytest.mark.parametrize("title", ["", "Aufträge\n"])
def test_price_and_quantity_can_be_declared_by_number(replay: Replay, title: str) -> None:
    table = f"{title}Seite;Preis;Menge\nsell;40;5\nbuy;45;5"
    outcome = replay(table, "--column=1=side", "--column=2=price", "--column=3=quantity")
    assert outcome.reports[0]["trades"] == [[1, 0, 40, 5]]


def test_declared_time_displaces_every_other(replay: Replay) -> None:
    table = bids("time,created_at,x", "9:30,9:30,9:30")
    refusal = replay(table, "--column=x=updated").stderr
    for head in ("time", "created_at"):
        assert f"'{head}' with '9:30' in line 2 (another column gives its field)" in refusal


def test_date_beside_a_numeric_time_is_read_once_declared(replay: Replay) -> None:
    head, *rows = timed("day;time", "1;500", "2;100", "2;200")
    table = "\n".join([head, *rows[::-1]])
    assert "'day' with '2'" in replay(table).stderr
    assert replay(table, "--column=day=date").rows("trades") == ["C A 10 5"]


def test_declaration_overrules_a_known_or_harmless_head(replay: Replay) -> None:
    table = "side,price,qty,date,note\nsell,10,1,2027-03-01,gtc\nbuy,10,1,2027-03-02,ioc"
    outcome = replay(table, "--column", "date=symbol", "--column", "note=tif")
    assert (outcome.rows("trades"), outcome.rows("bids")) == ([], [])


def test_head_that_a_declaration_displaces_is_unknown(replay: Replay) -> None:
    table = "side,price,qty,cap\nbuy,9,1,10"
    assert "'price' with '9'" in replay(table, "--column", "cap=price").stderr
    assert replay(table, "--column=cap=price", "--ignore=price").rows("bids") == ["line 2 10 1"]


@pytest.mark.parametrize(
    ("text", "columns", "error"),
    [
        (bids("x,y", "1,2"), "x", "invalid --column 'x'"),
        (bids("x,y", "1,2"), "x=colour", "then = and one of symbol, side"),
        (bids("x,y", "1,2"), "z=symbol", "there is no column 'z'"),
        (bids("x,y", "1,2"), "x=time y=time", "gives 'x' and 'y' the field time"),
        (bids("x,y", "1,2"), "x=time y=created", "the field time; declare one of them"),
        (bids("x,y", "1,2"), "x=symbol x=time", "gives 'x' two fields"),
        ("buy,10,1\nsell,10,1", "1=side 2=price 3=quantity", "begin the table with a header"),
        (MESSAGES, "1=time", "--column is for tables of orders"),
    ],
)
def test_invalid_declaration_is_refused(
    replay: Replay, text: str, columns: str, error: str
) -> None:
    outcome = replay(text, *(f"--column={column}" for column in columns.split()))
    assert outcome.status == 2 and error in outcome.stderr


def test_cancel_gives_all_parts_of_its_symbol_or_none(replay: Replay) -> None:
    table = bids("id,action,market,item", "a,new,Dock,axe b,new,Dock,bow a,cancel,{}")
    for cells in ("Dock,axe", ","):
        assert replay(table.format(cells), "--column=item=symbol").rows("bids") == ["b 10 1"]
    refusal = replay(table.format("Dock,"), "--column=item=symbol")
    assert "t.csv:4: column 'item': an empty cell leaves in doubt" in refusal.stderr


def test_empty_cell_of_a_declared_symbol_is_not_taken_for_the_only_other(replay: Replay) -> None:
    outcome = replay(bids("quality", "Masterpiece ,"), "--column", "quality=symbol")
    assert "t.csv:3: column 'quality': an empty cell is not a symbol" in outcome.stderr


FUTURES = "sym,time,id,action,side,price,qty,tif,{}\nTEA,2027-01-04 09:30,a,new,sell,10,1,{}\n{}"
JUNE_BID = "TEA,2027-01-04 09:32,b,new,buy,10,1,gtc,2027-06-18"


@pytest.mark.parametrize("head", ["expiry", "Expiration Date"])
@pytest.mark.parametrize("offer", ["gtc,2027-03-19", "gtd,2027-03-19", "gtc,"])
def test_trade_across_two_expiries_needs_a_declaration(
    replay: Replay, head: str, offer: str
) -> None:
    table = FUTURES.format(head, offer, JUNE_BID)
    for options in ([], ["--skip", "expiries"]):
        refusal = replay(table, *options)
        assert (refusal.status, refusal.reports) == (2, [])
        assert f"t.csv:3: column {head!r}: '2027-06-18' would trade with" in refusal.stderr
    assert replay(table, "--column", f"{head}=symbol").rows("trades") == []
    assert replay(table, "--column", f"{head}=expiry").rows("trades") == ["b a 10 1"]


@pytest.mark.parametrize(
    ("head", "offer", "bid", "trades"),
    [
        ("expiry", "gtc,2027-06-18", JUNE_BID, ["b a 10 1"]),
        ("expiry", "gtc,2027-03-19", JUNE_BID.replace("buy,10", "buy,9"), []),
        ("expiry", "gtd,2027-03-19", JUNE_BID.removesuffix("2027-06-18"), ["b a 10 1"]),
        ("valid until", "gtc,2027-03-19", JUNE_BID, ["b a 10 1"]),
    ],
)
def test_expiry_that_cannot_join_two_contracts_needs_no_option(
    replay: Replay, head: str, offer: str, bid: str, trades: list[str]
) -> None:
    assert replay(FUTURES.format(head, offer, bid)).rows("trades") == trades


def test_rejected_reuse_of_an_id_does_not_change_the_contract_of_its_order(replay: Replay) -> None:
    reuse = "TEA,2027-01-04 09:31,a,new,sell,10,1,gtc,2027-06-18"
    outcome = replay(FUTURES.format("expiry", "gtc,2027-03-19", f"{reuse}\n{JUNE_BID}"))
    assert "would trade with '2027-03-19' in line 2" in outcome.stderr


def test_expiry_that_is_no_time_is_offered_as_a_symbol_first(replay: Replay) -> None:
    refusal = replay("side,price,qty,expiry\nsell,10,1,MAR27\nbuy,10,1,JUN27").stderr
    assert 0 < refusal.find("--column expiry=symbol") < refusal.find("--skip expiries")


# ---------------------------------------------------------------- times


def timed(heads: str, *times: str) -> list[str]:
    """Return the lines of a table in which C buys from A only if its times are followed."""
    orders = "A;sell;10;5", "B;sell;10;5", "C;buy;12;5"
    rows = [f"{order};{time}" for order, time in zip(orders, times, strict=True)]
    return [f"id;side;price;qty;{heads}", *rows]


RELATIVE_TIMES = [
    "time|9:59:59|10:00|10:00:00.5",
    "Time|11:59 AM|12:01 PM|1:00 PM",
    "time|09:30:00.000000001|09:30:00.000000002|09:30:00.00000001",
    "timestamp|999|1000|1000,5",
    "expire_time;created_at|16:00;9:30|16:00;9:31|16:00;9:32",
]
"""Without a date, times that rise and fall may have begun anew."""


@pytest.mark.parametrize(
    "columns",
    [
        *RELATIVE_TIMES,
        "ts|1772443800000000001|1772443800000000002|1772443800000000003",
        "timestamp_ns|1772443800000000001|1772443800000000002|1772443800000000003",
        "time|2026-03-02T10:30+01:00|2026-03-02 09:31Z|2026-03-02T04:32:00-05:00",
        "time|2026-10-25T02:01Z|2026-10-25T02:40Z|2026-10-25T02:59Z",
        "TransactTime|20260302-23:59:59.9|20260303-00:00:00|20260303-00:00:01",
        "Date(UTC)|12/31/2025 9:00 PM|1/2/2026 9:00 AM|1/13/2026 8:00 AM",
        "placed|02.03.2026 09:30|01.04.2026 09:30|01.04.2026 09:31",
        "date;time|2026-03-02 00:00:00;16:00|2026-03-03 00:00:00;09:00|2026-03-03 00:00:00;09:01",
        "date;time|31/01/26;16:00|01/02/26;09:00|01/02/26;09:01",
        "time|Mar 2, 2026 09:30 EST|1-Apr-2026 09:30 EST|1 April 2026 09:31 EST",
    ],
)
def test_rows_are_replayed_in_the_order_of_their_times(replay: Replay, columns: str) -> None:
    head, *rows = timed(*columns.split("|"))
    for order in ((0, 1, 2), (2, 1, 0), (1, 0, 2)):
        outcome = replay("\n".join([head, *(rows[at] for at in order)]))
        if order == (1, 0, 2) and columns in RELATIVE_TIMES:
            assert outcome.status == 2 and "another day, round or half" in outcome.stderr
            continue
        assert outcome.rows("trades") == ["C A 10 5"]
        assert ("oldest first" in outcome.stderr) == (order != (0, 1, 2))


def test_equal_times_keep_the_direction_of_the_file(replay: Replay) -> None:
    head, *rows = timed("time", "9:30", "9:30", "9:31")
    for lines in (rows, rows[::-1]):
        assert replay("\n".join([head, *lines])).rows("trades") == ["C A 10 5"]


def test_times_that_begin_anew_with_each_symbol_need_a_date(replay: Replay) -> None:
    for date, trades in [("2026-03-02 ", ["C A 10 5"] * 2), ("", None)]:
        head, *rows = timed("time", *(f"{date}09:3{minute}" for minute in range(3)))
        lines = [f"{row};{symbol}" for symbol in ("TEA", "JAM") for row in rows]
        outcome = replay("\n".join([f"{head};symbol", *lines]))
        if trades:
            assert outcome.rows("trades") == trades
        else:
            assert outcome.status == 2 and "may belong to another day" in outcome.stderr


def test_equal_times_of_each_symbol_are_reversed_with_the_file(replay: Replay) -> None:
    rows = "d;buy;12;5;2;JAM\nc;buy;12;5;1;TEA\nb;sell;10;5;1;TEA"
    assert replay(f"id;side;price;qty;time;symbol\n{rows}").rows("trades") == ["c b 10 5"]


def test_cancel_is_not_moved_to_the_creation_of_its_order(replay: Replay) -> None:
    head = "id,action,side,price,qty,created_at"
    rows = ["a,new,sell,10,5,9:01", "b,new,buy,10,2,9:02", "a,cancel,,,,9:01"]
    assert "column 'created_at': '9:01'" in replay("\n".join([head, *rows])).stderr
    outcome = replay("\n".join([head, *rows]), "--ignore", "created_at")
    assert outcome.rows("trades") == ["b a 10 2"]
    updated = [f"{row},9:0{time}" for time, row in enumerate(rows, 1)]
    table = "\n".join([f"{head},updated_at", *updated[::-1]])
    _, ignoring = advised_commands(replay(table))
    assert replay(table, *ignoring).rows("trades") == ["b a 10 2"]


@pytest.mark.parametrize(
    ("columns", "error"),
    [
        ("time|9:30|soon|9:32", "3: column 'time': 'soon' is not a time"),
        ("time|9:30|2026-03-02 9:31|9:32", "3: column 'time': '2026-03-02 9:31' is not a time"),
        ("time|5|9:31|7", "3: column 'time': '9:31' is not a time"),
        ("time|9:32||9:30", "3: column 'time': an empty cell is not the time of this row"),
        ("updated_at|3|2|1", "2: column 'updated_at': '3' may not be the time of this row"),
        ("date|02/03/2026|03/02/2026|04/04/2026", "3: column 'date': '03/02/2026' may begin"),
        ("date|26-02-26|26-02-27|26-03-02", "4: column 'date': '26-03-02' may begin with the year"),
        ("date|25-11-15|25-12-15|26-01-15", "4: column 'date': '26-01-15' may begin with the year"),
        ("time|23:59|23:59:30|00:01", "4: column 'time': '00:01' may belong to another day"),
        ("time|15:00|16:00|09:30", "4: column 'time': '09:30' may belong to another day"),
        ("time|5|40|9", "4: column 'time': '9' may belong to another day, round"),
        ("date;time|2026-03-02;12:58|2026-03-02;12:59|2026-03-02;1:01", "4: column 'time': '1:01'"),
        ("date;time|2026-03-02;12:58|2026-03-02;12:59|2026-03-02;01:01", "4: column 'time': '01:0"),
        ("time|2026-10-25 02:40|2026-10-25 02:59|2026-10-25 02:01", "4: column 'time': '2026-10-"),
    ],
)
def test_times_that_leave_the_order_in_doubt_are_refused(
    replay: Replay, columns: str, error: str
) -> None:
    outcome = replay("\n".join(timed(*columns.split("|"))))
    assert (outcome.status, outcome.reports) == (2, [])
    assert f"Error: t.csv:{error}" in outcome.stderr


def test_one_step_back_does_not_reverse_rows_with_equal_times(replay: Replay) -> None:
    lines = [*timed("time", "9:30", "9:30", "9:30"), "D;buy;1;1;9:29"]
    outcome = replay("\n".join(lines))
    assert outcome.status == 2 and "oldest or newest first; sort the file" in outcome.stderr


@pytest.mark.parametrize("unit", ["", ".5", "000", "000000000"])
def test_falling_times_since_1970_are_followed_in_any_unit(replay: Replay, unit: str) -> None:
    top, *rows = timed("epoch", *(f"177244380{second}{unit}" for second in range(3)))
    outcome = replay("\n".join([top, *rows[::-1]]), "--column", "epoch=time")
    assert outcome.rows("trades") == ["C A 10 5"]


def test_row_without_a_time_keeps_its_place_in_a_sorted_file(replay: Replay) -> None:
    assert replay("\n".join(timed("time", "9:30", "", "9:32"))).rows("trades") == ["C A 10 5"]


def test_lobster_file_with_the_newest_message_first_is_refused(replay: Replay) -> None:
    headed = ["t,type,id,size,price,direction", *MESSAGES.split()[::-1]]
    assert "t.csv:3: column 't': '1.0' is before" in replay("\n".join(headed)).stderr
    outcome = replay("\n".join(MESSAGES.split()[::-1]))
    assert outcome.status == 2 and "t.csv:2: column 'time': '1.0' is before" in outcome.stderr


def test_symbols_of_a_family_have_own_books_and_references_are_reported_as_ignored(
    replay: Replay,
) -> None:
    outcome = replay(
        "id,symbol,side,price,quantity,ref\n"
        "A,ITEM/sword,sell,5,1,job-17\nB,ITEM/nail,buy,5,1,\nC,ITEM/sword,buy,5,1,for the club\n"
    )
    assert outcome.rows("trades") == ["C A 5 1"]
    assert re.search("ignored.*ref", outcome.stderr)
