"""Python interface to the disk fault-injection library, ``faulty_io.c``.

``build`` compiles the library. A process that has it in ``LD_PRELOAD`` calls ``FaultyDisk.arm``
with a folder and a ``Fault``. Calls that modify files in that folder are numbered from 1, and the
fault selects one by number. Other files are neither affected nor counted.
"""

import ctypes
import errno
import os
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

SOURCE = Path(__file__).with_name("faulty_io.c")

WRITE, SYNC, TRUNCATE, UNLINK, RENAME, READ, DEATH = 1, 2, 4, 8, 16, 32, 128
CHANGES = WRITE | SYNC | TRUNCATE | UNLINK | RENAME
KIND_NAMES = {
    WRITE: "write",
    SYNC: "sync",
    TRUNCATE: "truncate",
    UNLINK: "unlink",
    RENAME: "rename",
}

ACTIONS = ("nothing", "kill-before", "kill-inside", "kill-after", "fail", "fail-short")
"""The fault actions, in the order of ``enum fault`` in the C source."""

NO_SPACE = errno.ENOSPC
BROKEN = errno.EIO


@dataclass(frozen=True)
class Fault:
    """A fault to inject at disk call number ``at``, counting only calls of these ``kinds``.

    With ``lasting``, the action also applies to all later calls, until the disk is healed.
    """

    action: str = "nothing"
    at: int = 0
    error: int = BROKEN
    lasting: bool = False
    kinds: int = CHANGES

    def __str__(self) -> str:
        if self.action == "nothing":
            return "no fault"
        if self.action.startswith("kill"):
            return f"{self.action} call {self.at}"
        lasts = " and later" if self.lasting else ""
        return f"{errno.errorcode[self.error]} ({self.action}) at call {self.at}{lasts}"


def unsupported_reason() -> str | None:
    """Return why the library cannot be built on this machine, or None if it can."""
    if sys.platform != "linux":
        return "disk fault injection requires Linux"
    if _compiler() is None:
        return "disk fault injection requires a C compiler (cc or gcc)"
    return None


def build(folder: Path) -> Path:
    """Compile the library into ``folder``, and return its path."""
    compiler = _compiler()
    assert compiler is not None, unsupported_reason()
    library = folder / "faulty_io.so"
    options = ["-O1", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-pthread"]
    command = [compiler, *options, "-o", str(library), str(SOURCE)]
    built = subprocess.run(command, capture_output=True, text=True, check=False)
    assert built.returncode == 0, f"{' '.join(command)}\n{built.stderr}"
    return library


def _compiler() -> str | None:
    return shutil.which("cc") or shutil.which("gcc")


class FaultyDisk:
    """A handle to the fault-injection library that is preloaded into this process."""

    def __init__(self) -> None:
        self._library = ctypes.CDLL(os.environ["LD_PRELOAD"])
        self._library.faulty_io_count.restype = ctypes.c_long
        self._library.faulty_io_failures.restype = ctypes.c_long

    def arm(self, folder: Path, fault: Fault, *, trace: Path | None = None) -> None:
        """Start counting changes in ``folder``, and schedule the fault.

        If ``trace`` is given, each change is appended to that file, for ``power_loss``.
        """
        descriptor = -1
        if trace is not None:
            descriptor = os.open(trace, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC)
        self._library.faulty_io_arm(
            os.fsencode(folder.resolve()),
            ACTIONS.index(fault.action),
            fault.kinds,
            ctypes.c_long(fault.at),
            fault.error,
            fault.lasting,
            descriptor,
        )

    def heal(self) -> None:
        """Stop injecting faults."""
        self._library.faulty_io_heal()

    @property
    def call_count(self) -> int:
        """The number of modifying disk calls since ``arm``."""
        return int(self._library.faulty_io_count())

    @property
    def failure_count(self) -> int:
        """The number of disk calls that failed with an injected error."""
        return int(self._library.faulty_io_failures())
