"""An update whose events are still packed is like any other, and stays that of its moment."""

import copy
import dataclasses
import pickle

import pytest
from reference.authors import TestAuthor, at, buy
from support.old_replicas import OldReplica, corrupt_segment, counting_segment_decodes
from support.tiny_windows import tiny_windows

import gossipbook as gb


@pytest.fixture
def old():
    with tiny_windows():
        old = OldReplica()
        old.trade(10)
        yield old


def expected(old):
    events = [event for of_command in old.model().events for event in of_command]
    return gb.Update(old.symbol, 0, (), tuple(events))


@pytest.mark.parametrize(
    "use",
    [repr, str, copy.copy, dataclasses.replace, pickle.dumps],
)
def test_first_use_sees_all_events(old, use):
    found, built = use(old.history.as_update()), use(expected(old))
    assert pickle.loads(found) == expected(old) if use is pickle.dumps else found == built


def test_events_are_built_once_and_only_if_they_are_read(old):
    with counting_segment_decodes() as decode:
        update = old.history.as_update()
        assert (update.position, hasattr(update, "event"), decode.call_count) == (0, False, 0)
        assert update.events is update.events
        assert decode.call_count == len(old.history.segments.all)


def test_later_replay_does_not_change_the_update(old):
    update, before = old.history.as_update(), expected(old)
    old.add(TestAuthor(3).write(buy(101), hlc=at(1)))
    old.apply(at_once=True)
    assert update == before != expected(old)


@pytest.mark.parametrize("field", ["commands", "results"])
def test_corrupt_segment_is_repaired_by_the_call_and_not_met_by_its_reader(old, field):
    corrupt_segment(old.history.segments.all[1], field)
    update = old.history.as_update()
    assert old.replica.rebuilt_count == 1 and update == expected(old)
