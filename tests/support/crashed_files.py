"""SQLite files as a crash leaves them, and as other programs rewrite them."""

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

from support.store_files import PAGE_BYTES, overwrite


def interrupt_write(ledger: Path) -> None:
    """Leave the ledger file with a torn page, and with the journal that undoes the write."""
    files = [ledger, Path(f"{ledger}-journal")]
    with closing(sqlite3.connect(ledger, isolation_level=None)) as connection:
        connection.executescript(
            "PRAGMA cache_size = 1; BEGIN; UPDATE blocks SET data = randomblob(60000);"
        )
        crashed = [path.read_bytes() for path in files]
    for path, content in zip(files, crashed, strict=True):
        path.write_bytes(content)
    journal = crashed[1]
    first_record = int.from_bytes(journal[20:24], "big")
    torn_page = int.from_bytes(journal[first_record : first_record + 4], "big")
    overwrite(ledger, (torn_page - 1) * PAGE_BYTES, bytes(PAGE_BYTES))


def rewrite(path: Path, how: str) -> None:
    """Rewrite a database in one of the ``REWRITES``. Its rows stay the same."""
    if how in _SCRIPTS:
        with closing(sqlite3.connect(path, isolation_level=None)) as connection:
            connection.executescript(_SCRIPTS[how])
        return
    fresh = path.with_name("reloaded")
    with closing(sqlite3.connect(fresh)) as empty:
        empty.execute("PRAGMA user_version = 0")
    if how == "reserved bytes":  # as the sqlite3 command of macOS does
        page = bytearray(fresh.read_bytes())
        page[20], page[105:107] = 12, (len(page) - 12).to_bytes(2, "big")
        fresh.write_bytes(page)
    with closing(sqlite3.connect(path)) as old, closing(sqlite3.connect(fresh)) as new:
        new.executescript("\n".join(old.iterdump()))
    shutil.move(fresh, path)


_SCRIPTS = {
    "vacuum": "VACUUM; ANALYZE",
    "small pages": "PRAGMA journal_mode = DELETE; PRAGMA page_size = 1024; VACUUM",
    "large pages": "PRAGMA journal_mode = DELETE; PRAGMA page_size = 65536; VACUUM",
    "auto-vacuum": "PRAGMA auto_vacuum = FULL; VACUUM",
    "write-ahead log": "PRAGMA journal_mode = WAL",
}
REWRITES = [*_SCRIPTS, "dump", "reserved bytes"]
