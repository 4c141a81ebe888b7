"""``STORE.cache``: a summary of an old market without witnesses, which shortens the next start.

The store stays the only truth. The file may be deleted at any time, and is read only at a start.
Whatever is wrong with it costs a full start, so only its mark is ever synced::

    mark, hash of the stamp and the records, then each record after its size

The first record has the store's logs, for ``cached_rows.py``. The others are those of the summary.

The stamp names the release, the network and the peer. A file without the mark is somebody else's,
and is never changed.
"""

import logging
import os
import shutil
import stat
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from struct import Struct
from typing import BinaryIO

from blake3 import blake3

from gossipbook.errors import EncodingError
from gossipbook.identity import PeerId
from gossipbook.replica.packed.summary import read_summary
from gossipbook.storage.sqlite.cached_rows import Cached, StoredLog
from gossipbook.storage.sqlite.schema import AuthorRow
from gossipbook.util.disk import open_private, sync_descriptor

log = logging.getLogger("gossipbook.storage")

MARK = b"gossipbook cache\0"

SPARE_BYTES = 64 * 1_048_576
"""The room that a cache leaves on its disk, so that it never makes a write of the store fail."""

_HASH_BYTES = 32
_SIZE_BYTES = 8
_LOG = Struct(">39pQI16s")  # the id, and then a ``StoredLog``


class CacheFile:
    """The cache of one store, whose lock covers it too. Methods block, and raise no OSError."""

    def __init__(self, store: Path, network_id: bytes, peer_id: PeerId) -> None:
        self.path = Path(f"{store}.cache")
        release = import_module("gossipbook").__version__  # a plain import would point upward
        self._stamp = f"{release} {sys.byteorder} ".encode() + network_id + peer_id
        self._has_warned = False

    def read(self) -> Cached | None:
        """Return the content; None unless the file is intact, and has our stamp."""
        with suppress(OSError, EncodingError):
            if self._is_ours():
                with open(self.path, "rb") as file:
                    return read_cache(file, self._stamp)
        return None

    def write(self, logs: Iterable[AuthorRow], summary: Sequence[bytes]) -> bool:
        """Replace the file with the store's logs and a summary, and return whether that worked."""
        records = [encode_logs(logs), *summary]
        try:
            if shutil.disk_usage(self.path.parent).free < sum(map(len, records)) + SPARE_BYTES:
                return False
            if not os.path.lexists(self.path):
                self._create()
            if not self._is_ours():
                self._warn_of_foreign_file()
                return False
            with open(self.path, "rb+") as file:
                write_cache(file, self._stamp, records)
        except OSError:
            self.discard()
            return False
        return True

    def _create(self) -> None:
        """Create the file with a durable mark, or nothing. Raises OSError."""
        with open(self.path, "xb", buffering=0, opener=open_private) as file:
            try:
                file.write(MARK)
                sync_descriptor(file.fileno())
            except BaseException:
                self.path.unlink()
                raise

    def _warn_of_foreign_file(self) -> None:
        if not self._has_warned:
            self._has_warned = True
            log.warning(
                "%s is not a cache of this store, and is left alone. Until you move it away, each "
                "start replays the whole history",
                self.path,
            )

    def discard(self) -> None:
        """Delete the file if it is ours."""
        with suppress(OSError):
            if self._is_ours():
                self.path.unlink()

    def _is_ours(self) -> bool:
        """Return whether the file has our mark. Raises OSError."""
        if not stat.S_ISREG(self.path.lstat().st_mode):
            return False
        with open(self.path, "rb") as file:
            return file.read(len(MARK)) == MARK


def encode_logs(logs: Iterable[AuthorRow]) -> bytes:
    return b"".join([_LOG.pack(row.author, *StoredLog.of(row)) for row in logs])


def write_cache(file: BinaryIO, stamp: bytes, records: Sequence[bytes]) -> None:
    """Overwrite a file from its start, so that it never lacks the mark once it has had it."""
    hasher = blake3(stamp)
    parts = [part for record in records for part in (len(record).to_bytes(_SIZE_BYTES), record)]
    for part in parts:
        hasher.update(part)
    file.write(MARK + hasher.digest())
    file.writelines(parts)
    file.truncate()


def read_cache(file: BinaryIO, stamp: bytes) -> Cached:
    """Decode a file of ``write_cache``. Raises EncodingError."""
    end = file.seek(0, os.SEEK_END)
    file.seek(0)
    head, hasher = file.read(len(MARK) + _HASH_BYTES), blake3(stamp)

    def records() -> Iterator[bytes]:
        while size := file.read(_SIZE_BYTES):
            if int.from_bytes(size) > end - file.tell():
                raise EncodingError("the cache ends inside a record")
            record = file.read(int.from_bytes(size))
            hasher.update(size).update(record)
            yield record

    each = records()
    logs = next(each, b"")
    if len(logs) % _LOG.size:
        raise EncodingError("the logs of the cache are malformed")
    stored = {
        author: StoredLog(length, crc, checksum)
        for author, length, crc, checksum in _LOG.iter_unpack(logs)
    }
    summary = read_summary(each)
    if head != MARK + hasher.digest():
        raise EncodingError("the cache is damaged, or of another release, network or peer")
    return Cached(summary, stored)
