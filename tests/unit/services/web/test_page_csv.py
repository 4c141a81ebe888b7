"""The page writes the same CSV cells as the command line."""

import csv
import io
import json
import shutil
import subprocess
from itertools import product

import pytest

from gossipbook.services.web.static import PAGE
from gossipbook.util.csv_writer import CsvWriter, escape_formulas

MARKS = [*"a=+-@,;\t\r\n \"'", "\uff1d", "\uff0b", "\uff0d", "\uff20", "\u00a0", "\u3000"]
MARKS += ["\ufeff", "\x85"]  # \s matches only one of these in Python, and the other in JavaScript
TEXTS = ["".join(marks) for marks in product(MARKS, repeat=3)]
SCRIPT = """
import { readFileSync } from "node:fs";
const { rows, options } = JSON.parse(readFileSync(0, "utf8"));
process.stdout.write(csv(rows, options));
"""


pytestmark = pytest.mark.skipif(shutil.which("node") is None, reason="needs Node.js")


def written_by_the_page(rows, **options):
    program = (PAGE / "csv.js").read_text(encoding="utf-8") + SCRIPT
    arguments = json.dumps({"rows": rows, "options": options}).encode()
    command = ["node", "--input-type=module", "--eval", program]
    return subprocess.check_output(command, input=arguments).decode("utf-8-sig")


def cells(text, delimiter=","):
    return list(csv.reader(io.StringIO(text, newline=""), delimiter=delimiter))


@pytest.mark.long
def test_page_escapes_formulas_as_the_command_line_does():
    text = written_by_the_page([{"name": text} for text in TEXTS], columns=["name"], numeric=[])
    assert cells(text)[1:] == [[escape_formulas(text)] for text in TEXTS]


@pytest.mark.long
@pytest.mark.parametrize(
    ("decimal_comma", "delimiter", "cash"), [(False, ",", "-1.250"), (True, ";", "-1,250")]
)
def test_page_writes_numbers_as_the_command_line_does(decimal_comma, delimiter, cash):
    row, file = {"name": "-1.5;x", "cash": "-1.250", "note": None}, io.StringIO()
    CsvWriter(file, [*row], numeric=["cash"], decimal_comma=decimal_comma).write(row.values())
    text = written_by_the_page([row], columns=[*row], numeric=["cash"], decimalComma=decimal_comma)
    expected = [[*row], ["'-1.5;x", cash, ""]]
    assert cells(text, delimiter) == cells(file.getvalue(), delimiter) == expected
