"""The merge order equals one sorted list, for any arrival order and batching."""

from collections.abc import Sequence

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from reference.authors import TestAuthor, at, buy, naive_effective
from support.repetition import example_counts

from gossipbook.identity import PeerId
from gossipbook.log.entry import Entry
from gossipbook.log.merge import MergeOrder


def make_entries() -> list[Entry]:
    """Return the entries of three authors, interleaved with ties, of one to three commands each."""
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
    """Drives a MergeOrder as the replica does. ``applied`` is a list of (entry, command)."""

    def __init__(self) -> None:
        self.order = MergeOrder()
        self.applied: list[tuple[Entry, int]] = []
        self.rewinds: list[int] = []

    def apply_pending(self) -> None:
        """Roll back to the first change, and replay from there."""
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
    return [(entry, index) for entry in ordered for index in range(SIZES[id(entry)])]


@pytest.mark.long
@example_counts(in_ci=50, in_soaks=200)
@given(st.permutations(ENTRIES), st.data())
def test_any_arrival_order_and_batching_gives_sorted_order(
    arrivals: list[Entry], data: st.DataObject
) -> None:
    reader = Reader()
    held: list[Entry] = []
    for entry in arrivals:
        reader.order.add(entry)
        held.append(entry)
        action = data.draw(st.integers(0, 5))
        if action == 0:
            void = held.pop(data.draw(st.integers(0, len(held) - 1)))
            reader.order.remove(void)
        if action <= 2:
            reader.apply_pending()
            assert reader.applied == expected(held)
            assert list(reader.order) == sorted(held, key=key)
    reader.apply_pending()
    assert reader.applied == expected(held)


@pytest.mark.long
@settings(max_examples=150)
@given(st.permutations(ENTRIES), st.data())
def test_sealed_entries_come_first_in_seal_order_and_rest_is_sorted(
    arrivals: list[Entry], data: st.DataObject
) -> None:
    reader = Reader()
    held: list[Entry] = []
    sealed: list[Entry] = []
    for entry in arrivals:
        reader.order.add(entry)
        held.append(entry)
        action = data.draw(st.integers(0, 7))
        if action <= 1 and held:
            void = held.pop(data.draw(st.integers(0, len(held) - 1)))
            reader.order.remove(void)
            if action == 0:  # a seal chose the voided entry's branch
                reader.order.add(void)
                held.append(void)
        if action in (2, 3) and held:
            count = data.draw(st.integers(1, len(held)))
            chosen = sorted(data.draw(st.permutations(held))[:count], key=key)
            reader.order.seal(chosen)
            sealed += chosen
            held = [entry for entry in held if entry not in chosen]
        if action <= 4:
            final_count = reader.order.final_position(end=len(reader.applied))
            before = reader.applied[:final_count]
            assert reader.order.changed_position(end=len(reader.applied)) >= final_count
            reader.apply_pending()
            assert reader.applied[:final_count] == before
            assert reader.applied == expected(held, sealed)
            position = reader.order.final_position(end=len(reader.applied))
            assert reader.applied[:position] == expected([], sealed)
    reader.apply_pending()
    assert reader.applied == expected(held, sealed)


def test_rollback_goes_only_to_earliest_late_entry() -> None:
    in_place = sorted(ENTRIES, key=key)
    ordered = list(in_place)
    late = [ordered.pop(15), ordered.pop(7), ordered.pop(11)]
    reader = Reader()
    for entry in ordered:
        reader.order.add(entry)
        reader.apply_pending()
    assert set(reader.rewinds) == {0}
    for entry in late:
        reader.order.add(entry)
    assert (reader.order.waiting_count, reader.order.mark) == (3, key(in_place[7]))
    reader.apply_pending()
    assert reader.rewinds[-1] == sum(SIZES[id(entry)] for entry in ordered[7:])
    assert reader.order.mark is None
    reader.order.seal(in_place[:5])
    reader.order.seal(in_place[5:9])
    assert not reader.order.has_changed, "these entries are already in sealed order"


def test_count_below_excludes_entries_with_exactly_the_given_timestamp() -> None:
    reader = Reader()
    for entry in ENTRIES:
        reader.order.add(entry)
    reader.apply_pending()
    limit = at(20)
    below = [entry for entry in sorted(ENTRIES, key=key) if key(entry)[0] < limit]
    assert reader.order.count_below(limit) == len(below)
    assert 0 < len(below) < len(ENTRIES)
