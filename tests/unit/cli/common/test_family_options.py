"""`--family` and the options of slots, in `gossipbook peer` and `start`."""

import shlex
from datetime import timedelta

import pytest
from click.testing import CliRunner

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.common.network_options import as_options
from gossipbook.genesis.differences import differences, spelling

ITEMS = gb.Market("ITEM/*", family=True)
NOON = {"every": timedelta(days=1), "ahead": 7, "offset": timedelta(hours=12)}


@pytest.fixture
def started(tmp_path, monkeypatch):
    """The network of each peer that a command would have run."""
    networks = []
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(
        "gossipbook.cli.commands.peer.run_with_options",
        lambda *_, genesis, **__: networks.append(genesis),
    )
    monkeypatch.setattr(
        "gossipbook.cli.commands.start.run_member",
        lambda member, *_, **__: networks.append(member.genesis),
    )
    return networks


def run(line):
    result = CliRunner().invoke(gossipbook, shlex.split(line), catch_exceptions=False)
    return result.exit_code, " ".join(result.stderr.split())


def network_of(*markets):
    return gb.Genesis("exchange", markets)


@pytest.mark.parametrize(
    ("options", "markets"),
    [
        ("--market 'ITEM/*'", [gb.Market("ITEM/*")]),
        ("--family '*' --tick 0.5", [gb.Market("*", "0.5", family=True)]),
        ("--family 'ITEM/*' --market TEA", [ITEMS, gb.Market("TEA")]),
        ("--family 'DAY/*' --every 1d --ahead 7 --offset 12h", [gb.Market("DAY/*", **NOON)]),
    ],
)
def test_options_give_this_network_and_are_its_spelling(started, options, markets):
    assert run(f"peer ann {options}") == (0, "")
    assert started == [network_of(*markets)]
    assert as_options(network_of(*markets)) == options


def test_families_with_different_slots_need_a_network_file():
    long_prefix = gb.Market(f"{'X' * 20}/*", family=True)
    for other in (ITEMS, long_prefix):
        assert as_options(network_of(gb.Market("DAY/*", **NOON), other)) is None


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("peer ann --family a.txt b.txt", "in quotes, or the shell replaces the star"),
        ("peer ann --market TEA --every 1h", "need --family"),
        ("peer ann --family 'A/*' --ahead 3", "give every too"),
        ("peer ann --family 'A/*' --every 15", "'15' is not a duration"),
        ("peer ann --family '*' --market TEA", "both listed and in the family"),
        ("peer ann --family '*' --network x", "leave out --family"),
        ("start --as ann --family a.txt", "the shell replaces the star"),
        ("start --as ann --every 1h", "need --family"),
        ("start --as ann --family '*' --market TEA", "give --market or --family"),
        ("start --as ann --family '*' --funds 1 1", "give the family slots"),
    ],
)
def test_invalid_options_create_nothing(started, tmp_path, line, message):
    status, error = run(line)
    assert status == 2 and message in error
    assert not any(tmp_path.iterdir())


def test_started_family_resumes_only_as_the_same_family(started):
    first = "start --as ann --family 'DAY/*' --every 1d --ahead 7 --offset 12h --funds 8 500"
    for line in (first, first, "start --as ann"):
        assert run(line) == (0, "")
        (market,) = started.pop().markets
        assert {term: getattr(market, term) for term in NOON} == NOON and market.funds
    for other in ("--market 'DAY/*'", "--family 'DAY/*'", "--family 'DAY/*' --every 1d"):
        assert "began with other terms" in run(f"start --as ann {other}")[1]


def test_networks_that_differ_only_in_a_family_are_told_apart():
    fixed, slots = network_of(gb.Market("DAY/*")), network_of(gb.Market("DAY/*", **NOON))
    kind = "a family of slots every 1d, 7 ahead, offset 12h"
    assert differences(fixed, slots) == f"DAY/* is one market, not {kind}"
    assert f"DAY/* ({kind}; tick 1, lot 1)" in spelling(slots)
