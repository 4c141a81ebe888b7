"""The previous release's examples, and the programs of its README and guides, run on today's code.

They get the changelog's upgrade steps, and no other change. ``previous_release.py`` has the tables.
"""

from pathlib import Path

import pytest
from compatibility.programs.checkout import (
    apply,
    build_checkout,
    has_history,
    is_tested_today,
    released_files,
    run_pytest,
    run_tests,
)
from compatibility.programs.previous_release import IN_CI, PROGRAMS, STEPS, Program, Step
from support.changelog import is_announced

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not has_history(), reason="needs git and the project's history"),
]


@pytest.fixture(scope="module")
def checkout(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_checkout(tmp_path_factory.mktemp("release") / "checkout", STEPS)


def case(program: Program) -> object:
    marks = [] if program.name in IN_CI else [pytest.mark.release]
    return pytest.param(program, id=program.name, marks=marks)


def programs_of(step: Step) -> list[Program]:
    return [program for program in PROGRAMS if program.has(step.file)]


def is_needed(step: Step, checkout_without_it: Path) -> bool:
    return any(run_tests(program, checkout_without_it).returncode for program in programs_of(step))


@pytest.mark.parametrize("program", [*map(case, PROGRAMS)])
def test_program_has_the_results_that_it_had_in_the_release(program: Program, checkout: Path):
    if is_tested_today(program, checkout):
        pytest.skip(f"tests/{program.module} runs the same program with the same tests")
    done = run_tests(program, checkout)
    assert done.returncode == 0, done.stdout + done.stderr
    if " passed" not in done.stdout:
        pytest.skip(done.stdout)


def test_changelog_announces_each_step():
    assert [step for step in STEPS if not is_announced(step.quote)] == []


@pytest.mark.release
@pytest.mark.parametrize("step", STEPS, ids=lambda step: step.file)
def test_step_is_needed(step: Step, tmp_path: Path):
    others = [other for other in STEPS if other is not step]
    assert is_needed(step, build_checkout(tmp_path / "checkout", others))


def test_ci_names_only_listed_programs():
    assert set(IN_CI) <= {program.name for program in PROGRAMS}


def test_every_example_and_every_page_with_a_program_is_listed(checkout: Path):
    """The design pages are no part of the manual."""
    for file in released_files():
        programs = [program for program in PROGRAMS if program.has(file)]
        if file.endswith(".md") and not file.startswith("docs/design/"):
            is_run = any(program.files == (file,) for program in programs)
            assert is_run or "```python\n" not in (checkout / file).read_text(), file
        elif file.startswith("examples/"):
            assert programs, file


@pytest.mark.release
def test_listed_tests_exist_and_only_the_declared_ones_are_soak_tests(checkout: Path):
    """A program that is skipped relies on this, since today's module is then the same."""
    for selection, programs in (
        ("not soak", [program for program in PROGRAMS if not program.has_soak_tests]),
        ("not power", [program for program in PROGRAMS if program.has_soak_tests]),
    ):
        node_ids = [node_id for program in programs for node_id in program.node_ids]
        if not node_ids:  # pytest would collect all tests
            continue
        done = run_pytest(checkout, "--collect-only", "-m", selection, *node_ids)
        assert done.returncode == 0, done.stdout + done.stderr
        assert [node_id for node_id in node_ids if node_id not in done.stdout] == []


# ------------------------------------------------------------------ tests of the mechanism

(TWO_PEERS,) = (program for program in PROGRAMS if program.name == "two_peers.py")
RENAMING = Step("examples/two_peers.py", ".trades(", ".deals(", quote="")


def change_package(checkout: Path, code: str) -> None:
    with open(checkout / "gossipbook/__init__.py", "a") as package:
        package.write(f"\nfrom gossipbook import Peer\n{code}\n")


@pytest.mark.release
def test_removed_name_fails_a_program_until_its_step_is_applied(tmp_path: Path):
    checkout = build_checkout(tmp_path / "checkout", STEPS)
    assert not is_needed(RENAMING, checkout)
    change_package(checkout, "Peer.deals, Peer.trades = Peer.trades, None")
    assert is_needed(RENAMING, checkout)
    apply(RENAMING, checkout)
    assert not is_tested_today(TWO_PEERS, checkout)
    assert run_tests(TWO_PEERS, checkout).returncode == 0
    with pytest.raises(AssertionError, match="of the release has no"):
        apply(RENAMING, checkout)


@pytest.mark.release
def test_wrong_result_fails_a_program_that_still_runs(tmp_path: Path):
    checkout = build_checkout(tmp_path / "checkout", STEPS)
    change_package(checkout, "Peer.order = lambda peer, order_id: None")
    done = run_tests(TWO_PEERS, checkout)
    assert done.returncode == 1 and "assert re.fullmatch(OUTPUTS" in done.stdout


def test_quote_must_be_in_the_newest_section_of_the_changelog():
    assert not is_announced("The first release has signed logs") and not is_announced(" ")
