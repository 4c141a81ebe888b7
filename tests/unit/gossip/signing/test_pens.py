"""A process signs only where it holds the pen, and passes each pen on once."""

import pytest
from reference.authors import GENESIS, START_MS, TestAuthor, at

from gossipbook.gossip.signing.pens import SimulatedPens, Writer
from gossipbook.storage.restoring import new_replica


class Process:
    """A writer that has signed the first entry of its key's first log."""

    def __init__(self):
        self.author, self.replica = TestAuthor(1), new_replica(GENESIS)
        self.pens = SimulatedPens(self.author.author)
        self.writer = Writer(self.author.keypair, self.replica, self.pens)
        assert self.next_log() == self.author.author
        self.entry = self.author.write()
        self.receive(self.entry)
        self.writer.on_persisted(self.entry)

    def receive(self, *entries):
        self.replica.add(entries, local_ms=START_MS + 1_000)

    def next_log(self):
        return self.writer.next_head(at(9), b"").author


def test_holder_of_the_pen_continues_its_log():
    process = Process()
    assert process.next_log() == process.author.author


@pytest.mark.parametrize("evidence", ["next entry", "later entry", "other version"])
def test_log_in_which_a_clone_has_signed_is_not_continued(evidence):
    process = Process()
    clone = process.author.branch(1)
    entries = {"next entry": clone.write(hlc=at(1)), "later entry": clone.write(hlc=at(2))}
    entries["other version"] = process.author.branch(1).write(hlc=at(3))
    process.receive(entries[evidence])
    if evidence == "other version":  # the proof voids both, so that our entry is the head again
        process.receive(entries["next entry"])
    assert process.next_log() != process.author.author


def test_pen_is_passed_on_once():
    process = Process()
    process.writer.leave_pen()
    assert process.pens.take(process.entry.id)
    process.writer.leave_pen()
    assert not process.pens.take(process.entry.id)
    assert process.next_log() != process.author.author
