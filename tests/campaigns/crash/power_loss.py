"""A model of the disk's contents after a power loss, driven by a fault-injection trace.

The kernel writes cached data to the disk at any time and in any order; only ``fsync`` forces it.
After a power loss, each sector written since the last sync may therefore be old or new. ``Disk``
applies a trace and tracks both versions::

    write           updates the cache, and marks the sectors as dirty
    sync            persists the file's dirty sectors
    failed sync     persists some of them; the rest never are, because Linux marks them as clean
    unlink, rename  may be undone, newest first, until the folder is synced

``lose_power`` rewrites the folder to one possible outcome. A kill alone loses nothing, because the
cache survives it.

Simplification: file creation and truncation are durable immediately.
"""

import struct
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import NamedTuple

from campaigns.crash.faulty_io import DEATH, RENAME, SYNC, TRUNCATE, UNLINK, WRITE

SECTOR_BYTES = 512

_HEAD = struct.Struct("=BBHqq")


class Record(NamedTuple):
    """One traced disk call. The DEATH flag in ``kind`` marks the call at which the process was
    killed.
    """

    kind: int
    succeeded: bool
    name: str
    offset: int
    data: bytes


def read_trace(data: bytes) -> Iterator[Record]:
    """Yield the records of a trace, ignoring a truncated last record."""
    at = 0
    while at + _HEAD.size <= len(data):
        kind, succeeded, name_length, offset, length = _HEAD.unpack_from(data, at)
        data_at = at + _HEAD.size + name_length
        at = data_at + length
        if at <= len(data):
            name = data[data_at - name_length : data_at].decode()
            yield Record(kind, bool(succeeded), name, offset, data[data_at:at])


@dataclass(eq=False)
class CachedFile:
    """A file's cached contents, and its durable contents."""

    cached: bytearray = field(default_factory=bytearray)
    stored: bytearray = field(default_factory=bytearray)
    dirty: set[int] = field(default_factory=set)
    """The numbers of the sectors that may be old or new after a power loss."""

    @classmethod
    def synced(cls, data: bytes) -> CachedFile:
        return cls(bytearray(data), bytearray(data))

    def write(self, offset: int, data: bytes) -> None:
        end = offset + len(data)
        if len(self.cached) < end:
            self.cached.extend(bytes(end - len(self.cached)))
        self.cached[offset:end] = data
        self.dirty.update(range(offset // SECTOR_BYTES, -(-end // SECTOR_BYTES)))

    def truncate(self, length: int) -> None:
        for image in (self.cached, self.stored):
            del image[length:]
        self.cached.extend(bytes(length - len(self.cached)))
        self.dirty = {sector for sector in self.dirty if sector * SECTOR_BYTES < length}

    def store(self, sectors: set[int]) -> None:
        """Persist these sectors."""
        for sector in sorted(sectors):
            start = sector * SECTOR_BYTES
            data = self.cached[start : start + SECTOR_BYTES]
            self.stored.extend(bytes(max(0, start - len(self.stored))))
            self.stored[start : start + len(data)] = data
        self.dirty -= sectors

    def set_cached(self, data: bytes) -> None:
        """Set the cached contents to ``data``, and mark the changed sectors as dirty."""
        if len(data) < len(self.cached):
            self.truncate(len(data))
        for start in range(0, len(data), SECTOR_BYTES):
            sector = data[start : start + SECTOR_BYTES]
            if self.cached[start : start + SECTOR_BYTES] != sector:
                self.write(start, sector)


class Disk:
    """A model of the files in one folder."""

    def __init__(self, folder: Path, random: Random) -> None:
        """Treat the folder's current contents as durable."""
        self._folder = folder
        self._random = random
        self.files: dict[str, CachedFile] = {
            path.name: CachedFile.synced(path.read_bytes()) for path in folder.iterdir()
        }
        self._undo: list[dict[str, CachedFile | None]] = []
        """The undo records for unlinks and renames that are not yet durable. Each record holds the
        previous files of the affected names.
        """

    def apply_trace(self, trace: bytes) -> None:
        """Apply a trace to the model, and then update the model from the real folder. The update is
        needed because a killed process may have made one last change without tracing it.
        """
        for record in read_trace(trace):
            if not record.kind & DEATH:
                self._apply(record)
        present = {path.name: path.read_bytes() for path in self._folder.iterdir()}
        for name in self.files.keys() - present.keys():
            self._rename(name, None)
        for name, data in present.items():
            self.files.setdefault(name, CachedFile()).set_cached(data)

    def lose_power(self, *, kept: float | None = None) -> int:
        """Rewrite the folder as after a power loss, and return the number of sectors lost.

        ``kept`` is the probability that an unsynced sector survives. By default, ``kept`` is drawn
        at random from (0, 0.5, 0.5, 1).
        """
        probability = self._random.choice((0.0, 0.5, 0.5, 1.0)) if kept is None else kept
        for names in reversed(self._undo[self._random.randint(0, len(self._undo)) :]):
            self._roll_back(names)
        self._undo.clear()
        lost_count = 0
        for file in self.files.values():
            surviving = self._sample(file.dirty, probability)
            lost_count += len(file.dirty) - len(surviving)
            file.store(surviving)
            file.cached, file.dirty = bytearray(file.stored), set()
        for path in self._folder.iterdir():
            path.unlink()
        for name, file in self.files.items():
            (self._folder / name).write_bytes(file.stored)
        return lost_count

    def _apply(self, record: Record) -> None:
        if record.kind == SYNC and record.name == "":
            if record.succeeded:
                self._undo.clear()
            return
        if not (record.succeeded or record.kind == SYNC):
            return
        file = self.files.setdefault(record.name, CachedFile())
        if record.kind == WRITE:
            file.write(record.offset, record.data)
        elif record.kind == TRUNCATE:
            file.truncate(record.offset)
        elif record.kind == SYNC:
            file.store(set(file.dirty) if record.succeeded else self._sample(file.dirty, 0.5))
            file.dirty.clear()
        elif record.kind == UNLINK:
            self._rename(record.name, None)
        elif record.kind == RENAME:
            self._rename(record.name, record.data.decode())

    def _rename(self, name: str, new_name: str | None) -> None:
        file = self.files[name]
        before: dict[str, CachedFile | None] = {name: file}
        if new_name is not None:
            before[new_name] = self.files.get(new_name)
            self.files[new_name] = file
        del self.files[name]
        self._undo.append(before)

    def _roll_back(self, names: dict[str, CachedFile | None]) -> None:
        for name, file in names.items():
            if file is None:
                self.files.pop(name, None)
            else:
                self.files[name] = file

    def _sample(self, sectors: set[int], probability: float) -> set[int]:
        return {sector for sector in sorted(sectors) if self._random.random() < probability}
