"""Names for members that the genesis does not name, in a file beside the store: ``STORE.names``.

It is a TOML with the same table as the one that describes a network::

    [members]
    "dave" = "ca93ac1705187071d67b83c7ff0efe8108e8ec4530575d7726879333dbdabe7c"
"""

import json
import logging
import os
from collections.abc import Mapping
from pathlib import Path

import gossipbook as gb
from gossipbook.cli.common.genesis_toml import peer_id, read_table
from gossipbook.peer_view import PeerView

log = logging.getLogger("gossipbook.peer")


def load_names(peer: PeerView, store: str) -> None:
    """Add the names beside the store to those of the genesis. If they are unusable, the log
    says so, and the peer starts without them."""
    try:
        names = read_names(store)
        require_free(peer, names)
        peer.names.update(names)
    except gb.UsageError as error:
        log.warning("members keep the names that they had: %s", error)


def give_name(peer: PeerView, store: str, key: gb.PeerId, name: str) -> None:
    """Call a key by this name from now on, and after a restart if there is a store in a file.

    A key that has ended gives up its name, and is then called as in "carol.ed4928c6".

    Raises UsageError for an invalid name, for another member's name, and if the file beside the
    store cannot be read or written.
    """
    named = check({name: key})
    for old, known in peer.names.items():
        if known.lower() == name.lower() and old != key and peer.replica.is_closed(old):
            named |= check({f"{known[:23]}.{old.hex()[:8]}": old})
    require_free(peer, named)
    if store:
        write_names(store, read_names(store) | named)
    peer.names.update(named)


def read_names(store: str) -> dict[gb.PeerId, str]:
    """The names beside the store; none if there is no file. Raises UsageError."""
    path = names_file(store)
    try:
        members = read_table(path).get("members")
        if not isinstance(members, dict):
            raise gb.UsageError('write [members] and below it dave = "ID"')
        return check({name: peer_id(digits) for name, digits in members.items()})
    except FileNotFoundError:
        return {}
    except (OSError, ValueError) as error:  # a UsageError, and what is no TOML, are ValueErrors
        raise gb.UsageError(f"{path}: {error}; mend the file, or remove it") from None


def write_names(store: str, names: Mapping[gb.PeerId, str]) -> None:
    path = names_file(store)
    lines = [f'{json.dumps(name)} = "{key.hex()}"\n' for key, name in names.items()]
    beside = path.with_name(f"{path.name}.new")
    try:
        beside.write_text("".join(["[members]\n", *lines]), "utf-8")
        os.replace(beside, path)
    except OSError as error:
        raise gb.UsageError(f"{path} cannot be written: {error.strerror}") from None


def require_free(peer: PeerView, names: Mapping[gb.PeerId, str]) -> None:
    """Raises UsageError if another member has one of these names."""
    taken = {known.lower(): key for key, known in peer.names.items() if key not in names}
    for key, name in names.items():
        if (other := taken.get(name.lower(), key)) != key:
            raise gb.UsageError(f"{name} is the name of {other.hex()}; choose another")


def names_file(store: str) -> Path:
    return Path(f"{store}.names")


def check(members: Mapping[str, bytes]) -> dict[gb.PeerId, str]:
    """The names by key, as a genesis would take them. Raises UsageError."""
    if not members:
        return {}
    return dict(gb.Genesis("names", [gb.Market("NONE")], members).names)
