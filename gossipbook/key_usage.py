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
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

from gossipbook.util.birth_time import birth_ns
from gossipbook.util.disk import writing

LOCK_WAIT_S = 5.0
"""Another start locks the key's file for one write. A wrapper, as in ``flock KEY COMMAND``, never
releases it, so a start goes on without the lock after this time.
"""
_LOCK_POLL_S = 0.05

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
    with _excluding_other_processes(key_file), _lock:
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


@contextmanager
def _excluding_other_processes(key_file: Path) -> Iterator[None]:
    """Lock the key's file, which is never replaced, if its file system allows that."""
    import filelock  # only a first start pays for this import

    with ExitStack() as stack:
        with suppress(OSError):
            descriptor = stack.enter_context(key_file.open("rb")).fileno()
            for _ in range(round(LOCK_WAIT_S / _LOCK_POLL_S)):
                if filelock.lock_descriptor(descriptor, blocking=False):
                    stack.callback(filelock.unlock_descriptor, descriptor)
                    break
                time.sleep(_LOCK_POLL_S)
        yield


def _record_of(key_file: Path) -> Path:
    return Path(f"{key_file}.networks")


def _fingerprint(key_file: Path, record: Path) -> str:
    """Without birth times, the key's ctime stands in, which a change of owner or mode alters."""
    key_status = key_file.stat()
    key_born_ns = birth_ns(key_file) or key_status.st_ctime_ns
    facts = key_status.st_ino, key_born_ns, record.stat().st_ino, birth_ns(record)
    return sha256(str(facts).encode()).hexdigest()
