"""The SQLite store: ``store.py`` is its asynchronous interface, ``database.py`` its file."""

from gossipbook.storage.sqlite.store import SqliteStore

__all__ = ["SqliteStore"]
