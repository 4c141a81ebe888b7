"""The key and store of `gossipbook peer`: those of a NAME, or of ``--key`` and ``--store``.

A name's key and store are created together, so that a key without its store shows a loss. A key
from `gossipbook keygen` is older than its store, and needs its usage record to show that it is new.
"""

import os
from dataclasses import dataclass
from typing import Self

import click

import gossipbook as gb
from gossipbook.genesis.member_names import normalized_name
from gossipbook.peer.keys import creates_key
from gossipbook.transport.address import reject_invitation

NO_FILES = (
    "Begin with a name, as in `gossipbook peer ann --market TEA`, or give --key and --store. For "
    "final trades, run `gossipbook start`, or `gossipbook join INVITATION`."
)
FILE_SUFFIXES = (".key", ".db", ".network", ".toml")


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerFiles:
    """The paths of a peer's key and store."""

    key: str
    store: str
    name: str | None

    @property
    def is_named(self) -> bool:
        return self.name is not None

    @classmethod
    def of(cls, name: str | None, *, key: str | None, store: str | None) -> Self:
        """Return the files that the command line gives. Raises UsageError, also click's."""
        if name is None:
            if key is None or store is None:
                missing = "--key" if key is None else "--store"
                raise click.UsageError(f"Missing option '{missing}'. {NO_FILES}")
            return cls(key=key, store=store, name=None)
        reject_invitation(name, "run `gossipbook join INVITATION`")
        if key is not None or store is not None:
            raise click.UsageError(
                f"the name {name!r} stands for --key and --store; leave out one or the other"
            )
        if name.lower().endswith(FILE_SUFFIXES) or "/" in name or os.sep in name:
            raise click.UsageError(
                f"{name!r} is a file, and not a name; write `gossipbook peer ann` for ann.key and "
                "ann.db in this folder, or give files with --key, --store and --network"
            )
        name = normalized_name(name)
        return cls(key=f"{name}.key", store=f"{name}.db", name=name)

    def creates_key(self, genesis: gb.Genesis) -> bool:
        return self.is_named and creates_key(self.key, genesis)

    def key_for(self, genesis: gb.Genesis) -> gb.Keypair | str:
        """Return the key as ``open_peer`` takes it: its path, unless it is older than its store.

        Raises UsageError, and NotAMember if the network can never admit the key.
        """
        if self.creates_key(genesis):
            return self.key
        keypair = gb.Keypair.load(self.key)
        if not (genesis.is_member(keypair.peer_id) or genesis.witnesses):
            problem = f"{keypair.peer_id.hex()} is not a member of {genesis.name!r}"
            raise gb.NotAMember(
                f"{problem}; use a member's key, or a network file that lists this id"
            )
        is_listed = keypair.peer_id in (genesis.members or genesis.witnesses)
        return self.key if self.is_named and not is_listed else keypair
