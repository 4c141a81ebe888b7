"""The README's examples run, the test of convergence finds bugs, and `make` has its targets."""

import re
import shlex
import socket
import time
from pathlib import Path
from typing import Any

import pytest
from hypothesis import Phase, seed
from support.edits import plant
from support.library_bugs import CONVERGENCE_BUGS
from support.plain_market import Terminals, lose_store, with_free_ports
from support.programs import run_python
from support.prompts import dialogues_in
from support.readme_reader import Reader

import gossipbook as gb
from gossipbook.peer.offline.stored_peer import open_ledger

ROOT = Path(__file__).parents[2]
README = (ROOT / "README.md").read_text()
APP, APP_TEST = re.findall(r"```python\n(.*?)```", README, re.DOTALL)
GUIDE = (ROOT / "docs/guides/testing.md").read_text().partition("\n## Test that peers converge")[2]
CONVERGENCE_TEST, *_ = re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL)
THOROUGH_EXAMPLES = int(re.findall(r"For a thorough test, run (\d+)", GUIDE)[0])


@pytest.mark.long
def test_commands_work_as_pasted_in_a_fresh_checkout(tmp_path: Path) -> None:
    reader = installed_reader(tmp_path)
    reader.enter(command("mkdir"))
    assert not [*reader.folder.iterdir()]
    reader.save("app.py", APP)
    trade_in_three_terminals(reader)

    reader.save("test_app.py", APP_TEST)
    assert "1 passed" in reader.run(command("python -m pytest"))
    reader.save("app.py", APP.replace("client_id=1, ", ""))
    assert "THE INVARIANT FAILS" in reader.run(command("python -m pytest"), status=1)

    assert len([*reader.folder.glob("*.key")]) == 3
    assert reader.files_that_git_would_add() == set()


@pytest.mark.long
@pytest.mark.release
def test_experiment_works_as_pasted_in_a_fresh_checkout(tmp_path: Path) -> None:
    reader = installed_reader(tmp_path)
    reader.run(command('pip install ".[experiments]"'))
    reader.run(command("python -m bench"))
    assert (reader.checkout / "bench/results/convergence-partition.png").exists()
    assert reader.files_that_git_would_add() == set()


@pytest.mark.long
def test_app_prints_one_line_for_a_busy_port(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as busy:
        address = f"127.0.0.1:{busy.getsockname()[1]}"
        done = run_python("-c", APP, "ann", "sell", "TEA", address, cwd=tmp_path)
    (line,) = done.stderr.splitlines()
    assert address in line and done.returncode == 1


@pytest.mark.long
def test_app_trades_once_despite_a_lost_store_and_kills_during_its_recovery(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    commands = with_free_ports(
        "ann sell TEA 127.0.0.1:7001 127.0.0.1:7002\nbob buy TEA 127.0.0.1:7002 127.0.0.1:7001"
    ).splitlines()
    expected = {
        "ann": "quantity -3, cash 150 (bought 0, sold 3) ['job-17']",
        "bob": "quantity 3, cash -150 (bought 3, sold 0) ['job-17']",
    }
    # A background job would ignore Ctrl-C.
    prelude = "import signal\nsignal.signal(signal.SIGINT, signal.default_int_handler)\n"
    (tmp_path / "app.py").write_text(prelude + APP)

    def run_both() -> None:
        with Terminals(tmp_path, "app.py") as terminals:
            for command in commands:
                terminals.start(*command.split())
            deadline_s = time.monotonic() + 120
            while not all(terminals.view(name).endswith(line) for name, line in expected.items()):
                assert time.monotonic() < deadline_s
                time.sleep(0.05)
            terminals.interrupt_all()

    def kill_ann_beside_a_newcomer() -> None:
        ann = commands[0].split()
        # The newcomer only reads, and takes Bob's address, so that Ann stores it.
        (tmp_path / "reader.py").write_text(re.sub(r".*peer\.submit.*\n", "", APP))
        with Terminals(tmp_path, "reader.py") as others, Terminals(tmp_path, "app.py") as terminals:
            others.start("cat", *commands[1].split()[1:])
            for run_s in (4, 0.5, 3):
                terminals.start(*ann)
                time.sleep(run_s)
                terminals.kill("ann")

    run_both()
    lose_store(tmp_path, "ann")
    kill_ann_beside_a_newcomer()
    run_both()
    assert "Traceback" not in capfd.readouterr().err
    for name in expected:
        with open_ledger(tmp_path / f"{name}.db") as opened:
            assert opened.peer.entry_count == 2


@pytest.mark.long
def test_convergence_test_fails_if_peers_do_not_repair_lost_pushes() -> None:
    broken = CONVERGENCE_TEST.replace("(schedule, GENESIS)", "(schedule, GENESIS, repair=False)")
    with pytest.raises(gb.NotConverged):
        run_convergence_test(broken, examples=5)


@pytest.mark.long
@pytest.mark.soak
@pytest.mark.power
@pytest.mark.parametrize("bug", CONVERGENCE_BUGS)
def test_convergence_test_finds_bug_with_nine_of_ten_seeds(
    bug: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    plant(CONVERGENCE_BUGS[bug], monkeypatch)
    missed = []
    for draw_seed in range(10):
        try:
            run_convergence_test(CONVERGENCE_TEST, draw_seed=draw_seed)
        except AssertionError, gb.NotConverged:
            continue
        missed.append(draw_seed)
    print(f"missed with the seeds {missed}")
    assert len(missed) <= 1


@pytest.mark.long
@pytest.mark.soak
@pytest.mark.power
def test_convergence_test_has_no_false_alarm() -> None:
    run_convergence_test(CONVERGENCE_TEST, examples=1_000)


def test_documented_make_targets_exist() -> None:
    makefile = (ROOT / "Makefile").read_text()
    for page in ("README.md", "CONTRIBUTING.md", "tests/README.md"):
        calls = re.findall(r"(?:^ +|`)make((?: [a-z-]+)+)", (ROOT / page).read_text(), re.MULTILINE)
        for target in "".join(calls).split():
            assert f"\n{target}:" in makefile


def command(beginning: str) -> str:
    """Return the README's command that begins like this, from a line of its own or a sentence."""
    commands = re.findall(r"(?m)^    (.+)", README) + re.findall(r"`([^`\n]+)`", README)
    (found,) = {text for text in commands if text.startswith(beginning)}
    return found


def installed_reader(folder: Path) -> Reader:
    reader = Reader(folder)
    reader.run(command("python3 -m venv"))
    reader.enter(command(". .venv"))
    reader.run(command('pip install ".[cli'))
    return reader


def trade_in_three_terminals(reader: Reader) -> None:
    lines = re.findall(r"(?m)^    ((?:gossipbook peer|python app\.py) .*)", with_free_ports(README))
    starts = {words[2]: words for words in map(shlex.split, lines)}
    typed = dict(re.findall(r"(\w+) types `(.*?)`", README))
    ((offer, sold),) = dialogues_in(README)[0]
    (position,) = re.findall(r"(?m)^    (quantity .*)", README)
    with Terminals(reader.folder) as terminals:
        for name in "ann", "bob":
            terminals.open(name, starts[name], reader.environment)
            terminals.type(name, "wait caught-up")
        terminals.type("ann", typed["Ann"])
        terminals.type("bob", "wait entries 1")
        terminals.type("bob", offer)
        terminals.type("bob", "fills")
        for line in *sold, "tentative":
            for part in re.split(r"\([0-9a-f]{8}\)", line):  # a key differs from run to run
                terminals.wait_for_text("bob", part)
        terminals.open("cat", starts["cat"], reader.environment)
        terminals.type("bob", "wait entries 3")
        terminals.type("bob", typed["Bob"])
        terminals.wait_for_text("cat", position)
        terminals.wait_for_text("bob", '(ref "job-17")')


def run_convergence_test(
    code: str, *, examples: int = THOROUGH_EXAMPLES, draw_seed: int = 0
) -> None:
    """Run the guide's test on fixed examples, without shrinking."""
    code = re.sub(r"max_examples=\d+", f"max_examples={examples}", code)
    fixed = f"@seed({draw_seed})\n@settings(phases=[Phase.generate], report_multiple_bugs=False, "
    names: dict[str, Any] = {"__name__": "readme", "Phase": Phase, "seed": seed}
    exec(code.replace("@settings(", fixed), names)
    names["test_peers_converge"]()
