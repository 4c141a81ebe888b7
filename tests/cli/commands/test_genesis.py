"""`gossipbook genesis` from a TOML to a file that others can use, and never over an old one.

What the TOML says becomes that network; what is wrong in it is told with what to write.
"""

from datetime import UTC, datetime
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.commands.genesis import EXAMPLE, read_toml

TOML = 'name = "demo"\n[[markets]]\nsymbol = "BTC-USD"\ntick_size = "0.01"\n'
GENESIS = gb.Genesis("demo", [gb.Market("BTC-USD", tick_size="0.01")])


def run(*arguments: object) -> Result:
    return CliRunner().invoke(gossipbook, ["genesis", *map(str, arguments)])


@pytest.fixture
def toml(tmp_path: Path) -> Path:
    path = tmp_path / "m.toml"
    path.write_text(TOML)
    return path


def test_a_toml_becomes_a_network_file_beside_it(toml: Path) -> None:
    result = run(toml)
    assert result.exit_code == 0, result.output
    assert result.stdout == GENESIS.network_id.hex() + "\n"  # so that a script can have it
    assert "gossipbook peer --network" in result.stderr and "keygen" in result.stderr
    assert gb.Genesis.load(toml.with_suffix(".network")) == GENESIS


def test_the_same_again_changes_nothing(toml: Path) -> None:
    run(toml)
    path = toml.with_suffix(".network")
    before = path.stat().st_mtime_ns
    result = run(toml)
    assert result.exit_code == 0 and "holds this network already" in result.stderr
    assert path.stat().st_mtime_ns == before


def test_file_with_later_listings_counts_as_the_same_network(toml: Path) -> None:
    GENESIS.with_revisions([gb.Market("SOL")]).save(toml.with_suffix(".network"))
    result = run(toml)
    assert result.exit_code == 0 and "holds this network already" in result.stderr


def test_another_network_is_not_overwritten_unless_asked(toml: Path, tmp_path: Path) -> None:
    output = tmp_path / "out"
    run(toml, "--output", output)
    toml.write_text(TOML.replace("0.01", "0.05"))
    refused = run(toml, "--output", output)
    assert refused.exit_code == 2 and "--replace" in refused.stderr
    assert gb.Genesis.load(output) == GENESIS
    replaced = run(toml, "--output", output, "--replace")
    assert replaced.exit_code == 0 and GENESIS.network_id.hex() in replaced.stderr
    assert gb.Genesis.load(output) == gb.Genesis("demo", [gb.Market("BTC-USD", "0.05")])


def test_a_file_that_is_no_network_is_never_overwritten(toml: Path, tmp_path: Path) -> None:
    notes = tmp_path / "notes.txt"
    notes.write_text("mine")
    for output in (notes, toml):
        result = run(toml, "--output", output, "--replace")
        assert result.exit_code == 2, result.output
    assert notes.read_text() == "mine" and toml.read_text() == TOML


def test_show_says_what_is_in_a_file(tmp_path: Path) -> None:
    alice = gb.Keypair.from_seed(bytes(32)).peer_id
    club = gb.Genesis(
        "club",
        [gb.Market("ONE", "0.5", "10", "cancel-both")],
        members={"alice": alice},
        start=1_000,
    )
    club.save(tmp_path / "club.network")
    result = run("--show", tmp_path / "club.network")
    assert result.exit_code == 0
    lines = [line.split() for line in result.stdout.splitlines()]
    assert ["network", "club"] in lines and ["id", club.network_id.hex()] in lines
    assert ["start", "1970-01-01T00:00:01.000+00:00"] in lines
    assert "history  summed up about every 16,384 commands" in result.stdout
    assert ["ONE", "0.5", "10", "cancel-both"] in lines and ["alice", alice.hex()] in lines


@pytest.mark.parametrize(
    "arguments",
    [
        [],
        ["--example", "m.toml"],
        ["--example", "--output", "x"],
        ["nowhere.toml"],
        ["--show", "x"],
    ],
)
def test_a_wrong_call_exits_with_2_and_says_why(arguments: list[str]) -> None:
    result = run(*arguments)
    assert result.exit_code == 2 and "Error: " in result.stderr


# ------------------------------------------------------------------ the TOML

ALICE, BOB = (gb.Keypair.from_seed(bytes([number]) * 32).peer_id for number in (1, 2))
ONE = '[[markets]]\nsymbol = "ONE"\n'


def read(folder: Path, text: str) -> gb.Genesis:
    path = folder / "m.toml"
    path.write_text(text)
    return read_toml(str(path))


def test_the_example_is_the_network_that_it_describes(tmp_path: Path) -> None:
    network = read(tmp_path, run("--example").stdout)
    assert network == gb.Genesis(
        "demo",
        [
            gb.Market("BTC-USD", tick_size="0.01", lot_size="0.0001", self_trade="cancel-resting"),
            gb.Market("ETH-USD", tick_size="0.01", lot_size="0.001"),
        ],
    )
    assert not network.names


def test_the_example_with_its_comments_taken_away_is_a_members_only_network(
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


def test_members_with_and_without_names_are_the_same_network(tmp_path: Path) -> None:
    listed = read(tmp_path, f'name = "n"\nmembers = ["{ALICE.hex()}", "{BOB.hex()}"]\n{ONE}')
    named = read(
        tmp_path, f'name = "n"\n{ONE}[members]\nbob = "{BOB.hex()}"\nal = "{ALICE.hex()}"\n'
    )
    assert listed == named
    assert not listed.names and named.names == {ALICE: "al", BOB: "bob"}


def test_the_distance_of_checkpoints_is_read(tmp_path: Path) -> None:
    text = f'name = "n"\ncheckpoint_every = 500\nwitnesses = ["{ALICE.hex()}"]\n{ONE}'
    network = gb.Genesis("n", [gb.Market("ONE")], witnesses=[ALICE], checkpoint_every=500)
    assert read(tmp_path, text) == network


def test_whole_numbers_need_no_quotes(tmp_path: Path) -> None:
    text = 'name = "n"\n[[markets]]\nsymbol = "ONE"\ntick_size = 5\nlot_size = 10\n'
    assert read(tmp_path, text) == gb.Genesis("n", [gb.Market("ONE", 5, 10)])


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("name = ", "Invalid value"),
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
        (f'name = "n"\n{ONE}ticksize = "1"', "ticksize in market 1 is not known; .*tick_size?"),
        (f'nmae = "n"\n{ONE}', "nmae in the file is not known; did you mean name?"),
        (f'name = "n"\n{ONE}members = []', r"members stands below a \[\[markets\]\].* move it"),
        (f'name = "n"\ncheckpoint_every = "5"\n{ONE}', "checkpoint_every='5'; give a number"),
        (f'name = "n"\nmembers = ["abc"]\n{ONE}', "the member 'abc' is no peer id; .*keygen"),
        (f'name = "n"\nmembers = ["{"00" * 32}"]\n{ONE}', "is not a public key"),
        (f'name = "n"\nmembers = "x"\n{ONE}', r"write \[members\]"),
        (
            f'name = "n"\nstart = 2026-01-01T00:00:00\n{ONE}',
            "is no time with its zone; write it like 2026-01-01T00:00:00Z",
        ),
        (f'name = "n"\nstart = 5\n{ONE}', "start = 5 is no time"),
        (
            f'name = "n"\n{ONE}[members]\na = "{ALICE.hex()}"\nb = "{ALICE.hex()}"',
            "two members have the same key",
        ),
    ],
)
def test_a_mistake_is_told_with_what_to_write(tmp_path: Path, text: str, words: str) -> None:
    with pytest.raises(gb.UsageError, match=words):
        read(tmp_path, text)


def test_a_file_is_named_with_its_mistake(tmp_path: Path) -> None:
    path = tmp_path / "m.toml"
    with pytest.raises(gb.UsageError, match="--example"):
        read_toml(str(path))
    path.write_text("name = 5")
    with pytest.raises(gb.UsageError, match=r"m\.toml: the file has no markets"):
        read_toml(str(path))
