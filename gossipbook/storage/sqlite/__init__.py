"""The SQLite store: ``store.py`` is the asynchronous interface, ``database.py`` writes the file."""

from gossipbook.storage.sqlite.store import SqliteStore

__all__ = ["SqliteStore"]
