"""Which files a store's watermark watches (``final/watermark.py``), and where it is kept.

The watermark of ``ann.db`` is ``ann.watermark``. So it is not among the files ``ann.db*``, which
users delete, copy and restore together. That of a member's folder is the file ``watermark``, even
if a program opens the folder's store by its path.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from gossipbook.genesis import Genesis
from gossipbook.storage.interface import Store
from gossipbook.storage.sqlite.files import absolute, lock, unlock
from gossipbook.storage.sqlite.store import SqliteStore

FOLDER_KEY, FOLDER_NETWORK, FOLDER_STORE = "me.key", "market.network", "me.db"
"""The names of the main files in a member's folder."""


@dataclass(frozen=True, slots=True)
class WatchedFiles:
    """A store and its watermark."""

    store: Path
    watermark: Path
    key: Path | None = None
    """The key of a member's folder. Any other is not watched, since a container or a manager of
    secrets may write it anew for each start.
    """

    @classmethod
    def of_folder(cls, folder: Path) -> WatchedFiles:
        return cls(folder / FOLDER_STORE, folder / "watermark", folder / FOLDER_KEY)

    @classmethod
    def of_store(cls, path: Path) -> WatchedFiles:
        """Raises StoreError."""
        store = absolute(path)
        has_siblings = all(
            os.path.exists(path.parent / name) for name in (FOLDER_KEY, FOLDER_NETWORK)
        )
        if path.name == FOLDER_STORE and has_siblings:
            return cls.of_folder(path.parent.absolute())
        return cls(store, store.parent / f"{store.name.removesuffix('.db')}.watermark")

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Keep other peers from opening the store. Raises StoreError if one has it open."""
        lock_file = lock(absolute(self.store))
        try:
            yield
        finally:
            unlock(lock_file)


def files_to_watch(store: Store, genesis: Genesis) -> WatchedFiles | None:
    """Return the files of a store that needs a watermark. Raises StoreError."""
    if not isinstance(store, SqliteStore):
        return None
    files = WatchedFiles.of_store(store.path)
    # The store may be in a continuation that has added witnesses to the caller's genesis.
    may_have_witnesses = files.key is not None or os.path.exists(files.watermark)
    return files if genesis.witnesses or may_have_witnesses else None
