"""Parsing of the TOML that describes a network, and its error messages."""

from datetime import UTC, datetime
from itertools import permutations
from pathlib import Path

import pytest
from click.testing import CliRunner

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.commands.genesis import EXAMPLE
from gossipbook.cli.common.genesis_toml import make_genesis, read_toml

ALICE, BOB = (gb.Keypair.from_seed(bytes([number]) * 32).peer_id for number in (1, 2))
ONE = '[[markets]]\nsymbol = "ONE"\n'


def read(folder: Path, text: str) -> gb.Genesis:
    path = folder / "m.toml"
    path.write_text(text)
    return read_toml(str(path))


def test_example_parses_to_expected_network(tmp_path: Path) -> None:
    network = read(tmp_path, CliRunner().invoke(gossipbook, ["genesis", "--example"]).stdout)
    assert network == gb.Genesis(
        "demo",
        [
            gb.Market("BTC-USD", tick_size="0.01", lot_size="0.0001", self_trade="cancel-resting"),
            gb.Market("ETH-USD", tick_size="0.01", lot_size="0.001"),
        ],
    )
    assert not network.names


def test_uncommented_example_is_a_members_only_network(
    tmp_path: Path,
) -> None:
    lines = [
        line.removeprefix("# ") if " = " in line or line.startswith("# [") else line
        for line in EXAMPLE.read_text().splitlines()
    ]
    network = read(tmp_path, "\n".join(lines))
    assert sorted(network.names.values()) == ["alice", "bob"]
    assert network.members is not None and len(network.members) == 2
    assert network.start_ms == datetime(2026, 1, 1, tzinfo=UTC).timestamp() * 1000


def test_member_names_do_not_change_the_network(tmp_path: Path) -> None:
    listed = read(tmp_path, f'name = "n"\nmembers = ["{ALICE.hex()}", "{BOB.hex()}"]\n{ONE}')
    named = read(
        tmp_path, f'name = "n"\n{ONE}[members]\nbob = "{BOB.hex()}"\nal = "{ALICE.hex()}"\n'
    )
    assert listed == named
    assert not listed.names and named.names == {ALICE: "al", BOB: "bob"}


def test_checkpoint_interval_is_parsed(tmp_path: Path) -> None:
    text = f'name = "n"\ncheckpoint_every = 500\nwitnesses = ["{ALICE.hex()}"]\n{ONE}'
    network = gb.Genesis("n", [gb.Market("ONE")], witnesses=[ALICE], checkpoint_every=500)
    assert read(tmp_path, text) == network


def test_integer_sizes_need_no_quotes(tmp_path: Path) -> None:
    text = 'name = "n"\n[[markets]]\nsymbol = "ONE"\ntick_size = 5\nlot_size = 10\n'
    assert read(tmp_path, text) == gb.Genesis("n", [gb.Market("ONE", 5, 10)])


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("name = ", "line 1 has no value"),
        (ONE, "the file has no name; .*--example"),
        ('name = "n"\nmarkets = ["ONE"]', r"write \[\[markets\]\] above each market"),
        ('name = "n"\n[markets]\nsymbol = "ONE"', r"write \[\[markets\]\] above each market"),
        ('name = "n"\n[[markets]]\ntick_size = "1"', "market 1 has no symbol"),
        (
            f'name = "n"\n{ONE}tick_size = 0.010',
            'tick_size of ONE: 0.01 is a float.* write it in quotes: "0.01"$',
        ),
        (
            f'name = "n"\n{ONE}lot_size = 1e-3',
            'lot_size of ONE: 0.001 is a float.* write it in quotes: "0.001"$',
        ),
        (f'name = "n"\n{ONE}tick_size = true', "tick_size of ONE: True is a bool; write"),
        (f'name = "n"\n{ONE}ticksize = "1"', "ticksize in market 1 is unknown; .*tick_size?"),
        (f'nmae = "n"\n{ONE}', "nmae in the file is unknown; did you mean name?"),
        (f'name = "n"\n{ONE}members = []', r"members is below a \[\[markets\]\].* move it"),
        (
            f'name = "n"\nwitnesses = ["{ALICE.hex()}"]\ncheckpoint_every = "5"\n{ONE}',
            "checkpoint_every='5'; give a number",
        ),
        (f'name = "n"\nmembers = ["abc"]\n{ONE}', "the member 'abc' is not a peer id; .*keygen"),
        (f'name = "n"\nmembers = ["{"00" * 32}"]\n{ONE}', "is not a peer id"),
        (f'name = "n"\nmembers = "x"\n{ONE}', r"write \[members\]"),
        (
            f'name = "n"\nstart = 2026-01-01T00:00:00\n{ONE}',
            "start: invalid time",
        ),
        (f'name = "n"\nstart = 5\n{ONE}', "start: invalid time '5'"),
        (
            f'name = "n"\n{ONE}[members]\na = "{ALICE.hex()}"\nb = "{ALICE.hex()}"',
            "two members have the same key",
        ),
    ],
)
def test_invalid_toml_is_refused_with_remedy(tmp_path: Path, text: str, message: str) -> None:
    with pytest.raises(gb.UsageError, match=message):
        read(tmp_path, text)


def test_error_includes_file_name(tmp_path: Path) -> None:
    path = tmp_path / "m.toml"
    with pytest.raises(gb.UsageError, match="--example"):
        read_toml(str(path))
    path.write_text("name = 5")
    with pytest.raises(gb.UsageError, match=r"m\.toml: the file has no markets"):
        read_toml(str(path))


def test_member_is_found_in_either_unicode_spelling():
    for listed, used in permutations(("José", "Jose\u0301")):
        market = {"symbol": "TEA", "member_funds": {used: {"cash": 5}}}
        members = {listed: ALICE.hex(), "bob": BOB.hex()}
        genesis = make_genesis(
            {"name": "club", "markets": [market], "members": members, "witnesses": [used]}
        )
        assert genesis.names[ALICE] == "José"
        assert genesis.witnesses == tuple(genesis.markets[0].funds) == (ALICE,)
