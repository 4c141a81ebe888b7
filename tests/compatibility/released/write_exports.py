"""Writes cursor files and backups, with the release's commands, from the stores in its folder.

``freeze.py`` runs it with the release's code, after the writers of those stores.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from compatibility.released.stores import load_store, unpack
from compatibility.released.write import IDS, command, write_json, write_tar

SELECTIONS = {"all": (), "member": ("--member", IDS["dave"].hex())}
"""The options of the export that each cursor file belongs to. Dave's key has replaced another."""

BACKED_UP = "archive", "continued"


def write_cursors(folder: Path, scratch: Path) -> None:
    """Export all but the last trade in LOTS, and record what the release would export next."""
    released = load_store(folder / "revised.db.gz", scratch)
    *_, last = released.recorded["terms_and_ledgers"]["markets"]["LOTS"]["ledger"]["trades"]
    following = {}
    for name, options in SELECTIONS.items():
        cursors = scratch / f"{name}.cursors"
        export = "trades", released.store, *options, "--cursors", cursors
        command(*export, "--before", last["time"].replace(" ", "T"))
        shutil.copy(cursors, folder)
        following[name] = command(*export).splitlines()
    write_json(folder / "cursors.json", following)


def write_backups(folder: Path, scratch: Path) -> None:
    """Write one archive, with a backup folder named after each store."""
    for name in BACKED_UP:
        released = load_store(folder / f"{name}.db.gz", scratch)
        for earlier in folder.glob(f"{name}.db.until-*.gz"):
            unpack(earlier, scratch)
        command("backup", released.store, scratch / name)
    write_tar(folder / "backups.tar.gz", [scratch / name for name in BACKED_UP])
