"""The start of one run's process, in a directory with a copy of its code and inputs.

Dask workers receive this module and may lack gossipbook, so it uses only the standard library.
"""

from __future__ import annotations

import io
import json
import os
import shutil
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from subprocess import PIPE, Popen
from time import time
from typing import Any
from zipfile import ZipFile

SHARED = "gossipbook/", "bench/worlds/", "bench/__init__.py"


def measure(archive: bytes, digest: str, request: str) -> dict[str, Any]:
    """Unpack the code, execute the request in a new process, and return the result."""
    folder = _unpacked(archive, digest)
    path = os.pathsep.join(filter(None, [str(folder), os.environ.get("PYTHONPATH")]))
    variables = {"PYTHONPATH": path, "PYTHONDONTWRITEBYTECODE": "", "PYTHONHASHSEED": "0"}
    command = [sys.executable, "-m", "gossipbook.experiments.worlds"]
    # Each run gets its own copy of the user's files, so that nothing it writes reaches another run.
    with tempfile.TemporaryDirectory() as own, ZipFile(io.BytesIO(archive)) as files:
        files.extractall(own, [name for name in files.namelist() if not name.startswith(SHARED)])
        with Popen(command, cwd=own, env=os.environ | variables, stdin=PIPE, stdout=PIPE) as child:
            assert child.stdin is not None and child.stdout is not None
            child.stdin.write(f"{request}\n".encode())
            child.stdin.flush()  # stdin stays open, so the child exits when this process does
            output = child.stdout.read()
    if not output:
        remedy = f"see its stderr, and check that {sys.executable} has gossipbook's dependencies"
        return {"error": f"the run exited with status {child.returncode} and no result; {remedy}"}
    answer: dict[str, Any] = json.loads(output)
    return answer


def _unpacked(archive: bytes, digest: str) -> Path:
    """Return a temporary directory with the unpacked code. Later runs reuse the directory,
    including the compiled bytecode.
    """
    # Windows has no user ids, but each user has a separate temporary directory.
    user = os.getuid() if hasattr(os, "getuid") else None
    name = f"gossipbook-bench-{user}-"
    folder = Path(tempfile.gettempdir()) / f"{name}{digest}"
    if not folder.exists():
        for old in folder.parent.glob(f"{name}*"):
            with suppress(OSError):  # another run may be deleting it
                if time() - old.stat().st_mtime > 86_400:  # unused for a day
                    shutil.rmtree(old)
        with ZipFile(io.BytesIO(archive)) as files:
            fresh = Path(tempfile.mkdtemp(prefix=name, dir=folder.parent))
            files.extractall(fresh)
        try:
            fresh.rename(folder)
        except OSError:  # another run unpacked the code first
            shutil.rmtree(fresh)
    if user is not None and folder.stat().st_uid != user:
        raise PermissionError(f"{folder} belongs to another user; set TMPDIR to your own folder")
    os.utime(folder)
    return folder
