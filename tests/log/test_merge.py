"""The merge order: whatever comes in, and whenever, it reads like one sorted list."""

from collections.abc import Sequence

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from reference.authors import TestAuthor, at, buy, naive_effective

from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry
from gossipbook.log.merge import MergeOrder


def make_entries() -> list[Entry]:
    """Three authors, interleaved in time, with ties; one to three commands each."""
    entries = []
    for number in (1, 2, 3):
        author = TestAuthor(number)
        for index in range(8):
            author.write(
                *[buy(1)] * (1 + (index + number) % 3), hlc=at(10 * (index // 2) + number // 3)
            )
        for entry, effective in zip(author.entries, naive_effective(author.entries), strict=True):
            entry.merge_key = (effective, entry.author, entry.seq)
        entries += author.entries
    return entries


ENTRIES = make_entries()


SIZES = {id(entry): 1 + (index % 8 + index // 8 + 1) % 3 for index, entry in enumerate(ENTRIES)}
"""Commands in each entry."""


def key(entry: Entry) -> tuple[int, PeerId, int]:
    assert entry.merge_key is not None
    return entry.merge_key


class Reader:
    """Settles a MergeOrder as the replica does; ``applied`` is a list of (entry, command)."""

    def __init__(self) -> None:
        self.order = MergeOrder()
        self.applied: list[tuple[Entry, int]] = []
        self.rewinds: list[int] = []

    def settle(self) -> None:
        """Undo to the first change, and apply what follows."""
        if not self.order.has_changed:
            return
        position = self.order.changed_position(end=len(self.applied))
        self.rewinds.append(len(self.applied) - position)
        del self.applied[position:]
        for entry in self.order.merge_from(position):
            self.order.append(entry, key(entry), len(self.applied))
            self.applied += [(entry, index) for index in range(SIZES[id(entry)])]


def expected(entries: list[Entry], sealed: Sequence[Entry] = ()) -> list[tuple[Entry, int]]:
    ordered = [*sealed, *sorted(entries, key=key)]
    return [(one, index) for one in ordered for index in range(SIZES[id(one)])]


@pytest.mark.long
@settings(max_examples=200)
@given(st.permutations(ENTRIES), st.data())
def test_any_arrival_and_any_batching_reads_like_the_sorted_list(
    arrivals: list[Entry], data: st.DataObject
) -> None:
    reader = Reader()
    held: list[Entry] = []
    for entry in arrivals:
        reader.order.add(entry)
        held.append(entry)
        what = data.draw(st.integers(0, 5))
        if what == 0:
            void = held.pop(data.draw(st.integers(0, len(held) - 1)))
            reader.order.remove(void)
        if what <= 2:
            reader.settle()
            assert reader.applied == expected(held)
            assert list(reader.order) == sorted(held, key=key)
    reader.settle()
    assert reader.applied == expected(held)


@pytest.mark.long
@settings(max_examples=150)
@given(st.permutations(ENTRIES), st.data())
def test_what_is_sealed_comes_first_seal_by_seal_and_the_rest_is_sorted(
    arrivals: list[Entry], data: st.DataObject
) -> None:
    reader = Reader()
    held: list[Entry] = []
    sealed: list[Entry] = []
    for entry in arrivals:
        reader.order.add(entry)
        held.append(entry)
        what = data.draw(st.integers(0, 7))
        if what <= 1 and held:
            void = held.pop(data.draw(st.integers(0, len(held) - 1)))
            reader.order.remove(void)
            if what == 0:  # a seal names the branch that it stands on
                reader.order.add(void)
                held.append(void)
        if what in (2, 3) and held:
            count = data.draw(st.integers(1, len(held)))
            chosen = sorted(data.draw(st.permutations(held))[:count], key=key)
            reader.order.seal(chosen)
            sealed += chosen
            held = [one for one in held if one not in chosen]
        if what <= 4:
            stands = reader.order.final_position(end=len(reader.applied))
            before = reader.applied[:stands]
            assert reader.order.changed_position(end=len(reader.applied)) >= stands
            reader.settle()
            assert reader.applied[:stands] == before
            assert reader.applied == expected(held, sealed)
            position = reader.order.final_position(end=len(reader.applied))
            assert reader.applied[:position] == expected([], sealed)
    reader.settle()
    assert reader.applied == expected(held, sealed)


def test_no_more_is_undone_than_must_be() -> None:
    in_place = sorted(ENTRIES, key=key)
    ordered = list(in_place)
    late = [ordered.pop(15), ordered.pop(7), ordered.pop(11)]
    reader = Reader()
    for entry in ordered:
        reader.order.add(entry)
        reader.settle()
    assert set(reader.rewinds) == {0}
    for entry in late:
        reader.order.add(entry)
    assert (reader.order.waiting_count, reader.order.mark) == (3, key(in_place[7]))
    reader.settle()
    assert reader.rewinds[-1] == sum(SIZES[id(entry)] for entry in ordered[7:])
    assert reader.order.mark is None
    reader.order.seal(in_place[:5])
    reader.order.seal(in_place[5:9])
    assert not reader.order.has_changed, "these stand where the seals put them"


def test_the_count_below_a_time_leaves_out_what_is_dated_at_it() -> None:
    reader = Reader()
    for entry in ENTRIES:
        reader.order.add(entry)
    reader.settle()
    limit = at(20)
    below = [entry for entry in sorted(ENTRIES, key=key) if key(entry)[0] < limit]
    assert reader.order.count_below(limit) == len(below)
    assert 0 < len(below) < len(ENTRIES)
