"""Turns off SQLite's defensive mode, in which Apple's library opens every connection. That mode
silently ignores ``PRAGMA writable_schema``, without which a malformed file cannot be salvaged.
"""

import ctypes
import sqlite3
import sys
from contextlib import suppress

_DBCONFIG_DEFENSIVE = 1010


def leave_defensive_mode(connection: sqlite3.Connection) -> None:
    """Turn the mode off for an open connection."""
    if sys.version_info >= (3, 12):
        connection.setconfig(_DBCONFIG_DEFENSIVE, False)
    elif sys.implementation.name == "cpython":
        with suppress(AttributeError, OSError):  # a library that is built in is not Apple's
            _configure_through_c(connection)


def _configure_through_c(connection: sqlite3.Connection) -> None:
    """Do what ``setconfig`` does, which CPython 3.11 lacks. There, the first field of a connection
    is its SQLite handle.
    """
    import _sqlite3

    if not isinstance(connection, _sqlite3.Connection):  # a program has replaced the module
        return
    configure = ctypes.CDLL(_sqlite3.__file__).sqlite3_db_config
    configure.argtypes = ctypes.c_void_p, ctypes.c_int  # ARM Macs pass variadic ones differently
    handle = ctypes.c_void_p.from_address(id(connection) + object.__basicsize__)
    configure(handle, _DBCONFIG_DEFENSIVE, 0, None)
