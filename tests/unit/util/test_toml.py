"""TOML is refused before parsing if it is past a limit, and a syntax error names its cause."""

import re
import sys
import tomllib

import pytest

import gossipbook as gb
from gossipbook.util.toml import parse_table

before_toml_1_1 = pytest.mark.skipif(
    sys.version_info >= (3, 15), reason="TOML 1.1 allows this, and Python 3.15 reads it"
)


@pytest.mark.parametrize(
    ("text", "limit"),
    [
        ("a." * 15_000 + "a = 1", "32 deep"),
        ('"a" . ' * 40 + "'b' = 1", "32 deep"),
        ("[" + "a." * 15_000 + "a]", "32 deep"),
        ('x = """a\\""""  # it\'s\ny = { ' + "a." * 40 + "a = 1 }", "32 deep"),
        ("a = [" + "{}," * 250_000 + "]", "500,000 keys, values and tables"),
        ("a = " + "1" * 1_001, "1,000 characters"),
    ],
    ids=lambda value: value[:12],
)
def test_document_past_a_limit_does_not_reach_the_parser(text, limit, monkeypatch):
    monkeypatch.delattr(tomllib, "loads")
    with pytest.raises(gb.UsageError, match=limit):
        parse_table(text)


def test_strings_comments_and_floats_do_not_count_as_nesting():
    dots = "a." * 50
    text = f"# {dots}\n\"{dots}\" = '{dots}'\nb = '''\n{dots}'''\nc = [{'1.5, ' * 50}]\n"
    assert parse_table(text) == {dots: dots, "b": dots, "c": [1.5] * 50}


def test_nesting_is_allowed_up_to_the_limit():
    assert parse_table("a." * 31 + "a = 1") and parse_table("a = " + "[" * 31 + "]" * 31)
    with pytest.raises(gb.UsageError, match="32 deep"):
        parse_table("a = " + "[" * 32 + "]" * 32)


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ("a = 2030-01-31T17:00 UTC # noon", 'put it in quotes: "2030-01-31T17:00 UTC"'),
        ("a = 2030-01-31 17.30+01:00", "fraction of an hour"),
        ("a = 31.01.2030", "order of day, month and year"),
        ("a = 2030-02-30T17:00:00Z", "does not exist"),
        ("a = 17:30 pm", "does not begin with a date"),
        ("a = { cash = 1,000, quantity = 5 }", "separator in the number 1,000;"),
        ("a = 1 000", "separator in the number 1 000;"),
        ("a = 1'000", "separator in the number 1'000;"),
        ("a = 1.000.000", "separator in the number 1.000.000;"),
        ("a = 0,5", "separator in the number 0,5;"),
        ("a = .5", "digits around a point"),
        ("a = 05", "leading zeros"),
        ("a = $5", "a unit in $5"),
        ("a = 5 EUR", "a unit in 5 EUR"),
        ("a = cancel-both", 'write "cancel-both"'),
        ("a = 3b6a27bc", 'write "3b6a27bc"'),
        ("a = [alice, bob]", 'write "alice"'),
        ("a = True", "lower case"),
        ('a = "tea', "not closed"),
        ("a = \u201ctea\u201d", "typographic quote"),
        ("a\u00a0= 1", "no-break space"),
        ("\u200ba = 1", r"invisible character '\u200b'"),
        (r'a = "C:\data"', "backslash"),
        ('a: "tea"', "colon after a key"),
        ('a = { "cash": 1 }', "colon after a key"),
        ("a =", "no value"),
        ("a = 1;", "semicolon"),
        ('a = "tea",', "ends with a comma"),
        ("// a", "begin a comment with #"),
        ("name = 2", "a second time"),
        ("[[markets]", "heading that is not closed"),
        ("[my members]", "key with spaces"),
        ("jörg = 1", "special characters"),
        pytest.param("a = { cash = 1, }", "without a comma at its end", marks=before_toml_1_1),
        pytest.param("a = {\ncash = 1 }", "keep it on one line", marks=before_toml_1_1),
        ('a = "x", "y"', "square brackets"),
        ('a = ["x" "y"]', "lacks a comma"),
        ('a = ["x", "y"', "closing ]"),
        ("a == 1", "cannot be parsed: Invalid value"),
    ],
)
def test_slip_is_refused_with_line_and_cause(line, cause):
    with pytest.raises(gb.UsageError, match=f"line 2 .*{re.escape(cause)}"):
        parse_table(f'name = "\u201cclub\u201d"\n{line}\n')
