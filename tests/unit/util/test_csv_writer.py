"""The CSV writer that all exports share."""

import csv
import io
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossipbook.util.csv_writer import CsvWriter, escape_formulas


def written(row, **options):
    file = io.StringIO()
    CsvWriter(file, ["market", "name", "cash"], numeric={"cash"}, **options).write(row)
    return file.getvalue()


def test_numbers_keep_their_sign_and_text_keeps_its_points():
    assert written(["A.B", None, "-1.250"]) == "market,name,cash\nA.B,,-1.250\n"
    assert written(["A.B", None, "-1.250"], decimal_comma=True) == "market;name;cash\nA.B;;-1,250\n"


@pytest.mark.parametrize(
    ("text", "cell"),
    [
        ("=1+1", "'=1+1"),
        ("@A", "'@A"),
        ("-A", "'-A"),
        ("A-B", "A-B"),
        (" +1", "' +1"),
        ("x;=1+1;", "x;'=1+1;"),
        ('x,"=1', "x,'\"=1"),
        ("\uff1d1", "'\uff1d1"),
    ],
)
def test_formula_gets_an_apostrophe(text, cell):
    assert escape_formulas(text) == cell


@pytest.mark.long
@given(st.text('=+-@,;\t" a', max_size=8), st.booleans())
def test_no_way_to_split_a_line_yields_a_formula(text, decimal_comma):
    line = written([text, text, "1.5"], decimal_comma=decimal_comma).splitlines()[1]
    for delimiter in ",;\t":
        for cell in [*next(csv.reader([line], delimiter=delimiter)), *line.split(delimiter)]:
            assert not re.match(r'[\s"]*[=+\-@]', cell)
