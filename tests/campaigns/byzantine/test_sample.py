"""A sample of generated cases that is small enough for CI."""

from dataclasses import replace

import pytest
from campaigns.__main__ import main
from campaigns.byzantine.acts import (
    Branch,
    Burst,
    Crowd,
    Misstate,
    Mistime,
    Relink,
    Squat,
    Twin,
    Vanish,
)
from campaigns.byzantine.campaign import parse_case
from campaigns.byzantine.case import Case, Rule, World
from campaigns.byzantine.drawing import SIGNS_OF_COPY, draw_case
from campaigns.byzantine.incidents import INCIDENTS, INCIDENTS_OF_GUESTS, PAUSES
from campaigns.byzantine.next_logs import Refork
from campaigns.byzantine.scenario import play
from campaigns.byzantine.sweep import staged
from support.repetition import distinct, repeated

SAMPLE = {
    "votes": staged([Rule("Votes.seals.*.time_ms", "-1"), Rule("Compare.view", "max")], "witness"),
    "payloads": staged([Rule("Commands.placements.*.price", "max")], "member"),
    "dependencies": staged([Rule("Entry.dependencies.*.1", "+1")], "witness"),
    "state sync": staged([Rule("Chunk.data", "random"), Rule("Seals", "replay")], "member"),
    "tunnels": staged([Rule("Seeking.time_ms", "+1000")], "witness"),
    "twin": Case(1, World(changes=("promote",)), acts=(Twin(side=(0, 1)),)),
    "burst": Case(2, acts=(Burst(entries=257, due_s=0.5, fork_after_s=0.1),)),
    "crowd": Case(3, World("member", is_open=True), acts=(Crowd(authors=9, forks=True),)),
    "further log": Case(16, World("member", is_open=True), acts=(Branch(),)),
    "statements": Case(5, acts=(Misstate(),)),
    "incidents": Case(6, World("member", incidents=INCIDENTS), acts=(Mistime(by_s=-55),)),
    "guests": Case(
        7,
        World("member", has_guests=True, incidents=INCIDENTS_OF_GUESTS),
        acts=(Mistime(by_s=-55, denies_sleep=True),),
    ),
    "pauses": Case(14, World("member", has_guests=True, incidents=PAUSES, pause_s=30)),
    "old copy": Case(
        12,
        World("member", has_guests=True, incidents=("old_copy",), liar_lags=True, seal_loss_s=1),
        SIGNS_OF_COPY[2:],
    ),
    "pruned copy": Case(
        13, World("member", has_guests=True, incidents=("old_copy",), copy_lacks="checkpoint")
    ),
    "fast host": Case(10, World("member", has_guests=True, host_clock_s=20), acts=(Mistime(),)),
    "slow host": Case(11, World("member", has_guests=True, host_clock_s=-20), acts=(Mistime(),)),
    "rounds": Case(8, World(rounds=1), (Rule("Commands.placements.*.price", "-1"),)),
    "rounds with guests": Case(9, World("member", has_guests=True, rounds=2)),
    "week": Case(17, World(has_week=True)),
    "week with guests": Case(18, World("member", has_guests=True, has_week=True)),
    "fresh links": Case(
        4,
        World("member", restarted=1, store="lost"),
        (Rule("Compare.seal_number", "+1000", once=True),),
        (Relink(every_s=1), Vanish("join")),
    ),
}


@pytest.mark.parametrize("name", distinct([*SAMPLE], in_ci=4))
def test_guarantees_hold(name):
    outcome = play(SAMPLE[name])
    outcome.check()
    assert outcome.is_complete
    assert set(outcome.changed) == set(outcome.case.rules)


@pytest.mark.long
def test_members_go_on_after_honest_and_dishonest_forks():
    world = World(incidents=("trader_forks",), changes=("promote",))
    outcome = play(Case(19, world, acts=(Refork(times=2, lie="stale_proof"),)))
    outcome.check()
    assert outcome.is_complete and outcome.tally["proposals with a false proof"]
    assert outcome.tally["forks that a key has survived"] == 2
    assert outcome.tally["forks of the trader"] == 1


@pytest.mark.long
def test_lasting_liar_takes_no_address():
    outcome = play(Case(15, World("member", is_open=True), acts=(Squat(),)))
    outcome.check()
    assert outcome.tally["false addresses of a lasting liar"]


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(3), in_ci=1))
def test_command_plays_random_cases(seed, capsys):
    assert main(["byzantine", f"--seed={seed}"]) == 0
    assert "byzantine: no failure" in capsys.readouterr().out


def test_drawn_case_is_read_back_from_its_command():
    for case in map(draw_case, range(200)):
        assert parse_case(case.command.split('"')[1]) == case


@pytest.mark.long
def test_tenth_of_the_hosts_meets_each_false_sign_of_a_copy():
    cases = [draw_case(seed) for seed in range(1, 3_000, 3)]
    rules = [replace(rule, since="start") for case in cases for rule in case.rules]
    assert min(map(rules.count, SIGNS_OF_COPY)) >= len(cases) // 10


def test_third_of_the_draws_has_one_witness_and_her_guests():
    assert sum(draw_case(seed).world.has_guests for seed in range(1_000, 1_030)) == 10
