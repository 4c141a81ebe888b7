"""The command that runs, resumes and replays campaigns."""

from collections import Counter
from inspect import signature
from types import SimpleNamespace

import pytest
from campaigns.__main__ import OWN_OPTIONS, main, parse
from campaigns.table import CAMPAIGNS, RELEASE_OPTIONS, Campaign


@pytest.mark.parametrize("name", CAMPAIGNS)
def test_campaign_takes_a_seed_and_options_of_the_command(name):
    first, *others = signature(CAMPAIGNS[name].play).parameters
    assert first == "seed" and {*others} <= {"count", "minutes", *OWN_OPTIONS}


def test_failed_campaign_is_replayed_and_resumed_at_its_seed(monkeypatch, tmp_path, capsys):
    seeds = []

    def play(seed):
        seeds.append(seed)
        assert len(seeds) != 2
        return Counter(trades=2)

    monkeypatch.setattr("campaigns.simulated.ledger.play_ledger_scenario", play)
    command = ["ledger", "--count=3", f"--state={tmp_path}"]
    assert main(command) == 1
    assert main(capsys.readouterr().out.split("-m tests.campaigns")[-1].split()) == 0
    assert main(command) == main(command) == 0
    assert [seed - seeds[0] for seed in seeds] == [0, 1, 1, 1, 2, 3, 4, 5]
    assert capsys.readouterr().out.endswith("seeds 6, trades 12\n")


@pytest.fixture
def seeds(monkeypatch):
    """The seeds that are played, by campaigns that do nothing and take a minute for each."""
    played = []

    def play(seed, size=None):
        played.append(seed)
        return Counter(inputs=100_000, kills=20)

    monkeypatch.setattr(Campaign, "play", staticmethod(play))
    monkeypatch.setattr(
        "campaigns.__main__.time", SimpleNamespace(monotonic=lambda: 60 * len(played))
    )
    return played


def test_campaign_without_a_turn_fails_although_an_earlier_run_played_it(seeds, tmp_path, capsys):
    command = ["ledger", "open", f"--state={tmp_path}"]
    assert main([*command, "--minutes=2"]) == 0
    assert main([*command, "--minutes=1"]) == 1
    assert "open: not reached" in capsys.readouterr().out


@pytest.mark.parametrize("name", CAMPAIGNS)
def test_each_release_plays_new_seeds_in_an_old_or_a_new_checkout(name, seeds, tmp_path):
    for checkout in "old", "old", "new":
        assert main([name, "--release", f"--state={tmp_path / checkout}"]) == 0
    assert len(set(seeds)) == len(seeds) >= 3


@pytest.mark.parametrize(
    ("option", "played"), [("--count=100", []), ("--release", [7, 8, 9, 10, 11])]
)
def test_progress_of_an_unfinished_run_counts_except_for_a_release(option, played, seeds, tmp_path):
    (tmp_path / "crash-all.json").write_text('{"seed": 7, "done": 100}')
    assert main(["crash", option, f"--state={tmp_path}"]) == 0
    assert seeds == played


def test_release_options_are_valid_and_give_the_open_campaign_most_time():
    minutes = {name: parse([name, "--release"]).minutes or 0 for name in RELEASE_OPTIONS}
    assert max(minutes, key=minutes.get) == "open"
