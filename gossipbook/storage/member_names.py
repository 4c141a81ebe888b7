"""A cache of the members' names from the network file, in the file ``STORE.members``.

Commands that read a stopped peer's files need this cache: they are not given the network file, and
the store holds the genesis without names. Each line has a key in hex and a name. The cache needs no
backup, because a peer restores it whenever it starts with a genesis that has names.
"""

import logging
import re
from collections.abc import Mapping
from pathlib import Path

from gossipbook.genesis.member_names import is_member_name, name_key
from gossipbook.identity import PeerId
from gossipbook.util.disk import remove_drafts, write_file
from gossipbook.util.text import decode_leniently

_LINE = re.compile(r"^([0-9a-f]{64}) (.+?)\r?\n", re.MULTILINE)
_MAX_FILE_BYTES = 16 << 20  # 65,536 members take at most 12.7 MB

log = logging.getLogger("gossipbook.storage")


def save_names(store: Path, names: Mapping[PeerId, str]) -> None:
    """Add members' names to the store's name cache. The caller must hold the store's lock. A
    failure to write is logged, not raised.
    """
    known = load_member_names(store)
    if (merged := renamed(known, names)) == known:
        return
    path = _path(store)
    text = "".join(f"{key.hex()} {name}\n" for key, name in merged.items())
    remove_drafts(path)
    try:
        write_file(path, text, replace=True, private=not path.exists())
    except OSError as error:
        log.warning("%s cannot be written, so exports may lack members' names: %s", path, error)


def load_member_names(store: Path) -> dict[PeerId, str]:
    """Return the cached member names by public key. Corrupt lines are skipped, and an unreadable
    file gives an empty result and a warning.
    """
    try:
        with open(_path(store), "rb") as file:
            text = decode_leniently(file.read(_MAX_FILE_BYTES))
    except FileNotFoundError:
        return {}
    except OSError as error:
        log.warning("%s cannot be read, so members' names are missing: %s", _path(store), error)
        return {}
    rows = _LINE.findall(text)
    return {PeerId(bytes.fromhex(key)): name for key, name in rows if is_member_name(name)}


def renamed(old: Mapping[PeerId, str], new: Mapping[PeerId, str]) -> dict[PeerId, str]:
    """Merge two mappings from key to member name. An old item is dropped if ``new`` has the same
    key or the same name.
    """
    taken = {name_key(name) for name in new.values()}
    return {**{key: name for key, name in old.items() if name_key(name) not in taken}, **new}


def _path(store: Path) -> Path:
    return Path(f"{store}.members")
