"""`gossipbook replay`: the shared matching cases, mismatch reports, and JSON output.

The shared cases are outside the repository; tests that need them are skipped without them.
"""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner
from support.repetition import distinct

from gossipbook.cli.app import gossipbook
from gossipbook.cli.replay.cases import read_cases
from gossipbook.cli.replay.runner import CaseEngine, run_case

ROOT = Path(__file__).resolve().parents[4]
FOLDER = ROOT.parent / "shared" / "data" / "matching"
FILES = sorted(FOLDER.glob("*.jsonl"), key=lambda path: path.stat().st_size)
CASES = [case for path in FILES for case in read_cases(path)]
KEPT = [case for case in CASES if case.amend_policy == "both"]

needs_cases = pytest.mark.skipif(not FILES, reason=f"no shared matching cases in {FOLDER}")

SMALL = """\
{"op": "case", "name": "small"}
{"op": "limit", "id": 1, "side": "sell", "price": 10, "qty": 5, "tif": "gtc"}
{"op": "limit", "id": 2, "side": "sell", "price": 10, "qty": 4, "tif": "gtc"}
{"op": "cancel", "id": 3}
{"op": "amend", "id": 1, "qty": 5, "requeue": true}
{"op": "limit", "id": 3, "side": "buy", "price": 11, "qty": 6, "tif": "gtc"}
{"op": "check", "new_trades": [[3, 2, 10, 4], [3, 1, 10, 2]], "l2": [[], [[10, 3, 1]]]}
{"op": "limit", "id": 1, "side": "buy", "price": 9, "qty": 1, "tif": "gtc"}
{"op": "check", "orders": [0, 1], "volume": [0, 3]}
{"op": "limit", "id": 3, "side": "buy", "price": 9, "qty": 7, "tif": "gtc"}
{"op": "expect", "trades": [[3, 2, 10, 4], [3, 1, 10, 2]], "reject_seqs": [2, 5],\
 "bids": [[9, [[3, 7]]]], "asks": [[10, [[1, 3]]]]}
"""


DAY = """\
34200.017459617,5,0,1,2238200,-1
34200.1,1,11,100,2238100,1
34200.2,1,12,50,2238100,1
34200.3,1,13,70,2238300,-1
34200.4,2,11,40,2238100,1
34200.5,4,11,60,2238100,1
34200.5,4,12,20,2238100,1
34200.6,3,13,70,2238300,-1
34200.7,3,9,70,2238300,-1
34200.8,1,14,10,2238400,-1
34201,7,0,0,-1,-1
"""
"""Sample messages in LOBSTER's format."""


@pytest.fixture
def replay(tmp_path):
    def run(text, *options):
        path = tmp_path / ("day.csv" if text.startswith("34200") else "small.jsonl")
        path.write_text(text)
        return CliRunner().invoke(gossipbook, ["replay", str(path), *options])

    return run


@needs_cases
@pytest.mark.parametrize("case", KEPT, ids=[case.name for case in KEPT])
def test_reference_matching_case_gives_expected_results(case):
    _, differences = run_case(case)
    assert differences == []


@pytest.mark.long
@needs_cases
@pytest.mark.parametrize("path", distinct(FILES, in_ci=1), ids=lambda path: path.stem)
def test_reference_matching_cases_pass_on_five_gossiping_peers(path):
    result = CliRunner().invoke(gossipbook, ["replay", str(path), "--peers", "5"])
    assert result.exit_code == 0, result.stderr


@pytest.mark.long
@needs_cases
def test_cases_with_other_amend_policy_are_skipped_and_listed():
    path = FOLDER / "liquibook_unit.jsonl"
    result = CliRunner().invoke(gossipbook, ["replay", str(path), "--json"])
    assert result.exit_code == 0
    names = [case.name for case in read_cases(path) if case.amend_policy != "both"]
    assert len(names) == 2
    assert all(name in result.stderr for name in names)
    assert len(result.stdout.splitlines()) == 78


@pytest.mark.parametrize("options", [(), ("--peers", "1"), ("--peers", "5")])
def test_json_report_has_expected_results_and_merkle_root(replay, options):
    result = replay(SMALL, "--json", *options)
    assert result.exit_code == 0, result.stderr
    assert result.stderr == ""
    (line,) = result.stdout.splitlines()
    fields = json.loads(line)
    root, peers = fields.pop("root"), fields.pop("peers", [])
    assert fields == {
        "case": "small",
        "trades": [[3, 2, 10, 4], [3, 1, 10, 2]],
        "reject_seqs": [2, 5],
        "bids": [[9, [[3, 7]]]],
        "asks": [[10, [[1, 3]]]],
    }
    assert len(bytes.fromhex(root)) == 32
    if options:
        # The order that reuses an open id is not signed, so seven commands make six entries.
        count = int(options[1])
        assert peers == [{"peer": peer, "entries": 6, "root": root} for peer in range(count)]


def test_same_seed_gives_same_report(replay):
    options = ("--json", "--peers", "3", "--seed")
    assert replay(SMALL, *options, "7").stdout == replay(SMALL, *options, "7").stdout
    assert replay(SMALL, *options, "7").stdout != replay(SMALL, *options, "8").stdout


@pytest.mark.parametrize(
    ("right", "wrong", "fragments"),
    [
        (
            '"new_trades": [[3, 2, 10, 4]',
            '"new_trades": [[3, 1, 10, 4]',
            ["small.jsonl:7: new_trades after command 4", "- [3, 1, 10, 4]", "+ [3, 2, 10, 4]"],
        ),
        ("[[10, 3, 1]]", "[[10, 3, 2]]", ["small.jsonl:7: l2", "- [[10, 3, 2]]"]),
        ('"orders": [0, 1]', '"orders": [0, 2]', ["small.jsonl:9: orders", "- 2", "+ 1"]),
        ('"volume": [0, 3]', '"volume": [0, 4]', ["small.jsonl:9: volume", "- 4", "+ 3"]),
        ('"trades": [[3, 2', '"trades": [[2, 3', ["small.jsonl:11: trades of the case"]),
        ("[2, 5]", "[2]", ["small.jsonl:11: reject_seqs", "+ 5"]),
        ("[[9, [[3, 7]]]]", "[]", ["small.jsonl:11: bids of the case", "+ [9, [[3, 7]]]"]),
        ("[[1, 3]]", "[[1, 2]]", ["small.jsonl:11: asks", "- [10, [[1, 2]]]"]),
    ],
)
def test_mismatch_exits_with_1_and_prints_diff(replay, right, wrong, fragments):
    assert SMALL.count(right) == 1
    result = replay(SMALL.replace(right, wrong), "--json")
    assert result.exit_code == 1
    assert 'MISMATCH in case "small"' in result.stderr
    for message in fragments:
        assert message in result.stderr
    assert len(result.stdout.splitlines()) == 1  # the report is printed despite the mismatch


def test_replay_fails_if_a_peer_differs_from_the_single_engine(replay, monkeypatch):
    monkeypatch.setattr(CaseEngine, "root", bytes(32))
    result = replay(SMALL, "--peers", "2")
    assert result.exit_code == 1
    assert "small.jsonl:1: peer 1 has different books" in result.stderr


def test_mismatch_does_not_stop_later_cases(replay):
    wrong = SMALL.replace("[2, 5]", "[2]").replace('"small"', '"wrong"')
    result = replay(wrong + SMALL)
    assert result.exit_code == 1
    assert "MISMATCH" in result.stderr
    heads, row = result.stdout.splitlines()[:2]
    assert heads.split()[1:] == ["cases", "commands", "met", "mismatched", "skipped", "seconds"]
    assert row.split()[1:6] == ["2", "14", "1", "1", "0"]


def test_case_without_expect_line_is_reported(replay):
    result = replay('{"op": "case", "name": "open"}\n')
    assert result.exit_code == 0
    assert 'case "open" has no "expect" line' in result.stderr


@pytest.mark.parametrize(
    ("change", "bids"),
    [
        ({"qty": 3}, [[10, [[4, 3], [6, 1]]]]),
        ({"qty": 0}, [[10, [[6, 1]]]]),
        ({"delta": -2}, [[10, [[4, 3], [6, 1]]]]),
        ({"delta": 4}, [[10, [[6, 1], [4, 9]]]]),
        ({"delta": 4, "price": 9}, [[10, [[6, 1]]], [9, [[4, 9]]]]),
        ({"delta": 0}, [[10, [[4, 5], [6, 1]]]]),
        ({"price": 9}, [[10, [[6, 1]]], [9, [[4, 5]]]]),
        ({"qty": 3, "requeue": True}, [[10, [[6, 1], [4, 3]]]]),
        ({"requeue": True}, [[10, [[6, 1], [4, 5]]]]),
        ({"qty": 6, "requeue": True}, [[10, [[6, 1], [4, 6]]]]),
    ],
)
def test_amendment_can_change_quantity_price_and_priority(replay, change, bids):
    lines = [
        {"op": "case", "name": "amended"},
        {"op": "limit", "id": 4, "side": "buy", "price": 10, "qty": 5, "tif": "gtc"},
        {"op": "limit", "id": 6, "side": "buy", "price": 10, "qty": 1, "tif": "gtc"},
        {"op": "amend", "id": 4, **change},
        {"op": "cancel", "id": 99},
        {"op": "expect", "bids": bids, "reject_seqs": [3]},
    ]
    result = replay("\n".join(map(json.dumps, lines)))
    assert result.exit_code == 0, result.stderr


def test_overflowing_amendment_is_reported_with_line_number(replay):
    amendment = '{"op": "amend", "id": 3, "delta": 9223372036854775807}\n'
    result = replay(SMALL.replace('{"op": "expect"', amendment + '{"op": "expect"'))
    assert result.exit_code == 2
    assert "small.jsonl:11: " in result.stderr and "9223372036854775814" in result.stderr


@pytest.mark.parametrize(
    ("text", "options", "message"),
    [
        (SMALL + "nonsense\n", (), "small.jsonl:12: "),
        (SMALL + "nonsense\n", ("--json", "--peers", "3"), "small.jsonl:12: "),
        (SMALL, ("--peers", "0"), "--peers"),
        (SMALL, ("absent.jsonl",), "absent.jsonl"),
    ],
)
def test_invalid_file_or_option_exits_with_2_without_results(replay, text, options, message):
    result = replay(text, *options)
    assert result.exit_code == 2
    assert message in result.stderr
    assert result.stdout == ""


@pytest.mark.parametrize("options", [(), ("--peers", "3")])
def test_lobster_executions_are_matched_with_the_recorded_orders(replay, options):
    result = replay(DAY, "--json", *options)
    assert result.exit_code == 0, result.stderr
    report = json.loads(result.stdout)
    assert report["trades"] == [[-6, 11, 2238100, 60], [-7, 12, 2238100, 20]]
    assert report["bids"] == [[2238100, [[12, 30]]]]
    assert report["asks"] == [[2238400, [[14, 10]]]]
    assert report["reject_seqs"] == []
    assert "2 hidden executions, crosses and halts: left out" in result.stderr
    assert "1 messages about orders that the file does not place: left out" in result.stderr


def test_lobster_execution_that_violates_priority_is_a_mismatch(replay):
    result = replay(DAY.replace("4,11,60", "4,12,60"))
    assert result.exit_code == 1
    assert "- [-6, 12, 2238100, 60]" in result.stderr
    assert "+ [-6, 11, 2238100, 60]" in result.stderr


@pytest.mark.parametrize(
    "line", ["34202,1,15,0,5,1", "34202,1,15,5,5,0", "34202,8,15,5,5,1", "34202,1,15,5", "time"]
)
def test_malformed_lobster_line_is_reported(replay, line):
    result = replay(DAY + line)
    assert result.exit_code == 2
    assert "day.csv:12: " in result.stderr and line in result.stderr
