"""The campaigns' part of the release check: the seeds that have ever failed, and fixed ones.

A test's id holds the arguments with which ``python -m tests.campaigns`` plays the same run.
"""

import shlex
from collections import Counter

import pytest
from campaigns import failed_seeds
from campaigns.__main__ import parse, replay
from campaigns.crash.faulty_io import unsupported_reason
from campaigns.known_faults import KNOWN_FAULTS, is_known
from campaigns.table import CAMPAIGNS

FIRST_SEED = 1_000
"""CI uses the seeds from 0 up."""

FIXED = {
    "schedules --variant=usual --size=25": 1,
    "schedules --variant=tiny --size=10": 3,
    "schedules --variant=families --size=10": 1,
    "witnesses --variant=usual": 6,
    "witnesses --variant=members": 4,
    "witnesses --variant=lost-stores": 6,
    "witnesses --variant=lost-quorums": 3,
    "witnesses --variant=skipped-seals": 8,
    "witnesses --variant=last-words": 4,
    "witnesses --variant=forks": 8,
    "ledger --variant=usual": 6,
    "ledger --variant=listings": 9,
    "repeats --variant=usual": 100,
    "repeats --variant=continued": 300,
    "repeats --variant=families": 50,
    "repeats --variant=continued-families": 100,
    "black-box --variant=usual --size=40": 1,  # with fewer than 25 cases, none has a runaway bot
    "black-box --variant=tiny --size=8": 3,
    "black-box --variant=funds --size=10": 1,
    "black-box --variant=patient --size=10": 1,
    "black-box --variant=markets --size=6": 1,
    "black-box --variant=levels --size=8": 1,
    "black-box --variant=forks --size=6": 1,
    "black-box --variant=families --size=10": 1,
    "black-box --variant=tiny-families --size=4": 3,
    "copies --variant=usual": 8,
    "folders --variant=usual": 12,
    "folders --variant=short": 8,
    "folders --variant=files": 4,
    "autopilot --variant=usual": 6,
    "open --variant=usual": 10,
    "open --variant=tiny": 3,
    "byzantine --variant=usual": 12,
    "byzantine --variant=families": 10,
    "further-logs --variant=usual": 15,
    "requests --variant=usual": 4,
    "measures --variant=usual": 4,
    "measures --variant=tiny": 6,
    "differential --variant=usual": 15,
    "stops --variant=usual": 24,
    "stops --variant=tiny": 3,
    "fuzz-scripts --variant=tiny --size=8": 3,
    "fuzz --variant=usual --count=50000": 1,
    "crash --variant=usual": 4,
    "crash --variant=tiny --count=10": 3,
    "crash-scripts --variant=usual": 1,
    "crash-scripts --variant=tiny": 1,
    "network --variant=usual --size=4": 2,  # one with witnesses, and one without
    "network --variant=tiny --size=2": 1,
    "year --variant=usual": 1,
}
"""The number of seeds of each variant. Three consecutive seeds have all sizes of tiny windows."""

COMMANDS = failed_seeds.read() + [
    f"{command} --seed={FIRST_SEED + number}"
    for command, count in FIXED.items()
    for number in range(count)
]


@pytest.mark.long
@pytest.mark.release
@pytest.mark.filterwarnings("default")  # as in the command
@pytest.mark.parametrize("command", COMMANDS)
def test_seed_passes(command, monkeypatch, tmp_path):
    name = command.split()[0]
    if name == "fuzz":
        pytest.importorskip("atheris")
    if name.startswith("crash") and (reason := unsupported_reason()):
        pytest.skip(reason)
    monkeypatch.chdir(tmp_path)  # so that the fuzzer has no corpus of earlier searches
    try:
        replay(command)
    except Exception as error:
        if is_known(command, error):
            pytest.xfail("a known fault")
        raise


def test_every_variant_has_fixed_seeds():
    fixed = {tuple(command.split()[:2]) for command, count in FIXED.items() if count}
    variants = [(name, variant) for name in CAMPAIGNS for variant in CAMPAIGNS[name].variants]
    assert fixed == {(name, f"--variant={variant}") for name, variant in variants}


@pytest.mark.long
def test_every_command_is_valid_and_names_its_variant_and_seed():
    for command in COMMANDS:
        options = parse(shlex.split(command))
        assert options.variant and options.seed is not None, command


def test_seeds_of_known_faults_are_replayed():
    assert {command for fault in KNOWN_FAULTS for command in fault.replays} <= {*COMMANDS}


@pytest.mark.long
def test_fixed_seed_of_the_black_box_has_rounds_long_histories_and_the_autopilot(monkeypatch):
    def classify(case):
        kinds = {"rounds": case.rounds, "long": case.has_long_history, "pilot": case.has_autopilot}
        return Counter(kind for kind, is_present in kinds.items() if is_present)

    monkeypatch.setattr("campaigns.blackbox.run.check_case", classify)
    for name in "play_pauses", "play_floods":
        monkeypatch.setattr(f"campaigns.blackbox.run.{name}", lambda seed, size: Counter())
    (command,) = [command for command in FIXED if command.startswith("black-box --variant=usual")]
    counts = replay(f"{command} --seed={FIRST_SEED}")
    assert min(counts["rounds"], counts["long"], counts["pilot"]) >= 4, counts
