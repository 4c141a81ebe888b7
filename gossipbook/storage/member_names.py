"""A cache of the members' names from the network file, in the file ``STORE.members``.

A store holds the genesis without names, and commands that read a stopped peer's files are not given
the network file. Each line has a key in hex and a name. Every start with a named genesis restores
the file, so it needs no sync and no backup.
"""

import logging
import os
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from gossipbook.identity import PeerId

_LINE = re.compile(r"^([0-9a-f]{64}) ([A-Za-z0-9_.-]{1,32})\n", re.MULTILINE)

log = logging.getLogger("gossipbook.storage")


def save_names(store: Path, names: Mapping[PeerId, str]) -> None:
    """Add members' names to the store's name cache. The caller must hold the store's lock. A
    failure to write is logged, not raised.
    """
    known = load_member_names(store)
    if (merged := renamed(known, names)) == known:
        return
    path = _path(store)
    temporary = Path(f"{path}.new")
    try:
        temporary.write_text("".join(f"{key.hex()} {merged[key]}\n" for key in merged), "ascii")
        os.replace(temporary, path)
    except OSError as error:
        log.warning("%s cannot be written, so exports may lack members' names: %s", path, error)
        with suppress(OSError):
            temporary.unlink()


def load_member_names(store: Path) -> dict[PeerId, str]:
    """Return the cached member names by public key, skipping corrupt lines; empty if the file is
    unreadable.
    """
    try:
        text = _path(store).read_text("ascii", errors="replace")
    except OSError:
        return {}
    return {PeerId(bytes.fromhex(key)): name for key, name in _LINE.findall(text)}


def renamed(old: Mapping[PeerId, str], new: Mapping[PeerId, str]) -> dict[PeerId, str]:
    """Merge two tables of member names. An old name is dropped if the new table reuses its key or
    its name.
    """
    taken = {name.lower() for name in new.values()}
    return {**{key: name for key, name in old.items() if name.lower() not in taken}, **new}


def _path(store: Path) -> Path:
    return Path(f"{store}.members")
