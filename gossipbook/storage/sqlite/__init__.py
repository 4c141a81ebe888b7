"""The SQLite store: a peer's logs in one file, and its ledger in another.

Modules, in reading order::

    the asynchronous store       store.py, worker.py
    tables, writes and reads     schema.py, database.py, reader.py
    files and consistent copies  files.py, snapshot.py, archive.py
    the ledger                   ledger_file.py
    the cache for a quick start  cache_file.py, cached_rows.py
    reading corrupt files        salvage.py, ledger_salvage.py

This file imports none of them. Two threads could otherwise deadlock on the import locks.
"""
