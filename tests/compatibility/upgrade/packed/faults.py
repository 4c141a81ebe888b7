"""Faults to plant in packed history, which the comparisons must catch. None raises an error."""

from dataclasses import replace

import pytest

from gossipbook.book.export import RESTING
from gossipbook.replica.packed import replay, segments
from gossipbook.replica.packed.backlog import Backlog, BacklogReader
from gossipbook.replica.packed.reads import PackedReads


def packing_confuses_filled_and_cancelled(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only a later cancel of a packed order shows this, by the reason for its rejection."""
    pack_segment = segments.pack_segment

    def faulty(*arguments, **options):
        segment = yield from pack_segment(*arguments, **options)
        fates = [fate if fate == RESTING else 1 - fate for fate in segment.fates]
        return replace(segment, fates=bytes(fates))

    monkeypatch.setattr(segments, "pack_segment", faulty)


def swap_drops_what_came_too_late(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(BacklogReader, "rest", lambda reader: Backlog(1))


def swap_reports_no_undone_events(monkeypatch: pytest.MonkeyPatch) -> None:
    swap = replay.Replay.swap

    def faulty(*arguments, **options):
        update, rest = swap(*arguments, **options)
        return update and replace(update, undone=()), rest

    monkeypatch.setattr(replay.Replay, "swap", faulty)


def reads_skip_the_oldest_segment_of_an_author(monkeypatch: pytest.MonkeyPatch) -> None:
    traded_in = PackedReads._traded_in
    monkeypatch.setattr(PackedReads, "_traded_in", lambda *query: [*traded_in(*query)][:-1])
