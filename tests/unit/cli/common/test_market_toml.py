"""Funds and trading hours in the TOML of `gossipbook genesis`."""

import re
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from unit.cli.desks import BOB, MEMBERS

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.commands.genesis import EXAMPLE
from gossipbook.cli.common.genesis_toml import read_toml

NAMES = "[members]\n" + "".join(f'{name} = "{key.hex()}"\n' for name, key in MEMBERS.items())
TERMS = """funds = { quantity = 5, cash = "500.0" }
member_funds.bob = { cash = 100 }
opens = 2130-01-31T10:00:00+01:00
closes = "2130-01-31 09:45Z"
"""


def make(folder: Path, terms: str, members: str = NAMES) -> Result:
    path = folder / "class.toml"
    path.write_text(f'name = "class"\n[[markets]]\nsymbol = "R1"\n{terms}\n{members}', "utf-8")
    return CliRunner().invoke(gossipbook, ["genesis", str(path)])


def test_funds_and_hours_are_saved_in_the_network_file_and_printed(tmp_path: Path) -> None:
    made, path = make(tmp_path, TERMS), tmp_path / "class.network"
    assert gb.Genesis.load(path).market("R1") == gb.Market(
        "R1",
        funds={None: gb.Funds(5, 500), BOB.peer_id: gb.Funds(0, 100)},
        opens=datetime(2130, 1, 31, 9, tzinfo=UTC),
        closes=datetime(2130, 1, 31, 9, 45, tzinfo=UTC),
    )
    summary = (
        "R1 is pre-open\n"
        "  opens            2130-01-31T09:00:00Z\n"
        "  closes           2130-01-31T09:45:00Z\n"
        "  funds of bob     quantity 0, cash 100\n"
        "  funds of others  quantity 5, cash 500\n"
    )
    assert summary in made.stderr
    assert summary in CliRunner().invoke(gossipbook, ["genesis", "--show", str(path)]).stdout


def test_funds_and_hours_in_the_example_toml_work_once_uncommented(tmp_path: Path) -> None:
    path = tmp_path / "example.toml"
    path.write_text(
        re.sub(r"(?m)^# (?=\S+ = |\[members]$|\[\[markets]]$)", "", EXAMPLE.read_text())
    )
    market = read_toml(str(path)).market("ETH-USD")
    assert [*market.funds.values()] == [gb.Funds(5, 500), gb.Funds("20.5", 0)]
    assert market.opens == datetime(2030, 1, 31, 8, tzinfo=UTC) and market.patient
    items, slots = read_toml(str(path)).markets[2:]
    assert items == gb.Market("ITEM/*", family=True)
    assert slots == gb.Market("CPU/*", every=timedelta(minutes=15), ahead=96)


def make_family(folder: Path, terms: str) -> Result:
    path = folder / "slots.toml"
    path.write_text(f'name = "slots"\n[[markets]]\nsymbol = "DAY/*"\n{terms}', "utf-8")
    return CliRunner().invoke(gossipbook, ["genesis", str(path)])


def test_slots_are_saved_in_the_network_file_and_printed(tmp_path: Path) -> None:
    made = make_family(tmp_path, 'every = "1d"\noffset = "12h"\nahead = 7')
    terms = {"every": timedelta(days=1), "offset": timedelta(hours=12), "ahead": 7}
    assert gb.Genesis.load(tmp_path / "slots.network").markets == (gb.Market("DAY/*", **terms),)
    assert "a family of slots every 1d, 7 ahead, offset 12h" in made.stderr


@pytest.mark.parametrize(
    ("terms", "message"),
    [
        ("every = 900", "every of 'DAY/*': '900' is not a duration; write 30s, 10m, 2h or 1d, in"),
        ("every = 00:15:00", "'00:15:00' is not a duration"),
        ('every = "0s"', "give whole seconds, up to 366 days"),
        ('every = "1h"\noffset = "1h"', "less than the period"),
        ('every = "1h"\nahead = "4"', "give the number of slots"),
        ("ahead = 4", "give every too"),
        ('family = "yes"', "give True, or omit it"),
    ],
)
def test_invalid_terms_of_a_family_are_refused(tmp_path: Path, terms: str, message: str) -> None:
    made = make_family(tmp_path, terms)
    assert made.exit_code == 2 and message in made.stderr


@pytest.mark.parametrize(
    ("terms", "message"),
    [
        (
            "funds = { cash = 1.5 }",
            "funds of R1: cash=1.5 is a float, which is not exact; write it",
        ),
        ("funds = { cash = true }", "funds of R1: cash=True is a bool"),
        ("funds =\u00a0{ cash = 1 }", "line 4 has a no-break space"),
        ("funds = 500", "funds of R1: 500 is not a table of amounts; write funds = {"),
        ("funds = {}", "funds of R1: {} is not a table of amounts"),
        ("funds = { money = 5 }", "funds of R1: money is unknown; write quantity, cash or both"),
        ("funds.bob = { cash = 5 }", "bob is unknown; write member_funds.bob = {"),
        ("[markets.funds]\ncash = 5\nopens = 1", "opens is unknown; move it above the table"),
        ("[funds]\ncash = 5", "funds belongs to a market; write it below"),
        ("member_funds = [5]", "member_funds of R1: [5] is not a table"),
        (
            "member_funds.Bobb.cash = 5",
            "member_funds of R1: 'Bobb' is not a member; did you mean bob",
        ),
        ("member_funds.cash = 5", "for all members"),
        (
            "member_funds.bob.cash = -5",
            "member_funds.bob of R1: cash=-5 is negative; give 0 or more",
        ),
        (
            'member_funds.bob.quantity = "1.5"',
            "member_funds.bob of R1: quantity 1.5 for R1 is not a",
        ),
        (f"member_funds.bob.cash = 1\nmember_funds.{BOB.peer_id.hex()}.cash = 2", "is given twice"),
        (
            "opens = 2130-01-31T09:00:00",
            "opens of R1: invalid time '2130-01-31 09:00:00': it has no time zone",
        ),
        ("closes = 09:45:00", "closes of R1: invalid time '09:45:00': it does not begin with"),
        ("closes = 2130-01-31", "closes of R1: invalid time '2130-01-31': it has no time of day"),
        ("closes = 0001-01-01T00:00:00+01:00", "outside the years"),
        ("closes = 1969-01-01T00:00:00Z", "is out of range"),
        ("opens = 2130-01-31T09:00:00Z\ncloses = 2130-01-31T08:00:00Z", "is not after opens"),
        ("close = 2130-01-31T09:00:00Z", "did you mean closes?"),
        ('patient = "yes"', "patient='yes' for R1 is not allowed"),
        ("patient = true", "R1 is patient, so only witnesses can end it"),
    ],
)
def test_invalid_terms_are_refused_with_remedy(tmp_path: Path, terms: str, message: str) -> None:
    result = make(tmp_path, terms)
    assert result.exit_code == 2 and message in result.stderr
    assert not (tmp_path / "class.network").exists()


def test_funds_written_under_the_members_table_are_refused(tmp_path: Path) -> None:
    assert "funds is below [members]" in make(tmp_path, "", NAMES + "funds.cash = 5").stderr


def test_open_network_accepts_funds_only_for_individual_keys(tmp_path: Path) -> None:
    assert "funds for all would limit nothing" in make(tmp_path, "funds.cash = 5", "").stderr
    assert make(tmp_path, f"member_funds.{BOB.peer_id.hex()}.cash = 5", "").exit_code == 0


@pytest.mark.parametrize(
    ("terms", "members", "advice"),
    [
        (TERMS, NAMES, "write the most common amounts as funds = {"),
        (f"member_funds.{'0' * 64}.cash = 1", NAMES, "write a name from [members]"),
        ("member_funds.bob.cash = 1", '[members]\nbob = "abcd"', "write the 64 hex digits"),
        ("", "[members]", "remove it to let anyone trade"),
    ],
    ids=["too many rows", "invalid key", "short key", "no members"],
)
def test_advice_is_for_toml_and_not_for_python(tmp_path, monkeypatch, terms, members, advice):
    monkeypatch.setattr("gossipbook.cli.common.market_toml.MAX_FUNDED_KEYS", 1)
    assert advice in make(tmp_path, terms, members).stderr
