"""The watermark: what a founder's folder remembers about its store, outside the store.

A founder must be able to sign while no member is online, so her start skips the double-sign check.
That is safe only if her store is the one that she last ran with. The watermark shows that by the
files' times, which every copy and restore alters. It also has the length of her log, so that
a member with an old copy of it cannot end her recovery early.
"""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path

import trio

import gossipbook as gb
from gossipbook.cli.common.member_folder import MemberFolder, write_atomically
from gossipbook.replica.stored import NEVER

UPDATE_S = 1.0


@dataclass(frozen=True, slots=True)
class Watermark:
    """The content of the file. The default, as for a missing file, vouches for nothing."""

    key_times: str | None = None
    """The times of the key file; None until this folder's store is known to be complete."""
    store_times: str | None = None
    """The times of the stopped store; None while its peer runs, and after a crash."""
    log_length: int = 0
    """The length of the founder's log when she was last linked to a member."""

    @classmethod
    def read(cls, folder: MemberFolder) -> "Watermark":
        with suppress(FileNotFoundError, ValueError, TypeError):
            watermark = cls(**json.loads(folder.watermark.read_bytes()))
            if type(watermark.log_length) is int:
                return watermark
        return cls()

    def write(self, folder: MemberFolder) -> None:
        write_atomically(folder.watermark, json.dumps(asdict(self)) + "\n")

    def matches(self, folder: MemberFolder) -> bool:
        """Return whether the files are the ones with which the founder last ran."""
        is_same_store = self.store_times in (None, _times_of(folder.store))
        return is_same_store and self.key_times == _times_of(folder.key)


def mark_new(folder: MemberFolder) -> None:
    """Write the watermark of a folder that has just been founded."""
    Watermark(_times_of(folder.key), _times_of(folder.store)).write(folder)


def mark_stopped(folder: MemberFolder) -> None:
    """Record the times of the store after its peer has closed it."""
    with suppress(OSError):  # the next start then takes this stop for a crash
        replace(Watermark.read(folder), store_times=_times_of(folder.store)).write(folder)


@asynccontextmanager
async def keep_watermark(peer: gb.Peer, folder: MemberFolder) -> AsyncIterator[None]:
    """Keep the watermark up to date while the peer runs. It vouches for the store once the peer can
    sign and vote: from the start, or after its recovery.
    """
    was_linked = False

    def update() -> None:
        old = Watermark.read(folder)
        new = replace(old, store_times=None)
        protocol = peer.running
        if protocol.own.is_recovered and protocol.consensus.voting.votes_from != NEVER:
            length = peer.replica.head(peer.peer_id).length if was_linked else old.log_length
            new = Watermark(_times_of(folder.key), None, length)
        if new != old:
            with suppress(OSError):  # a full disk must not stop the peer; the next update retries
                new.write(folder)

    async def keep_updating() -> None:
        nonlocal was_linked
        while True:
            was_linked = bool(peer.peers())
            await trio.sleep(UPDATE_S)
            was_linked |= bool(peer.peers())
            update()

    update()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(keep_updating)
        yield
        nursery.cancel_scope.cancel()
    was_linked |= bool(peer.peers())
    update()


def _times_of(path: Path) -> str:
    """Return a file's ctime and mtime, or "" if it is missing. On Windows the ctime is the time of
    creation, which overwriting a file keeps.
    """
    try:
        status = path.stat()
    except FileNotFoundError:
        return ""
    return f"{status.st_ctime_ns} {status.st_mtime_ns}"
