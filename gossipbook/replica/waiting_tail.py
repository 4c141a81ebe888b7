"""The unsealed entries that a replica has delivered, but not passed to its markets yet.

An entry that is matched before its seal may be rolled back: by a late entry, at a cut and at a
checkpoint. One that waits for its seal is matched exactly once. To the markets, a waiting entry is
simply one that has not arrived. ``framework/apply_scheduler.py`` decides how long it waits.
"""

from collections.abc import Iterator

from gossipbook.log.entry import Entry, EntryId


class WaitingTail:
    """The entries that wait for their seals, and the number of commands in them."""

    def __init__(self) -> None:
        self._entries: dict[EntryId, tuple[Entry, int]] = {}
        self.command_count = 0

    def add(self, entry: Entry, command_count: int) -> None:
        """Add an entry that has this many commands."""
        assert entry.id not in self._entries, f"{entry!r} is waiting already"
        self._entries[entry.id] = entry, command_count
        self.command_count += command_count

    def remove(self, entry: Entry) -> bool:
        """Remove an entry, and return whether it was waiting."""
        if entry.id not in self._entries:
            return False
        _, command_count = self._entries.pop(entry.id)
        self.command_count -= command_count
        return True

    def __iter__(self) -> Iterator[Entry]:
        return (entry for entry, _ in self._entries.values())

    def take_all(self) -> list[Entry]:
        """Remove and return all entries."""
        entries = list(self)
        self._entries = {}
        self.command_count = 0
        return entries
