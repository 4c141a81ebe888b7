"""POSIX access control lists (ACLs), in the form in which Linux stores them."""

import os
import struct

import pytest

ACCESS, DEFAULT = "system.posix_acl_access", "system.posix_acl_default"

_NO_ID = 0xFFFFFFFF
_ENTRIES = (  # (tag, rights, id), for a file with mode 0600 after `setfacl -m u:4711:r`
    (0x01, 6, _NO_ID),  # the owner
    (0x02, 4, 4711),  # the auditor
    (0x04, 0, _NO_ID),  # the group
    (0x10, 4, _NO_ID),  # the mask
    (0x20, 0, _NO_ID),  # everybody else
)
AUDITOR_READS = struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *row) for row in _ENTRIES)


def let_auditor_read(path, kind=ACCESS):
    """Give a file or folder the ACL ``AUDITOR_READS``, or skip the test if that is impossible."""
    try:
        os.setxattr(path, kind, AUDITOR_READS)
    except AttributeError, OSError:
        pytest.skip("needs a file system with POSIX ACLs")


def acl_of(path):
    """Return a file's ACL, or None."""
    return os.getxattr(path, ACCESS) if ACCESS in os.listxattr(path) else None
