"""Backups: a consistent copy of a store and its companion files, also while the peer runs.

The store is copied before the ledger. A peer writes a ledger block before it prunes that block's
trades from the store, so each final trade is in at least one of the two copies.

The copies need no write-ahead log or journal. The folder gets its name only when it is complete and
verified.
"""

import os
import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from tempfile import mkdtemp

from gossipbook.errors import StoreError
from gossipbook.peer.offline.stored_peer import existing_store, open_copy
from gossipbook.storage.environment import explain
from gossipbook.storage.sqlite.archive import archive_files
from gossipbook.storage.sqlite.files import ledger_path
from gossipbook.storage.sqlite.ledger_file import LedgerFile
from gossipbook.storage.sqlite.snapshot import copy_database
from gossipbook.storage.sqlite.store import references_blocks
from gossipbook.util.disk import PRIVATE_MODE, sync_descriptor, sync_folder
from gossipbook.util.progress import Progress


class CorruptStore(StoreError):
    """The store or its ledger file is corrupt."""

    def __init__(self, problem: str) -> None:
        super().__init__(f"{problem}; start or restart its peer, which repairs it, and try again")


@contextmanager
def back_up(store: Path, folder: Path, *, progress: Progress | None = None) -> Iterator[Path]:
    """Copy the store, and yield the copy's path for further checks. If the block succeeds, the
    backup becomes ``folder``, readable only by this user. Raises StoreError. An error leaves
    nothing behind.
    """
    original = existing_store(store)
    if os.path.lexists(folder):
        raise StoreError(f"{folder} exists; name a new folder for each backup")
    try:
        folder.parent.mkdir(parents=True, exist_ok=True)
        unfinished = Path(mkdtemp(prefix=f"{folder.name}.unfinished-", dir=folder.parent))
        try:
            copy = unfinished.absolute() / original.name
            copy_database(original, copy)
            _copy_ledger(original, copy)
            _verify_and_mark(original, copy, progress)
            _copy_companions(store, original, copy)
            yield copy
            _protect_and_sync(unfinished)
            os.rename(unfinished, folder)
        except BaseException:
            shutil.rmtree(unfinished, ignore_errors=True)
            raise
        sync_folder(folder.parent)
    except (OSError, sqlite3.Error) as error:
        raise StoreError(f"{store} cannot be copied to {folder}: {explain(error)}") from error


def _verify_and_mark(store: Path, copy: Path, progress: Progress | None) -> None:
    with open_copy(copy, store, progress=progress) as (file, _):
        stored = file.read(packs=True)
        if not stored.damage:
            file.turn_into_backup(stored)
    if stored.damage:
        raise CorruptStore(f"{store} is corrupt ({stored.damage[0]})")
    if references_blocks(stored.checkpoint) and not ledger_path(copy).exists():
        raise CorruptStore(f"{ledger_path(store)} is missing")
    Path(f"{copy}.lock").unlink(missing_ok=True)


def _copy_ledger(store: Path, copy: Path) -> None:
    with closing(LedgerFile(ledger_path(store), repairs=False)) as ledger:
        ledger.copy_to(ledger_path(copy))
    if ledger.damage:
        raise CorruptStore(ledger.damage[0])


def _copy_companions(given: Path, store: Path, copy: Path) -> None:
    """Copy the archives and the names. A peer never changes these files in place."""
    for path in archive_files(store):
        shutil.copyfile(path, copy.with_name(path.name))
    # The prompt keeps its names next to the path that it was given, even if that is a link.
    for path in (Path(f"{store}.members"), Path(f"{store}.names"), Path(f"{given}.names")):
        with suppress(FileNotFoundError):
            shutil.copyfile(path, f"{copy}{path.suffix}")


def _protect_and_sync(folder: Path) -> None:
    for path in folder.iterdir():
        with suppress(OSError):  # some removable media have no permissions
            path.chmod(PRIVATE_MODE)  # a restore copies the files out of the private folder
        with open(path, "rb+") as file:
            sync_descriptor(file.fileno())
    sync_folder(folder)
