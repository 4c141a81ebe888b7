"""Tests that kill a peer: acknowledged orders survive, the log never forks, and retrying unanswered
calls places each order exactly once.

These tests are samples; ``python -m tests.campaigns crash --count 1000`` performs more kills.
"""

from pathlib import Path

import pytest
from campaigns.crash.faulty_io import BROKEN, SYNC, Fault
from campaigns.crash.fork_server import ForkServer
from campaigns.crash.scratch import keeping_evidence
from campaigns.crash.scripted import ScriptRunner
from campaigns.crash.trials import Counts, Trial, run_random_trial
from support.repetition import distinct

KILLS = 26
MAX_KILL_AFTER_S = 30
MAX_TRIALS = 20


def print_counts(counts: Counts) -> Counts:
    print(*counts.lines(), sep="\n")
    return counts


def missing(counts: Counts) -> list[str]:
    """Return the coverage goals that ``counts`` does not meet yet."""
    orders, events = counts.orders, counts.events
    enough = {
        "kills": counts.kill_count >= KILLS,
        "kills at a random time": counts.kills["at a random time"] >= 5,
        "kills in a write": any("inside a write of peer.db-wal" in point for point in counts.kills),
        "power losses": events["power losses"] >= 10 and events["sectors lost"] >= 10,
        "acknowledged orders": orders["acknowledged"] >= 300,
        "repeated calls": orders["lost"] >= 5 and orders["stored"] >= 5,
    }
    return [what for what, has_happened in enough.items() if not has_happened]


@pytest.mark.long
def test_each_order_is_logged_exactly_once_across_random_kills(
    server: ForkServer, folder: Path, tmp_path: Path
) -> None:
    counts = Counts()
    with keeping_evidence(tmp_path):
        for seed in range(MAX_TRIALS):  # a trial's coverage depends on the machine's load
            if missing(counts):
                counts += run_random_trial(server, folder / f"trial-{seed}", seed, kills=KILLS // 2)
    print_counts(counts)
    assert missing(counts) == []
    assert counts.orders["unanswered"] == counts.orders["too_old"] == 0


@pytest.mark.long
def test_killed_witness_keeps_its_entries_and_casts_no_conflicting_vote(
    server: ForkServer, folder: Path, tmp_path: Path
) -> None:
    """The witness sometimes also stays offline until it needs state sync to catch up."""
    with keeping_evidence(tmp_path):
        counts = run_random_trial(server, folder / "witness", 3, kills=10, checkpoint_every=10)
    print_counts(counts)
    assert counts.orders["acknowledged"] >= 50
    assert counts.orders["unanswered"] == 0


@pytest.mark.long
@pytest.mark.parametrize(
    ("script", "every"),
    distinct(
        [
            ("starting", 47),
            ("recovering", 17),
            ("checkpointing", 41),
            ("continuing", 61),
            ("repairing", 37),
            ("pruning", 67),
            ("returning", 17),
            ("joining", 23),
            ("following", 71),
            ("listing", 61),
            ("last-word", 17),
        ],
        in_ci=4,
    ),
)
def test_acknowledged_orders_survive_kill_at_any_disk_call(
    runner: ScriptRunner, script: str, every: int, tmp_path: Path
) -> None:
    counts = Counts()
    kills = sorted(runner.script(script).kills(), key=lambda case: case.power_loss)
    cases = kills[every :: every * 11]
    with keeping_evidence(tmp_path):
        for case in cases:
            counts += runner.play(case)
    print_counts(counts)
    assert counts.kill_count >= len(cases) > 0
    assert counts.events["power losses"] >= len(cases) // 4


@pytest.mark.long
def test_unsynced_entries_are_never_sent_to_peers(
    server: ForkServer, folder: Path, tmp_path: Path
) -> None:
    """The peer is killed between write and sync, restarts, replicates, and then loses power."""
    seen_count = 0
    with keeping_evidence(tmp_path):
        for at in range(14, 26):
            trial = Trial(server, folder / f"shown-{at}", seed=1)
            trial.start("script", Fault("kill-before", at, kinds=SYNC))
            trial.start("show")
            seen_count += len(trial.observations.seen)
            trial.lose_power(kept=0.0)
            trial.start("check")
            trial.remove()
    assert seen_count > 20


@pytest.mark.long
def test_store_creation_is_atomic(runner: ScriptRunner, tmp_path: Path) -> None:
    """After a kill at any disk call before the new store is renamed into place, the next start
    creates the store again.
    """
    script = runner.script("starting")
    log = "peer.db.gossipbook-draft-new-wal"
    made = next(at for at, call in enumerate(script.calls, 1) if call.name == log)
    counts = Counts()
    with keeping_evidence(tmp_path):
        for case in script.kills():
            if case.fault.at in range(made, made + 6) and case.power_loss:
                counts += runner.play(case)
    assert counts.orders["acknowledged"] > 0
    assert counts.events["killed"] >= 12


@pytest.mark.long
def test_acknowledged_orders_survive_power_loss_after_a_failed_sync(
    server: ForkServer, folder: Path, tmp_path: Path
) -> None:
    """A sync fails once, and the peer keeps trading for a while before it is killed."""
    counts = Counts()
    with keeping_evidence(tmp_path):
        trial = Trial(server, folder / "both", seed=5)
        kill_after_s = 0.3
        while not counts.orders["rolled_back"] and kill_after_s < MAX_KILL_AFTER_S:
            for at in range(6, 12):
                fault = Fault("fail", at, BROKEN, kinds=SYNC)
                trial.start("trade", fault, kill_after_s=kill_after_s)
                trial.lose_power()
            trial.start("check")
            assert trial.result is not None
            counts.add_tally(trial.result.tally)
            kill_after_s *= 3  # a busy machine gets less far in the same time
        trial.remove()
    assert counts.orders["rolled_back"] > 0
    assert counts.orders["acknowledged"] > 30
