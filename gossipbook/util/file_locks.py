"""Exclusive file locks, which the operating system releases when their process ends.

POSIX systems use ``flock``, as every release has, so that peers of different releases exclude each
other. Windows locks a range of bytes instead, which other processes then cannot read. The range
therefore lies behind the file's content.
"""

import sys

READABLE_BYTES = 32
"""How much of a locked file other processes can read on every system."""

if sys.platform == "win32":
    import ctypes
    import errno
    import msvcrt

    _ERROR_LOCK_VIOLATION = 33
    _RANGE = (READABLE_BYTES, 0, 1, 0)  # offset and length, each as its low and high 32 bits
    _kernel32 = ctypes.WinDLL("kernel32", use_last_error=True)  # msvcrt.locking loses the cause

    def lock_descriptor(descriptor: int) -> None:
        """Lock an open file without waiting. Raises BlockingIOError if it is locked already, and
        OSError for other failures.
        """
        if _kernel32.LockFile(_handle_of(descriptor), *_RANGE):
            return
        if (code := ctypes.get_last_error()) == _ERROR_LOCK_VIOLATION:
            raise BlockingIOError(errno.EWOULDBLOCK, "the file is locked")
        raise OSError(errno.ENOLCK, f"Windows error {code}")

    def unlock_descriptor(descriptor: int) -> None:
        """Release the lock of an open file. Raises OSError."""
        if not _kernel32.UnlockFile(_handle_of(descriptor), *_RANGE):
            raise ctypes.WinError(ctypes.get_last_error())

    def _handle_of(descriptor: int) -> ctypes.c_void_p:
        return ctypes.c_void_p(msvcrt.get_osfhandle(descriptor))

else:
    import fcntl

    def lock_descriptor(descriptor: int) -> None:
        """Lock an open file without waiting. Raises BlockingIOError if it is locked already, and
        OSError for other failures.
        """
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)

    def unlock_descriptor(descriptor: int) -> None:
        """Release the lock of an open file. Raises OSError."""
        fcntl.flock(descriptor, fcntl.LOCK_UN)
