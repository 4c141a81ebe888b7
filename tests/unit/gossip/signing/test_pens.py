"""A process signs only where it holds the pen, and passes each pen on once."""

import itertools

import pytest
from reference.authors import GENESIS, START_MS, TestAuthor, at

from gossipbook.gossip.signing.pens import SimulatedPens, Writer
from gossipbook.log.ids import count_before, numbered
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


def first_count_after(*logs):
    """Return the count of a new log, after logs with these counts and lengths, oldest first."""
    author, replica, step = TestAuthor(1), new_replica(GENESIS), itertools.count()
    for number, (count, length) in enumerate(logs):
        log = author.further(number, count)
        replica.add([log.write(hlc=at(next(step))) for _ in range(length)], local_ms=START_MS + 99)
    head = Writer(author.keypair, replica, SimulatedPens()).next_head(at(99), b"")
    return count_before(numbered(head.author, 0)[1])


@pytest.mark.parametrize(
    ("logs", "expected"),
    [
        ([(0, 2), (2, 3)], 5),
        ([(0, 2), (7, 3)], 10),  # a log between them is missing
        ([(0, 4), (1, 1)], 5),  # the latest was begun from an old copy
        ([(65_535, 4)], 3),
        ([(65_533, 4), (1, 2)], 6),  # after the wrap, the known entries keep it growing
    ],
)
def test_new_log_goes_on_with_the_numbers_of_the_earlier_ones(logs, expected):
    assert first_count_after(*logs) == expected
