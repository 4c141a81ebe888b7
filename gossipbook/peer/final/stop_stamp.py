"""The stop stamp: tells a change of a stopped store's owner or mode from a copy or a restore.

All of these alter the ctimes on which the watermark relies. So a clean stop also writes a digest of
what chown and chmod preserve. A copy or a restore alters that digest::

    a copy, or a file that is replaced       has another inode or birth time
    files that are moved away and back       alter the mtime of a member's folder
    a hard link                              alters the number of links
    an older file that is written in place   has another mtime
    all older files, written in place        have a stamp with a new birth time, because opening
                                             the store for writing has deleted the old one

One restore looks exactly like a chown: writing a backup over the files, times included, while the
stamp of the same stop is still there. The peer has then run elsewhere, or in a release before 0.10.

A crash leaves no stamp. The store's last mtime is then unknown, so a restore in place would look
just like a chown. Without a valid stamp, the watermark alone decides.
"""

import hashlib
from contextlib import suppress
from pathlib import Path

from gossipbook.peer.watched_files import WatchedFiles
from gossipbook.storage.sqlite.files import absolute, remove_stop_stamp, stop_stamp_of
from gossipbook.util.birth_time import birth_ns
from gossipbook.util.disk import open_private


def write_stop_stamp(files: WatchedFiles) -> None:
    """Stamp locked files, if they have birth times. Raises OSError."""
    if birth_ns(files.watermark) is None:
        return
    store = absolute(files.store)
    remove_stop_stamp(store)
    with open(stop_stamp_of(store), "xb", opener=open_private) as file:
        file.write(_digest(files) or b"")  # not synced, since losing it is safe


def has_valid_stop_stamp(files: WatchedFiles) -> bool:
    """Return whether at most owners and modes have changed since the files were stamped."""
    with suppress(OSError):
        return stop_stamp_of(absolute(files.store)).read_bytes() == _digest(files)
    return False


def _digest(files: WatchedFiles) -> bytes | None:
    """Return what the stamp must contain; None if a birth time is unknown. Raises OSError."""
    store = absolute(files.store)
    stamp, write_ahead_log = stop_stamp_of(store), Path(f"{store}-wal")
    # Any other directory than a member's folder changes for reasons of its own.
    of_folder = [] if files.key is None else [files.key.parent, files.key]
    paths = [stamp, *of_folder, files.watermark, store]
    if write_ahead_log.exists():
        paths.append(write_ahead_log)
    facts: list[int | None] = []
    for path in paths:
        status = path.stat()
        facts += [birth_ns(path), status.st_ino, status.st_nlink]
        if path != stamp:
            facts += [status.st_mtime_ns, status.st_size]
    return None if None in facts else hashlib.sha256(str(facts).encode()).hexdigest().encode()
