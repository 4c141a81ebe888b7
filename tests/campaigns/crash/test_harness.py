"""Tests that the crash harness detects violations.

The harness runs peers with the bugs of ``sabotage.py``. Some checks are not triggered by any of
them; those are tested with a journal that contradicts a log.
"""

from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest
from campaigns.crash.checks import check_finality, check_own_log
from campaigns.crash.fork_server import ForkServer
from campaigns.crash.journal import WITHDRAWN, Acknowledged, Journal, Voted
from campaigns.crash.sabotage import SABOTAGES, Sabotage
from campaigns.crash.scripted import ScriptRunner
from campaigns.crash.trials import Violation
from reference.authors import GENESIS, START_MS, TestAuthor, at, buy
from support.repetition import release_except

from gossipbook.book.payload import encode_payload
from gossipbook.log.seal import ACCEPT, FINAL, NO_SEAL, SKIP, Seal, SealedLog
from gossipbook.storage.restoring import new_replica

TRIES = 60
"""The maximum number of cases per bug, since not every case exposes the bug."""


@pytest.mark.long
@pytest.mark.parametrize("name", release_except(SABOTAGES, "does not wait for the disk"))
def test_harness_detects_deliberately_injected_durability_bug(
    library: Path, folder: Path, name: str
) -> None:
    sabotage, trials = SABOTAGES[name], folder / name.replace(" ", "-")
    trials.mkdir()
    with ForkServer(library, sabotage=name) as server:
        runner = ScriptRunner(server, trials)
        found = any(
            sabotage.violation in violation for violation in violations_of(runner, sabotage)
        )
    assert found, f"a peer that {name} was not detected"


def violations_of(runner: ScriptRunner, sabotage: Sabotage) -> Iterator[str]:
    try:
        script = runner.script(sabotage.script)
    except Violation as violation:  # the bug shows even without a fault
        yield violation.what
        return
    cases = [case for case in script.cases() if sabotage.selects(case, script.call_of(case))]
    Random(1).shuffle(cases)
    for case in cases[:TRIES]:
        try:
            runner.play(case)
        except Violation as violation:
            yield violation.what


AUTHOR = TestAuthor(1)
LOG = [AUTHOR.write(buy(5, lots), hlc=at(lots)) for lots in (1, 2, 3)]
NAMES = [encode_payload([buy(5, lots)]).hex() for lots in (1, 2, 3)]


def test_log_that_contradicts_journal_is_detected(tmp_path: Path) -> None:
    journal = Journal(tmp_path / "journal")
    truth = [Acknowledged(seq, 0, entry.id.hex(), NAMES[seq]) for seq, entry in enumerate(LOG)]
    journal.acknowledged(truth)
    journal.seen(1, LOG[1].id.hex())
    assert check_own_log(LOG, journal.read()) == []
    journal.acknowledged([truth[1]._replace(entry_id=LOG[2].id.hex())])
    journal.acknowledged([truth[1]._replace(order=NAMES[0])])
    journal.seen(1, LOG[0].id.hex())
    journal.refused([NAMES[2]], WITHDRAWN)
    moved, changed, forked, withdrawn = check_own_log(LOG, journal.read())
    assert "another entry has its seq" in moved
    assert "the entry contains" in changed
    assert forked.startswith("fork at 1")
    assert "was withdrawn, but is in entry 2" in withdrawn


def test_conflicting_votes_and_lost_sealed_entries_are_detected(tmp_path: Path) -> None:
    journal, replica = Journal(tmp_path / "journal"), new_replica(GENESIS)
    sealed = SealedLog(LOG[0].author, 2, LOG[1].id)
    seal = Seal.make(GENESIS.network_id, 1, NO_SEAL, START_MS, [sealed])
    journal.sealed(1, seal.encode().hex())
    journal.voted([Voted(5, 0, ACCEPT, "aa"), Voted(5, 0, FINAL, "aa"), Voted(5, 1, SKIP, "00")])
    assert check_finality(replica, journal.read()) == [], "other peers may be ahead"
    journal.voted([Voted(1, 0, ACCEPT, seal.id.hex())])
    journal.voted([Voted(5, 0, ACCEPT, "bb"), Voted(5, 0, SKIP, "00")])
    lacking, accepted, ended = check_finality(replica, journal.read())
    assert "lacks entries of" in lacking
    assert accepted.startswith("conflicting votes") and ended.startswith("conflicting votes")
    replica.add(LOG[:2], local_ms=START_MS + 9)
    assert check_finality(replica, journal.read()) == [accepted, ended]
