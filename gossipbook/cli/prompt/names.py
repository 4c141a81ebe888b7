"""Member names that are local to one peer, persisted in ``STORE.names``.

The file is TOML, with the same ``[members]`` table as a network's description::

    [members]
    "dave" = "ca93ac1705187071d67b83c7ff0efe8108e8ec4530575d7726879333dbdabe7c"
"""

import logging
from collections.abc import Mapping
from pathlib import Path

import tomli_w

import gossipbook as gb
from gossipbook.cli.common.genesis_toml import read_members
from gossipbook.genesis.member_names import name_key, normalized_name
from gossipbook.genesis.network import stored_names
from gossipbook.peer import inspection
from gossipbook.peer.core.view import PeerView
from gossipbook.replica.directory import with_suffix
from gossipbook.util.disk import write_file
from gossipbook.util.toml import read_table

log = logging.getLogger("gossipbook.peer")


def load_names(peer: PeerView, store: str) -> None:
    """Add the member names in ``STORE.names`` to the peer. Logs a warning if they are invalid."""
    try:
        names = read_names(store)
        require_free(peer, names)
        peer.names.update(names)
    except gb.UsageError as error:
        log.warning("the names file is ignored: %s", error)


def assign_name(peer: PeerView, store: str, key: gb.PeerId, name: str) -> None:
    """Assign a name to a key, and persist the name if the store is a file.

    A retired key that had this name is renamed, as in "carol.ed4928c6".

    Raises UsageError if the name is invalid or taken, or if the names file cannot be read or
    written.
    """
    name = normalized_name(name)
    named = stored_names({name: key})
    for other, known in peer.all_names.items():
        is_free = other in peer.keys_of(key) or inspection.is_retired(peer, other)
        if name_key(known) == name_key(name) and not is_free:
            raise gb.UsageError(f"{name} is the name of {other.hex()}; choose another")
    if peer.all_names.get(key) == name:
        return
    for old, known in peer.names.items():
        if name_key(known) == name_key(name) and old != key and inspection.is_retired(peer, old):
            named |= stored_names({with_suffix(known, old): old})
    require_free(peer, named)
    if store:
        write_names(store, read_names(store) | named)
    peer.names.update(named)


def read_names(store: str) -> dict[gb.PeerId, str]:
    """Return the names in ``STORE.names``; empty if the file is missing. Raises UsageError."""
    path = names_file(store)
    try:
        members = read_table(path).get("members")
        if not isinstance(members, dict):
            raise gb.UsageError('write [members] and below it dave = "ID"')
        return stored_names(read_members(members))
    except FileNotFoundError:
        return {}
    except (OSError, ValueError) as error:  # UsageError and decoding errors are ValueErrors
        raise gb.UsageError(f"{path}: {error}; fix the file, or remove it") from None


def write_names(store: str, names: Mapping[gb.PeerId, str]) -> None:
    path = names_file(store)
    members = {name: key.hex() for key, name in names.items()}
    text = tomli_w.dumps({"members": members})
    try:
        write_file(path, text, replace=True, private=not path.exists())
    except OSError as error:
        raise gb.UsageError(f"{path} cannot be written: {error.strerror}") from None


def require_free(peer: PeerView, names: Mapping[gb.PeerId, str]) -> None:
    """Raise UsageError if another member has one of these names."""
    taken = {name_key(known): key for key, known in peer.names.items() if key not in names}
    for key, name in names.items():
        if (other := taken.get(name_key(name), key)) != key:
            raise gb.UsageError(f"{name} is the name of {other.hex()}; choose another")


def names_file(store: str) -> Path:
    return Path(f"{store}.names")
