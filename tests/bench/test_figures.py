"""The list of compared figures matches the pages that give them, and the scenarios."""

import re

import pytest
from support.programs import ROOT

from bench.figures import TABLES
from gossipbook.experiments.measures import CAPTIONS

PAGES = "docs/design/performance.md", "bench/measurements.md"
TEXT = "\n".join((ROOT / page).read_text() for page in PAGES)
IN_REAL_TIME = {"Throughput", "The longest step", "Beside Serf", "Memory and start time"}
NOT_COMPARED = {
    *IN_REAL_TIME,
    "Counted work",  # has a comparison of its own
}

each_table = pytest.mark.parametrize("table", TABLES, ids=lambda table: table.command.split()[0])


@each_table
def test_pages_quote_each_compared_command(table):
    assert f"`{table.command}`" in TEXT


def test_each_section_with_a_simulated_table_is_compared():
    uncompared = {
        section.partition("\n")[0]
        for section in re.split(r"\n#+ ", TEXT)
        if "\n|---" in section and not any(f"`{table.command}`" in section for table in TABLES)
    }
    assert uncompared <= NOT_COMPARED


@each_table
def test_selected_rows_and_measures_exist(table):
    scenario = table.scenario()
    for name, values in table.only.items():
        assert {case[name] for case in scenario.cases} == set(values)
    assert set(table.measures) <= {*CAPTIONS, *scenario.show.get("labels", {})}
