"""The command that runs, resumes and replays campaigns."""

from collections import Counter
from inspect import signature

import pytest
from campaigns.__main__ import OWN_OPTIONS, main
from campaigns.table import CAMPAIGNS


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
