"""The harness notices a peer that breaks a promise.

Packages with one promise broken each are put to it. The checks that none of these reaches are given
notes that contradict a log.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest
from crash.checks import check_finality, check_own_log
from crash.fork_server import ForkServer
from crash.lives import Violation
from crash.notes import WITHDRAWN, Acknowledged, Notebook, Voted
from crash.sabotage import SABOTAGES, Sabotage
from crash.scripted import Stage
from reference.authors import GENESIS, START_MS, TestAuthor, at, buy
from support.repetition import repeated

from gossipbook.book.payload import encode_payload
from gossipbook.log.seal import ACCEPT, FINAL, NO_SEAL, SKIP, Seal, SealedLog
from gossipbook.replica.replica import Replica

TRIES = 60
"""A promise may hold by chance: so many cases are tried, until one shows that it is broken."""


@pytest.mark.long
@pytest.mark.parametrize("broken", repeated([*SABOTAGES]), ids=lambda broken: broken.name)
def test_a_broken_promise_is_noticed(
    library: Path, folder: Path, tmp_path: Path, broken: Sabotage
) -> None:
    lives = folder / broken.name.replace(" ", "-")
    lives.mkdir()
    with ForkServer(library, package=broken.make(tmp_path)) as server:
        stage = Stage(server, lives)
        found = any(broken.violation in violation for violation in violations_of(stage, broken))
    assert found, f"a peer that {broken.name} passes for a good one"


def violations_of(stage: Stage, broken: Sabotage) -> Iterator[str]:
    try:
        script = stage.script(broken.script)
    except Violation as violation:  # it shows without any fault
        yield violation.what
        return
    cases = [case for case in script.cases() if broken.strikes(case, script.call_of(case))]
    Random(1).shuffle(cases)
    for case in cases[:TRIES]:
        try:
            stage.play(case)
        except Violation as violation:
            yield violation.what


AUTHOR = TestAuthor(1)
LOG = [AUTHOR.write(buy(5, lots), hlc=at(lots)) for lots in (1, 2, 3)]
NAMES = [encode_payload([buy(5, lots)]).hex() for lots in (1, 2, 3)]


def test_a_log_that_contradicts_what_others_know_is_noticed(tmp_path: Path) -> None:
    notebook = Notebook(tmp_path / "notes")
    truth = [Acknowledged(seq, 0, entry.id.hex(), NAMES[seq]) for seq, entry in enumerate(LOG)]
    notebook.acknowledged(truth)
    notebook.seen(1, LOG[1].id.hex())
    assert check_own_log(LOG, notebook.read()) == []
    notebook.acknowledged([truth[1]._replace(entry_id=LOG[2].id.hex())])
    notebook.acknowledged([truth[1]._replace(order=NAMES[0])])
    notebook.seen(1, LOG[0].id.hex())
    notebook.refused([NAMES[2]], WITHDRAWN)
    moved, changed, forked, withdrawn = check_own_log(LOG, notebook.read())
    assert "another entry has its seq" in moved
    assert "the entry says" in changed
    assert forked.startswith("fork at 1")
    assert "was withdrawn, and stands at 2" in withdrawn


def test_a_witness_that_contradicts_or_forgets_its_votes_is_noticed(tmp_path: Path) -> None:
    notebook, replica = Notebook(tmp_path / "notes"), Replica(GENESIS)
    sealed = SealedLog(LOG[0].author, 2, LOG[1].id)
    seal = Seal.make(GENESIS.network_id, 1, NO_SEAL, START_MS, [sealed])
    notebook.sealed(1, seal.encode().hex())
    notebook.voted([Voted(5, 0, ACCEPT, "aa"), Voted(5, 0, FINAL, "aa"), Voted(5, 1, SKIP, "00")])
    assert check_finality(replica, notebook.read()) == [], "others may know more"
    notebook.voted([Voted(1, 0, ACCEPT, seal.id.hex())])
    notebook.voted([Voted(5, 0, ACCEPT, "bb"), Voted(5, 0, SKIP, "00")])
    lacking, accepted, ended = check_finality(replica, notebook.read())
    assert "lacks some of" in lacking
    assert accepted.startswith("it voted twice") and ended.startswith("it voted twice")
    replica.add(LOG[:2], local_ms=START_MS + 9)
    assert check_finality(replica, notebook.read()) == [accepted, ended]
