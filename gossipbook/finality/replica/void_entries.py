"""The void entries of a forked log, which are retained because a seal may still cover them.

The author can sign any number of branches, so only a bounded buffer takes entries on trust. An
entry leaves that buffer for good once it is known to be needed. A flood of other entries can then
delay the fetch of a sealed branch, but neither undo it nor limit its length.
"""

from collections.abc import Iterable, Iterator

from gossipbook.log.entry import NO_ENTRY, Entry, EntryId


class VoidEntries:
    """One author's void entries, by id: those that are kept, and a buffer of the latest others."""

    def __init__(self, max_count: int, max_bytes: int) -> None:
        self._max_count = max_count
        self._max_bytes = max_bytes
        self._kept: dict[EntryId, Entry] = {}
        self._buffer: dict[EntryId, Entry] = {}
        self._buffer_bytes = 0
        self.awaited_id = NO_ENTRY
        """The id of the last missing entry of a branch that a final seal covers."""

    def __iter__(self) -> Iterator[Entry]:
        """Yield the kept entries in order of seq, and then the buffered ones."""
        yield from sorted(self._kept.values(), key=lambda entry: entry.seq)
        yield from self._buffer.values()

    def get(self, entry_id: EntryId) -> Entry | None:
        return self._kept.get(entry_id) or self._buffer.get(entry_id)

    def keep(self, entries: Iterable[Entry]) -> None:
        """Retain these entries until the log is closed."""
        for entry in entries:
            self._unbuffer(entry.id)
            self._kept[entry.id] = entry

    def offer(self, entry: Entry) -> None:
        """Buffer an entry. If it is the awaited one, keep it and its buffered ancestors."""
        if self.get(entry.id) is None:
            self._buffer[entry.id] = entry
            self._buffer_bytes += entry.size_bytes
        while (awaited := self.get(self.awaited_id)) is not None:
            self.keep([awaited])
            self.awaited_id = awaited.prev
        while len(self._buffer) > self._max_count or self._buffer_bytes > self._max_bytes:
            self._unbuffer(next(iter(self._buffer)))

    def _unbuffer(self, entry_id: EntryId) -> None:
        if (entry := self._buffer.pop(entry_id, None)) is not None:
            self._buffer_bytes -= entry.size_bytes
