"""Tests with a full or failing disk: ``submit`` fails with a clear error, and no acknowledged order
is lost.

This file selects the faults. The child processes (``child``) check that each error gives the file
and the remedy, that reads keep working, and that ``submit`` succeeds once the disk is healed.
"""

from pathlib import Path

import pytest
from campaigns.crash.child import CHECKPOINT_EVERY
from campaigns.crash.faulty_io import BROKEN, NO_SPACE, READ, SYNC, WRITE, Fault
from campaigns.crash.fork_server import ForkServer
from campaigns.crash.scratch import keeping_evidence
from campaigns.crash.scripted import ScriptRunner
from campaigns.crash.trials import Counts, Trial
from support.repetition import distinct, repeated


@pytest.mark.long
@pytest.mark.parametrize(
    ("script", "every"),
    distinct(
        [
            ("starting", 67),
            ("recovering", 23),
            ("checkpointing", 83),
            ("returning", 101),
        ],
        in_ci=2,
    ),
)
def test_io_error_at_any_disk_call_loses_no_acknowledged_order(
    runner: ScriptRunner, script: str, every: int, tmp_path: Path
) -> None:
    """This is a sample. The campaign ``crash-scripts`` has the other calls and scripts."""
    counts = Counts()
    cases = list(runner.script(script).failures())[:: 2 * every]
    with keeping_evidence(tmp_path):
        for case in cases:
            counts += runner.play(case)
    print(*counts.lines(), sep="\n")
    assert counts.events["killed"] + counts.events["submits were refused"] >= len(cases) // 2
    assert counts.orders["rolled_back"] > 0


@pytest.mark.long
@pytest.mark.parametrize("at", [1, 2, 3, 20])
def test_peer_recovers_from_full_disk_without_restart(
    server: ForkServer, folder: Path, tmp_path: Path, at: int
) -> None:
    """The disk fills up at a write during trading, and stays full for three waves of ``submit``
    calls.
    """
    with keeping_evidence(tmp_path):
        trial = Trial(server, folder / f"full-{at}", seed=1)
        fault = Fault("fail-short", 100 + at, NO_SPACE, lasting=True, kinds=WRITE)
        trial.start("script", fault)
        result = trial.result
        trial.remove()
    assert result is not None
    assert result.failures > 0
    assert result.tally.rolled_back >= 9, "three waves of three submits"
    assert result.tally.undecided_lost == result.tally.undecided_stored == 0


@pytest.mark.long
@pytest.mark.parametrize("kinds", repeated([WRITE, SYNC | READ]))
def test_peer_recovers_after_unwritten_history_was_pruned_from_memory(
    server: ForkServer, folder: Path, tmp_path: Path, kinds: int
) -> None:
    """The other witnesses advance by several checkpoints while the disk fails."""
    with keeping_evidence(tmp_path):
        trial = Trial(server, folder / f"outrun-{kinds}", seed=1, checkpoint_every=10)
        fault = Fault("fail", 60, NO_SPACE if kinds == WRITE else BROKEN, lasting=True, kinds=kinds)
        trial.start("script", fault, waves=40, heal_after=35)
        result = trial.result
        trial.start("check")
        trial.remove()
    assert result is not None
    assert result.failures > 0
    assert result.history_begins > 10


@pytest.mark.long
@pytest.mark.parametrize(("kinds", "first"), [(SYNC, 16), (SYNC | READ, 46)])
def test_undecided_write_blocks_submissions_but_not_reads(
    server: ForkServer, folder: Path, tmp_path: Path, kinds: int, first: int
) -> None:
    """From some point on, every sync fails, and in some cases every read too. Once the disk is
    healed, the store determines whether the pending commit reached the file.
    """
    counts = Counts()
    with keeping_evidence(tmp_path):
        for at in range(first, first + 12):
            trial = Trial(server, folder / f"broken-{kinds}-{at}", seed=1)
            trial.start("script", Fault("fail", at, BROKEN, lasting=True, kinds=kinds))
            assert trial.result is not None
            counts.add_tally(trial.result.tally)
            trial.remove()
    assert counts.orders["undecided_lost"] > 0
    assert counts.orders["undecided_stored"] > 0, "a write found after recovery stays in the log"
    assert counts.orders["entries"] >= 12 * 12, "trading resumes"


@pytest.mark.long
def test_later_writes_do_not_depend_on_data_dropped_by_a_failed_sync(
    server: ForkServer, runner: ScriptRunner, folder: Path, tmp_path: Path
) -> None:
    """A later sync does not persist the data that a failed sync dropped. After recovery, a witness
    must therefore not publish anything whose durability depends on that data.
    """
    calls = enumerate(runner.script("pruning").calls, 1)
    syncs = [at for at, call in calls if (call.kind, call.name) == (SYNC, "peer.db-wal")]
    with keeping_evidence(tmp_path):
        for at in syncs[10:18]:
            trial = Trial(
                server, folder / f"resting-{at}", seed=1, checkpoint_every=CHECKPOINT_EVERY
            )
            trial.start("script", Fault("fail", at, BROKEN, lasting=True), die_after="recovery")
            trial.lose_power(kept=0.0)
            trial.start("check")
            trial.remove()


@pytest.mark.long
def test_file_size_limit_is_handled_like_full_disk(
    server: ForkServer, folder: Path, tmp_path: Path
) -> None:
    """The error comes from the kernel (RLIMIT_FSIZE), not from fault injection."""
    with keeping_evidence(tmp_path):
        trial = Trial(server, folder / "limit", seed=1)
        trial.start("script", file_limit_bytes=150_000, trace=False, waves=15)
        result = trial.result
        trial.start("check", trace=False)
        trial.remove()
    assert result is not None
    assert result.failures == 0
    assert result.tally.rolled_back > 0
    assert result.tally.acknowledged > 60
