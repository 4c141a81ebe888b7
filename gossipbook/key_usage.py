"""A key's usage record: the file ``KEY.networks``, which shows that a key is new to a network.

An empty store is that of a first start, or stands in for one that was lost. The key file cannot
tell, since its backup may date from before the first start. So a key that is generated and saved
gets a second file, to which each network is added before the key signs anything there.

A copy of that record would be just as out of date as a copy of the key. So the record begins with a
fingerprint of itself and of the key file, which mv, chown and chmod preserve, and no copy or
restore does. A key without a valid record may have run anywhere.
"""

import os
from collections.abc import Iterable
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

from gossipbook.util.birth_time import birth_ns
from gossipbook.util.disk import writing


def used_networks(key_file: Path) -> list[bytes] | None:
    """Return the ids of all networks in which a key has run; None if that is unknown. A record in a
    read-only folder does not count, because no start could have added to it.
    """
    record = _record_of(key_file)
    with suppress(OSError, ValueError):
        fingerprint, networks = _read(record)
        if fingerprint == _fingerprint(key_file, record) and os.access(record.parent, os.W_OK):
            return networks
    return None


def listed_networks(key_file: Path) -> list[bytes] | None:
    """Return the ids in a key's record, even if that may be out of date; None if it has none."""
    with suppress(OSError, ValueError):
        return _read(_record_of(key_file))[1]
    return None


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
        if used_networks(key_file) is not None:
            record.unlink()


def _record_of(key_file: Path) -> Path:
    return Path(f"{key_file}.networks")


def _read(record: Path) -> tuple[str, list[bytes]]:
    """Return the fingerprint and the networks. Raises OSError and ValueError."""
    fingerprint, *networks = record.read_text("ascii").split()
    return fingerprint, [*map(bytes.fromhex, networks)]


def _fingerprint(key_file: Path, record: Path) -> str:
    """Without birth times, the key's ctime stands in, which a change of owner or mode alters."""
    key_status = key_file.stat()
    key_born_ns = birth_ns(key_file) or key_status.st_ctime_ns
    facts = key_status.st_ino, key_born_ns, record.stat().st_ino, birth_ns(record)
    return sha256(str(facts).encode()).hexdigest()
