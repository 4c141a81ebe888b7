"""`gossipbook genesis`: writing, showing and overwriting network files."""

from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.cli.app import gossipbook
from gossipbook.cli.common.alone import ALONE_RULE

TOML = 'name = "demo"\n[[markets]]\nsymbol = "BTC-USD"\ntick_size = "0.01"\n'
GENESIS = gb.Genesis("demo", [gb.Market("BTC-USD", tick_size="0.01")])


def run(*arguments: object) -> Result:
    return CliRunner().invoke(gossipbook, ["genesis", *map(str, arguments)])


@pytest.fixture
def toml(tmp_path: Path) -> Path:
    path = tmp_path / "m.toml"
    path.write_text(TOML)
    return path


def test_toml_is_compiled_to_network_file_in_same_folder(toml: Path) -> None:
    result = run(toml)
    assert result.exit_code == 0, result.output
    assert result.stdout == GENESIS.network_id.hex() + "\n"  # only the id, for scripts
    path = toml.with_suffix(".network")
    assert f"gossipbook peer ann --network {path} " in result.stderr
    assert "keygen" not in result.stderr
    assert gb.Genesis.load(path) == GENESIS


@pytest.mark.parametrize("keys", ['witnesses = ["{}"]', 'members = ["{}"]\nwitnesses = []'])
def test_network_that_lists_keys_is_started_with_key_and_store(toml: Path, keys: str) -> None:
    toml.write_text(f"{keys.format(keypair(1).peer_id.hex())}\n{TOML}")
    advice = run(toml).stderr
    assert "gossipbook peer --network" in advice and "keygen" in advice
    has_witnesses = keys.startswith("witnesses")
    assert (ALONE_RULE in advice) == has_witnesses


@pytest.mark.parametrize(
    ("count", "options", "text"),
    [
        (0, "", "This network has no witnesses"),
        (1, "", "warning: the sole witness must be online"),
        (3, "", "warning: all 3 witnesses must be online"),
        (3, 'quorum = "majority"', "2 of the 3 witnesses must be online"),
        (3, "witnesses = []", "This network has no witnesses"),
        (5, "", "4 of the 5 witnesses must be online"),
        (31, "", "21 of the 31 witnesses must be online"),
        (3, "# no witnesses", "This network has no witnesses"),
    ],
)
def test_output_says_how_many_witnesses_must_be_online(
    toml: Path, count: int, options: str, text: str
) -> None:
    members = "".join(f'm{n} = "{keypair(n + 1).peer_id.hex()}"\n' for n in range(count))
    if "witnesses" not in options:
        options += f"\nwitnesses = {[f'm{n}' for n in range(count)]}"
    toml.write_text(f"{options}\n{TOML}" + f"[members]\n{members}" * bool(count))
    result = run(toml)
    assert text in result.stderr and len(result.stdout.split()) == 1
    assert ("warning" in result.stderr) == text.startswith("warning")
    assert ("instead of names" in result.stderr) == (count == 0)


@pytest.mark.parametrize("term", ['quorum = "two-thirds"', "checkpoint_every = 100"])
def test_term_that_needs_witnesses_is_refused_without_them(toml: Path, term: str) -> None:
    toml.write_text(f'{term}\n{TOML}[members]\nann = "{keypair(1).peer_id.hex()}"')
    result = run(toml)
    assert result.exit_code == 2 and f"{term.split()[0]} needs witnesses" in result.stderr


def test_file_whose_members_were_witnesses_is_kept_and_says_what_to_add(toml: Path) -> None:
    text = f'{TOML}[members]\nann = "{keypair(1).peer_id.hex()}"'
    toml.write_text(f'witnesses = ["ann"]\n{text}')
    assert run(toml).exit_code == 0
    toml.write_text(text)
    result = run(toml)
    assert result.exit_code == 2 and "list them all under `witnesses`" in result.stderr


def test_name_is_composed_unless_the_existing_file_has_another_form(toml: Path) -> None:
    toml.write_text('name = "cafe\\u0301"\n[[markets]]\nsymbol = "TEA"')
    new = gb.Genesis("caf\u00e9", [gb.Market("TEA")])
    assert run(toml).stdout.split() == [new.network_id.hex()]
    old = new.changed(name="cafe\u0301")
    old.save(toml.with_suffix(".network"), replace=True)
    assert run(toml, "--replace").stdout.split() == [old.network_id.hex()]


def test_unchanged_example_says_that_it_lacks_names_and_finality(toml: Path) -> None:
    toml.write_text(run("--example").stdout)
    facts = run(toml).stderr
    assert "every trade stays tentative" in facts and "instead of names" in facts


def test_show_gives_the_size_of_the_quorum(tmp_path: Path) -> None:
    GENESIS.changed(witnesses=[keypair(n).peer_id for n in (1, 2, 3, 4)]).save(tmp_path / "n")
    assert "final    once 3 of 4 witnesses agree" in run("--show", tmp_path / "n").stdout


def test_repeated_genesis_leaves_network_file_unchanged(toml: Path) -> None:
    run(toml)
    path = toml.with_suffix(".network")
    before = path.stat().st_mtime_ns
    result = run(toml)
    assert result.exit_code == 0 and "holds this network already" in result.stderr
    assert path.stat().st_mtime_ns == before


def test_network_file_with_added_markets_is_still_the_same_network(toml: Path) -> None:
    GENESIS.with_revisions([gb.Market("SOL")]).save(toml.with_suffix(".network"))
    result = run(toml)
    assert result.exit_code == 0 and "holds this network already" in result.stderr


def test_different_network_is_overwritten_only_with_replace_option(
    toml: Path, tmp_path: Path
) -> None:
    output = tmp_path / "out"
    run(toml, "--output", output)
    toml.write_text(TOML.replace("0.01", "0.05"))
    refused = run(toml, "--output", output)
    assert refused.exit_code == 2 and "--replace" in refused.stderr
    assert gb.Genesis.load(output) == GENESIS
    replaced = run(toml, "--output", output, "--replace")
    assert replaced.exit_code == 0 and GENESIS.network_id.hex() in replaced.stderr
    assert gb.Genesis.load(output) == gb.Genesis("demo", [gb.Market("BTC-USD", "0.05")])


def test_unrelated_file_is_never_overwritten(toml: Path, tmp_path: Path) -> None:
    notes = tmp_path / "notes.txt"
    notes.write_text("mine")
    for output in (notes, toml):
        result = run(toml, "--output", output, "--replace")
        assert result.exit_code == 2, result.output
    assert notes.read_text() == "mine" and toml.read_text() == TOML


def test_show_prints_network_file_contents(tmp_path: Path) -> None:
    alice = gb.Keypair.from_seed(bytes(32)).peer_id
    club = gb.Genesis(
        "club",
        [gb.Market("ONE", "0.5", "10", "cancel-both")],
        members={"alice": alice},
        witnesses=[alice],
        start=1_000,
    )
    club.save(tmp_path / "club.network")
    result = run("--show", tmp_path / "club.network")
    assert result.exit_code == 0
    lines = [line.split() for line in result.stdout.splitlines()]
    assert ["network", "club"] in lines and ["id", club.network_id.hex()] in lines
    assert ["start", "1970-01-01T00:00:01.000+00:00"] in lines
    assert "history  checkpointed about every 16,384 commands" in result.stdout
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
def test_invalid_arguments_exit_with_2_and_an_error(arguments: list[str]) -> None:
    result = run(*arguments)
    assert result.exit_code == 2 and "Error: " in result.stderr
