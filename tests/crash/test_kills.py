"""A peer that is killed: what was acknowledged is there, and its log never forks. Whoever repeats
the calls that had no answer places each order exactly once.

A few hundred deaths here; ``make soak-crash`` has a thousand and more. Each test prints its counts.
"""

from __future__ import annotations

from pathlib import Path

import pytest
from crash.faulty_io import BROKEN, SYNC, Fault
from crash.fork_server import ForkServer
from crash.lives import Counts, Life, live
from crash.scratch import keeping_evidence
from crash.scripted import Stage
from support.repetition import repeated

LONGEST_LIFE_S = 30
MOST_LIVES = 20


def told(counts: Counts) -> Counts:
    print(*counts.lines(), sep="\n")
    return counts


def missing(counts: Counts, kills: int) -> list[str]:
    """What has to happen before a test of so many kills has seen enough."""
    orders, events = counts.orders, counts.events
    enough = {
        "kills": counts.kill_count >= kills,
        "kills at a random time": counts.kills["at a random time"] >= 5,
        "kills in a write": any("inside a write of peer.db-wal" in point for point in counts.kills),
        "power losses": events["power losses"] >= 10 and events["sectors lost"] >= 10,
        "acknowledged orders": orders["acknowledged"] >= 300,
        "repeated calls": orders["lost"] >= 5 and orders["stood"] >= 5,
    }
    return [what for what, has_happened in enough.items() if not has_happened]


@pytest.mark.long
@pytest.mark.parametrize("kills", repeated([26, 100]))
def test_each_order_stands_once_whenever_its_peer_is_killed(
    server: ForkServer, folder: Path, tmp_path: Path, kills: int
) -> None:
    counts = Counts()
    with keeping_evidence(tmp_path):
        for seed in range(MOST_LIVES):  # what happens in one depends on how busy the machine is
            if missing(counts, kills):
                counts += live(server, folder / f"life-{seed}", seed, kills=kills // 2)
    told(counts)
    assert missing(counts, kills) == []
    assert counts.orders["unanswered"] == counts.orders["forgotten"] == 0


@pytest.mark.parametrize("kills", repeated([10, 40]))
def test_a_witness_that_is_killed_at_any_time_forgets_and_contradicts_nothing(
    server: ForkServer, folder: Path, tmp_path: Path, kills: int
) -> None:
    """Now and then it also stays away until only a checkpoint of the others takes it further."""
    with keeping_evidence(tmp_path):
        counts = live(server, folder / "witness", 3, kills=kills, checkpoint_every=10)
    told(counts)
    assert counts.orders["acknowledged"] >= 50
    assert counts.orders["unanswered"] == 0


@pytest.mark.long
@pytest.mark.parametrize("share", repeated([11, 2]))
@pytest.mark.parametrize(
    ("script", "every"),
    [
        ("starting", 47),
        ("recovering", 17),
        ("checkpointing", 41),
        ("mending", 37),
        ("forgetting", 67),
        ("returning", 17),
        ("joining", 23),
        ("continuing", 61),
        ("following", 71),
        ("listing", 61),
        ("last-word", 17),
    ],
)
def test_acknowledged_orders_outlive_a_kill_at_any_call(
    stage: Stage, script: str, every: int, share: int, tmp_path: Path
) -> None:
    counts = Counts()
    kills = sorted(stage.script(script).kills(), key=lambda case: case.power_loss)
    cases = kills[every :: every * share]
    with keeping_evidence(tmp_path):
        for case in cases:
            counts += stage.play(case)
    told(counts)
    assert counts.kill_count >= len(cases) > 0
    assert counts.events["power losses"] >= len(cases) // 4


@pytest.mark.long
def test_what_was_written_and_not_synced_is_shown_to_nobody(
    server: ForkServer, folder: Path, tmp_path: Path
) -> None:
    """Killed between write and sync; opened, and seen by others; then the power goes."""
    seen_count = 0
    with keeping_evidence(tmp_path):
        for at in range(14, 26):
            life = Life(server, folder / f"shown-{at}", seed=1)
            life.start("script", Fault("kill-before", at, kinds=SYNC))
            life.start("show")
            seen_count += len(life.notes.seen)
            life.lose_power(kept=0.0)
            life.start("look")
            life.remove()
    assert seen_count > 20


@pytest.mark.long
def test_a_store_is_made_whole_or_not_at_all(stage: Stage, tmp_path: Path) -> None:
    """Killed at each call until it stands under its name, the next start makes it again."""
    script = stage.script("starting")
    made = next(at for at, call in enumerate(script.calls, 1) if call.name == "peer.db.new-wal")
    counts = Counts()
    with keeping_evidence(tmp_path):
        for case in script.kills():
            if case.fault.at in range(made, made + 6) and case.power_loss:
                counts += stage.play(case)
    assert counts.orders["acknowledged"] > 0
    assert counts.events["killed"] >= 12


@pytest.mark.long
def test_errors_once_are_survived_together_with_kills(
    server: ForkServer, folder: Path, tmp_path: Path
) -> None:
    """The disk fails a sync, the peer goes on for a while and is killed, and the power goes."""
    counts = Counts()
    with keeping_evidence(tmp_path):
        life = Life(server, folder / "both", seed=5)
        kill_after_s = 0.3
        while not counts.orders["rolled_back"] and kill_after_s < LONGEST_LIFE_S:
            for at in range(6, 12):
                fault = Fault("fail", at, BROKEN, kinds=SYNC)
                life.start("trade", fault, kill_after_s=kill_after_s)
                life.lose_power()
            life.start("look")
            assert life.result is not None
            counts.add_balance(life.result.balance)
            kill_after_s *= 3  # a busy machine gets less far in the same time
        life.remove()
    assert counts.orders["rolled_back"] > 0
    assert counts.orders["acknowledged"] > 30
