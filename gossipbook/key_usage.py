"""A key's usage record: the file ``KEY.networks``, which shows that a key is new to a network.

An empty store is that of a first start, or stands in for one that was lost. The key file cannot
tell, since its backup may date from before the first start. So a key that is generated and saved
gets a second file, to which each network is added before the key signs anything there.

A copy of that record would be just as out of date as a copy of the key. So the record begins with a
fingerprint of itself and of the key file, which mv, chown and chmod preserve, and no copy or
restore does. A key without a valid record may have run anywhere.
"""

import os
import threading
from collections.abc import Iterable
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

from gossipbook.util.birth_time import birth_ns
from gossipbook.util.disk import writing

_lock = threading.RLock()
"""A program may start one key in several networks at once, and each start replaces the record."""


class Usage(NamedTuple):
    """The content of a key's record."""

    networks: list[bytes]
    """The ids of the networks in which the key has run."""
    is_complete: bool
    """False if it may have run in others too: the record is a copy, or lies in a read-only folder,
    where no start could have added to it.
    """


def read_usage(key_file: Path) -> Usage | None:
    """Return a key's record; None if it has none, or a corrupt one."""
    record = _record_of(key_file)
    with _lock:
        try:
            fingerprint, *lines = record.read_text("ascii").split()
            networks = [*map(bytes.fromhex, lines)]
        except OSError, ValueError:
            return None
        is_original = False
        with suppress(OSError):  # the key's file may be gone by now
            is_original = fingerprint == _fingerprint(key_file, record)
    return Usage(networks, is_complete=is_original and os.access(record.parent, os.W_OK))


def add_network(key_file: Path, network_id: bytes) -> None:
    """Add a network to a complete record. Raises as ``record_networks`` does."""
    with _lock:
        if (usage := read_usage(key_file)) is not None and usage.is_complete:
            record_networks(key_file, [*usage.networks, network_id])


def record_networks(key_file: Path, networks: Iterable[bytes]) -> None:
    """Write the record durably, or else delete it, as on a full disk. Raises OSError if an outdated
    one remains.
    """
    record = _record_of(key_file)
    try:
        with writing(record, replace=True, private=True) as draft:
            lines = [_fingerprint(key_file, Path(draft.name)), *map(bytes.hex, networks)]
            draft.write("".join(f"{line}\n" for line in lines).encode())
    except OSError:
        if (usage := read_usage(key_file)) is not None and usage.is_complete:
            record.unlink()


def _record_of(key_file: Path) -> Path:
    return Path(f"{key_file}.networks")


def _fingerprint(key_file: Path, record: Path) -> str:
    """Without birth times, the key's ctime stands in, which a change of owner or mode alters."""
    key_status = key_file.stat()
    key_born_ns = birth_ns(key_file) or key_status.st_ctime_ns
    facts = key_status.st_ino, key_born_ns, record.stat().st_ino, birth_ns(record)
    return sha256(str(facts).encode()).hexdigest()
