"""Changes the metadata of a folder, as a container's entry point does."""

import os
import time

FILE_TICK_S = 0.011
"""File times advance in ticks of up to 10 ms, also in virtual time."""


def reset_permissions(folder):
    """Run `chown -R` and `chmod -R go=`, which give every file a new ctime."""
    time.sleep(FILE_TICK_S)
    for path in folder, *folder.iterdir():
        status = path.stat()
        os.chown(path, status.st_uid, status.st_gid)
        path.chmod(status.st_mode & 0o700)
