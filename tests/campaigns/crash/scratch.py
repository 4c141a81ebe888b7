"""Scratch folders for the crash tests, and preservation of the evidence of a violation.

The folders are in memory if the system supports it. ``power_loss`` models the effect of syncs, so a
real disk would only slow the tests down.
"""

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from campaigns.crash.trials import Violation

MEMORY = Path("/dev/shm")


@contextmanager
def scratch(where: Path | None = None) -> Iterator[Path]:
    """Yield a temporary folder: under ``where`` if given, and otherwise preferably in memory."""
    base = where or (MEMORY if MEMORY.is_dir() else None)
    with tempfile.TemporaryDirectory(prefix="gossipbook-crash-", dir=base) as folder:
        yield Path(folder)


@contextmanager
def keeping_evidence(folder: Path) -> Iterator[None]:
    """Copy the failing trial's files into ``folder`` if the ``with`` block raises Violation."""
    try:
        yield
    except Violation as violation:
        kept = Path(tempfile.mkdtemp(prefix="crash-violation-", dir=folder))
        shutil.copytree(violation.folder, kept, dirs_exist_ok=True)
        violation.add_note(f"the trial's store, journal and log are saved in {kept}")
        raise
