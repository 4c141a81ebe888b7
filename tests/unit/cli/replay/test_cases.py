"""The reader of case files: valid lines, and the errors for malformed ones."""

import pytest

from gossipbook.cli.replay.cases import Amend, Cancel, Check, Expect, Limit, Market, read_cases
from gossipbook.errors import UsageError

HEADING = '{"op": "case", "name": "one"}'


@pytest.fixture
def read(tmp_path):
    def read_text(*lines):
        path = tmp_path / "some.jsonl"
        path.write_text("\n".join(lines) + "\n")
        return read_cases(path)

    return read_text


def test_every_kind_of_line_is_read(read):
    (case,) = read(
        '{"op": "case", "name": "one", "amend_policy": "requeue-only", "tag": "core"}',
        '{"op": "limit", "id": 4, "side": "buy", "price": 10, "qty": 3, "tif": "post"}',
        '{"op": "market", "id": 5, "side": "sell", "qty": 2, "tif": "gtc"}',
        "",
        '{"op": "cancel", "id": 4}',
        '{"op": "amend", "id": 4, "delta": -2, "requeue": true}',
        '{"op": "amend", "id": 4, "price": 9, "qty": 0}',
        '{"op": "check", "new_trades": [], "l2": [[[10, 3, 1]], []], "orders": [1, 0]}',
        '{"op": "expect", "trades": [[5, 4, 10, 2]], "report_sha256": "abc"}',
    )
    assert (case.name, case.amend_policy) == ("one", "requeue-only")
    steps = [
        Limit(4, "buy", 10, 3, "post"),
        Market(5, "sell", 2, "gtc"),
        Cancel(4),
        Amend(4, delta=-2, requeue=True),
        Amend(4, price=9, qty=0),
        Check(new_trades=[], l2=([(10, 3, 1)], []), orders=(1, 0)),
        Expect(trades=[(5, 4, 10, 2)], report_sha256="abc"),
    ]
    assert [step for _, step in case.steps] == steps
    lines = [where.rpartition(":")[2] for where in (case.where, *dict(case.steps))]
    assert lines == ["1", "2", "3", "5", "6", "7", "8", "9"]


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("{", "Expecting property name"),
        ("[" * 100_000, "nested more than 32 deep"),
        ('{"op": "case", "name": "n", "more": ' + "[" * 32 + "]" * 32 + "}", "more than 32 deep"),
        ('{"op": "cancel", "id": 1, "id": 2}', "given twice"),
        ('{"op": "cancel", "id": NaN}', "`$.id`"),
        ('{"op": "limt"}', "'limt' - at `$.op`"),
        ('{"id": 1}', "missing required field `op`"),
        ('{"op": "cancel", "id": 9223372036854775808}', "<= 9223372036854775807 - at `$.id`"),
        ('{"op": "market", "id": 1, "side": "bid", "qty": 1}', "'bid' - at `$.side`"),
        ('{"op": "limit", "id": 1, "side": "buy", "qty": 1, "price": 1}', "field `tif`"),
        ('{"op": "amend", "id": 1}', "amendment is empty"),
        ('{"op": "amend", "id": 1, "qty": 1, "delta": 1}', "both set the size"),
        ('{"op": "amend", "id": 1, "qty": 1, "requeue": 1}', "`bool`, got `int` - at `$.requeue`"),
        ('{"op": "expect", "bids": [[1, [2, 3]]]}', "got `int` - at `$.bids[0][1][0]`"),
        ('{"op": "cancel", "id": 1}', "outside a case"),
    ],
)
def test_malformed_line_is_reported_with_file_and_line_number(read, line, message):
    with pytest.raises(UsageError) as caught:
        read(HEADING, '{"op": "expect"}', line)
    assert "some.jsonl:3: " in str(caught.value)
    assert message in str(caught.value)
    assert line[:100] in str(caught.value)


def test_file_without_cases_is_refused(read, tmp_path):
    with pytest.raises(UsageError, match="there is no"):
        read("", "")
    with pytest.raises(UsageError, match=":1: this line is outside a case"):
        read('{"op": "cancel", "id": 1}')
    (tmp_path / "latin.jsonl").write_bytes(b'{"op": "case", "name": "\xe9"}')
    with pytest.raises(UsageError, match="0xe9, is not valid UTF-8"):
        read_cases(tmp_path / "latin.jsonl")
