"""Failures of the environment: a full disk, a busy file, a missing permission, and the like.

Such a failure says nothing about a file's content, so it is never reported as corruption and never
starts a repair. This module recognizes it in the errors of the operating system and of SQLite.
"""

import errno
from typing import NamedTuple


class Condition(NamedTuple):
    """A state of the environment in which files cannot be used."""

    cause: str
    remedy: str
    is_transient: bool
    """Whether it may end without a change of the configuration."""


BUSY = Condition("another program is using the file", "try again when that has finished", True)
NO_ROOM = Condition("there is no room", "free some disk space", True)
SIZE_LIMIT = Condition("the limit on file sizes is reached", "raise it (ulimit -f)", False)
NO_LOCKS = Condition("the file system grants no lock", "use a local disk", False)
NO_PERMISSION = Condition(
    "permission is denied", "run as the owner of the files, or change their permissions", False
)
READ_ONLY = Condition(
    "the file or its folder is read-only", "use a place where this user can write", False
)
PROCESS_FILE_LIMIT = Condition("too many files are open", "raise the limit (ulimit -n)", False)
SYSTEM_FILE_LIMIT = Condition("too many files are open", "stop other programs", True)
CANNOT_OPEN = Condition(  # SQLite does not report why
    "a file cannot be opened",
    "check the permissions of the files and their folder, and the limit on open files (ulimit -n)",
    False,
)
NO_MEMORY = Condition("there is not enough memory", "free some, or raise the limit", True)

_BY_ERRNO = {
    errno.EWOULDBLOCK: BUSY,
    errno.ENOSPC: NO_ROOM,
    errno.EDQUOT: NO_ROOM,
    errno.EFBIG: SIZE_LIMIT,
    errno.ENOLCK: NO_LOCKS,
    errno.EACCES: NO_PERMISSION,
    errno.EPERM: NO_PERMISSION,
    errno.EROFS: READ_ONLY,
    errno.EMFILE: PROCESS_FILE_LIMIT,
    errno.ENFILE: SYSTEM_FILE_LIMIT,
    errno.ENOMEM: NO_MEMORY,
}

_BUSY_ON_WINDOWS = (32, 33)
"""ERROR_SHARING_VIOLATION and ERROR_LOCK_VIOLATION, whose ``errno`` is that of a missing
permission. Windows cannot replace or delete a file while another program has it open.
"""

_BY_SQLITE_NAME = {
    "SQLITE_BUSY": BUSY,
    "SQLITE_LOCKED": BUSY,
    "SQLITE_FULL": NO_ROOM,
    "SQLITE_IOERR_LOCK": NO_LOCKS,
    "SQLITE_IOERR_RDLOCK": NO_LOCKS,
    "SQLITE_CANTOPEN": CANNOT_OPEN,
    "SQLITE_PERM": NO_PERMISSION,
    "SQLITE_READONLY_ROLLBACK": BUSY,  # a writer has crashed during our read
    "SQLITE_READONLY": READ_ONLY,
    "SQLITE_IOERR_NOMEM": NO_MEMORY,
}
"""By the beginning of the error's name, which covers SQLite's extended codes."""


def condition_of(error: BaseException) -> Condition | None:
    """Return the condition that caused an error, directly or through ``__cause__``; None if the
    error has another cause, such as corruption or a failing disk.
    """
    if isinstance(error, MemoryError):
        return NO_MEMORY
    if isinstance(error, OSError):
        if getattr(error, "winerror", None) in _BUSY_ON_WINDOWS:
            return BUSY
        return _BY_ERRNO.get(error.errno or 0)
    for name, condition in _BY_SQLITE_NAME.items():
        if getattr(error, "sqlite_errorname", "").startswith(name):
            return condition
    return None if error.__cause__ is None else condition_of(error.__cause__)


def is_transient(error: BaseException) -> bool:
    """Return whether an error may go away by itself, like a lock or a full disk."""
    condition = condition_of(error)
    return condition is not None and condition.is_transient


def explain(error: BaseException) -> str:
    """Return the cause and the remedy of an error of the operating system or of SQLite."""
    condition = condition_of(error)
    if condition is None:
        return f"{error}; check the disk"
    detail = f" ({error})" if str(error) else ""
    return f"{condition.cause}{detail}; {condition.remedy}"
