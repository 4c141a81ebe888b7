"""Checks ``seals.pml`` with Spin: the rules for lost stores, changes of witnesses,
state sync and last words are safe, and each bug that the model can seed is found.
"""

import re
import shutil
import subprocess
from pathlib import Path
from typing import NamedTuple

import pytest
from support.repetition import distinct

MODEL = Path(__file__).with_name("seals.pml")
VIOLATIONS = {"highest_vote[w]<=sealed[w]": "amnesia", "final<=last_seal": "lost seal"}
"""The names of the model's assertions, by the text that the verifier prints."""

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(
        not (shutil.which("spin") and shutil.which("gcc")), reason="needs spin and gcc"
    ),
]

SAFE = {
    "a lost store and last words": {"SEALS": 4, "STOPS": 3},
    "state sync, and a set that changes back": {"SYNC": 1, "CHANGE_BACK": 1},
    "two lost stores and state sync": {"LOSSES": 2, "SYNC": 1},
    "no rejoin while all others have a seal": {"LOSSES": 2, "REJOIN": 0, "EARLY_LOSS": 0},
}

UNSAFE = {
    "no rejoin while another witness has no seal": ({"REJOIN": 0}, "amnesia"),
    "reports outlast a skipped change": ({"SYNC": 1, "SYNC_ASKS_AGAIN": 0}, "amnesia"),
    "a set that has changed back counts as unchanged": (
        {"SYNC": 1, "CHANGE_BACK": 1, "SYNC_MARGIN": 1},
        "amnesia",
    ),
    "votes resume one seal early": ({"MARGIN": 2}, "amnesia"),
    "one report too few": ({"REPORTS": 2}, "amnesia"),
    "a reporter has lost its own votes": ({"LOSSES": 2, "REPORTS_COMPLETE": 0}, "amnesia"),
    "reports outlast a change of witnesses": ({"ASK_AGAIN": 0}, "amnesia"),
    "one last word too few": ({"STOPS": 3, "LOSSES": 0, "WORDS": 1}, "lost seal"),
    "no last words of the new set": ({"STOPS": 3, "LOSSES": 0, "WORDS_OF_NEW_SET": 0}, "lost seal"),
    "a last word lacks lost votes": ({"STOPS": 3, "WORDS_COMPLETE": 0}, "lost seal"),
}


@pytest.mark.release
@pytest.mark.parametrize("name", SAFE)
def test_no_interleaving_repeats_a_lost_vote_or_loses_a_seal(name: str, tmp_path: Path) -> None:
    found = search(SAFE[name], tmp_path)
    assert found.violation == "nothing"
    assert found.state_count > 1_000_000


@pytest.mark.parametrize("name", distinct([*UNSAFE], in_ci=1))
def test_model_checker_detects_each_seeded_bug(name: str, tmp_path: Path) -> None:
    options, expected = UNSAFE[name]
    assert search(options, tmp_path).violation == expected


class Found(NamedTuple):
    violation: str
    state_count: int


def search(options: dict[str, int], folder: Path) -> Found:
    """Build the model's verifier with these options, and search all states for a violation."""

    def run(*command: str | Path) -> str:
        result = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    run("spin", *[f"-D{name}={value}" for name, value in options.items()], "-a", MODEL)
    # Every step reads shared state, so partial order reduction would only cost time.
    run("gcc", "-O1", "-w", "-DSAFETY", "-DNOREDUCE", "-o", "pan", "pan.c")
    output = run(folder / "pan", "-E")  # -E: a stall is no error
    state_count = int(re.findall(r"(\d+) states, stored", output)[0])
    if violated := re.search(r"assertion violated \((\S+)\)", output):
        return Found(VIOLATIONS[violated[1]], state_count)
    assert "errors: 0" in output and not re.search("not completed|too small", output), output
    return Found("nothing", state_count)
