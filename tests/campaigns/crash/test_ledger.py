"""Kills, power losses and I/O errors while the ledger file is written lose no trade.

These are samples. ``python -m tests.campaigns crash-scripts --count 397 --only ledger`` runs
every case at every call.
"""

from pathlib import Path

import pytest
from campaigns.crash.faulty_io import RENAME, SYNC, UNLINK, WRITE
from campaigns.crash.ledger import SCENARIOS
from campaigns.crash.scratch import keeping_evidence
from campaigns.crash.scripted import ScriptRunner
from campaigns.crash.trials import Counts
from support.repetition import release_except

pytestmark = pytest.mark.long

SAMPLES = 6


@pytest.mark.parametrize("name", release_except(SCENARIOS, "ledger-writing", "ledger-retention"))
def test_no_trade_is_lost_by_a_power_loss_at_any_sync_or_rename(
    runner: ScriptRunner, name: str, tmp_path: Path
) -> None:
    script, counts = runner.script(name), Counts()
    cases = [
        case
        for case in script.kills()
        if case.power_loss
        and case.fault.action == "kill-after"
        and script.call_of(case).kind in (SYNC, RENAME)
    ]
    with keeping_evidence(tmp_path):
        for case in cases:
            counts += runner.play(case)
    assert counts.kill_count == counts.events["power losses"] == len(cases) >= 5


@pytest.mark.parametrize("name", ["ledger-writing", "ledger-repair"])
def test_no_trade_is_lost_by_a_kill_or_a_failing_disk_call(
    runner: ScriptRunner, name: str, tmp_path: Path
) -> None:
    """This is a sample. The campaign ``crash-scripts`` has the other calls and scripts."""
    script, counts = runner.script(name), Counts()
    kills, failures = list(script.kills()), list(script.failures())
    with keeping_evidence(tmp_path):
        for cases in (kills, failures):
            for case in cases[:: len(cases) // SAMPLES | 1]:
                counts += runner.play(case)
    assert counts.kill_count >= SAMPLES
    assert {WRITE, SYNC, UNLINK} <= {script.call_of(case).kind for case in kills}
