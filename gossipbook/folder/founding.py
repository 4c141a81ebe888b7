"""The founder's side of a member folder: creates a market, and decides how to resume it.

A founder signs without the double-sign check, unless the watermark casts doubt on her store.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from gossipbook.errors import StoreError, UsageError
from gossipbook.folder.held_store import HeldStore
from gossipbook.folder.member_folder import MemberFolder, write_atomically
from gossipbook.folder.saved_address import save_address
from gossipbook.folder.watermark import Watermark, keep_watermark, mark_new, mark_stopped
from gossipbook.genesis import Genesis, Market
from gossipbook.identity import Keypair
from gossipbook.peer.opening import open_peer
from gossipbook.peer.peer import Peer
from gossipbook.replica.stored import NEVER
from gossipbook.signing.first_state import FolderEvidence, FolderState
from gossipbook.storage.environment import condition_of
from gossipbook.storage.offline_peer import open_ledger
from gossipbook.util.disk import sync_folder

TICK_SIZE, LOT_SIZE = "0.01", "1"
MAX_OPEN_ORDERS = 10_000  # ample for a market maker, yet it stops a runaway bot
DEFAULT_MARKET = Market("DEMO", TICK_SIZE, LOT_SIZE, max_open_orders=MAX_OPEN_ORDERS)

ALL_MEMBERS = (
    "         have ALL members repeat their `join` command first: 20 s after the first has linked,",
    "         trades that only absent ones hold are contradicted",
)
LOST = (
    "recover  {store} is lost or incomplete, so this peer signs once members have restored its log",
    *ALL_MEMBERS,
    "         if it still waits, its last entries reached nobody: stop it, and delete {watermark}",
    "         if nobody ever joined, move {folder} away, and start again",
)
COPIED = (
    "recover  {folder} was copied or changed, so this peer signs once a member confirms its log",
    *ALL_MEMBERS,
    "         if no member can run, and this is surely the latest copy, start once with --alone",
    "         never start another copy of {folder} again: that would fork your log",
)


async def found(folder: MemberFolder, market: Market, name: str | None) -> Genesis:
    """Create a founder's folder, or whatever an interrupted call has left to do. Return the genesis
    that it holds. Raises UsageError if the folder is somebody else's, and StoreError.

    The store is initialized here, the only place that knows the key to be unused. From then on, a
    missing or empty store is a lost one.
    """
    new_genesis = partial(Genesis, market.symbol, [market])
    with folder.preparing(if_key_is_lost="the members can go on with `gossipbook continue`"):
        if not folder.key.exists():
            new_genesis({folder.member_name(name): Keypair.generate().peer_id})  # only validates
            folder.founding.touch()
        keypair, is_incomplete = folder.load_or_create_key(), folder.founding.exists()
        if is_incomplete and not folder.network.exists():
            genesis = new_genesis({folder.member_name(name): keypair.peer_id})
            write_atomically(folder.network, genesis._file_text())
        genesis = _load_own_genesis(folder, keypair)
    if is_incomplete:
        async with open_peer(genesis, keypair, store=folder.store, alone=True):
            pass
        with folder.explaining_errors():
            mark_new(folder)
            folder.founding.unlink(missing_ok=True)
            sync_folder(folder.path)
    return genesis


@dataclass(frozen=True, slots=True)
class Founder:
    """One start from a founder's complete folder."""

    folder: MemberFolder
    advice: Sequence[str]
    """Lines that explain why the peer must recover before it signs; empty if it need not."""
    alone: bool
    rejoin: bool

    @classmethod
    def examine(cls, folder: MemberFolder, *, alone: bool, rejoin: bool) -> "Founder":
        """Read the store, and decide how to start. Raises UsageError and StoreError."""
        with folder.explaining_errors():
            watermark = Watermark.read(folder)
            doubt = doubt_about(folder, watermark)
            if doubt is LOST and alone:
                raise UsageError(
                    f"{folder.store} is lost or incomplete, so --alone could fork your log; omit it"
                )
            if alone or not doubt:
                return cls(folder, (), alone=alone or not rejoin, rejoin=rejoin)
            replace(watermark, key_times=None).write(folder)
        paths = {"folder": folder.path, "store": folder.store, "watermark": folder.watermark}
        return cls(folder, [line.format(**paths) for line in doubt], alone=False, rejoin=True)

    @asynccontextmanager
    async def open_peer(
        self, genesis: Genesis, keypair: Keypair, *, store: HeldStore, **options: Any
    ) -> AsyncIterator[Peer]:
        """Run the peer as ``gossipbook.open_peer`` does, and keep the folder up to date."""
        options.update(alone=self.alone, rejoin=self.rejoin)
        if self.advice:
            log_length = Watermark.read(self.folder).log_length
            store.folder_evidence = FolderEvidence(FolderState.COPIED, log_length)
        try:
            async with (
                open_peer(genesis, keypair, store=store, **options) as peer,
                keep_watermark(peer, self.folder),
            ):
                save_address(self.folder, options["transport"], peer.address)
                yield peer
        finally:
            mark_stopped(self.folder)


def doubt_about(folder: MemberFolder, watermark: Watermark) -> Sequence[str]:
    """Return why the store may lack what the key has signed: ``LOST``, ``COPIED``, or nothing."""
    try:
        with open_ledger(folder.store) as opened:  # unlike `read_store`, it skips the archive
            stored = opened.peer.loaded
    except StoreError as error:
        if condition_of(error) is not None:  # such as a full disk, which says nothing of the store
            raise
        return LOST
    if stored.votes_from == NEVER or stored.own_suspect or stored.own_length < watermark.log_length:
        return LOST
    return () if watermark.matches(folder, stored) else COPIED


def _load_own_genesis(folder: MemberFolder, keypair: Keypair) -> Genesis:
    """Return the genesis of a founder's folder. Raises UsageError for a guest's folder."""
    if not folder.network.exists():
        raise UsageError(
            f"the network file {folder.network} is missing; copy it from any member's folder. If "
            f"{folder.path} is left from an attempt to join, use another name or directory"
        )
    genesis = Genesis.load(folder.network).origin
    if not genesis.is_member(keypair.peer_id):
        raise UsageError(
            f"{folder.path} is the folder of a guest of {genesis.name}; repeat `gossipbook join` "
            "(join_market) to return there, or start a market in another directory"
        )
    return genesis
