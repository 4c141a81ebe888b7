"""Session fixtures of the crash tests: the fault-injection library and the fork server."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from campaigns.crash.faulty_io import build, unsupported_reason
from campaigns.crash.fork_server import ForkServer
from campaigns.crash.scratch import scratch
from campaigns.crash.scripted import ScriptRunner


@pytest.fixture(scope="session")
def folder() -> Iterator[Path]:
    """The scratch folder for all files of the session."""
    with scratch() as folder:
        yield folder


@pytest.fixture(scope="session")
def library(folder: Path) -> Path:
    """The compiled fault-injection library, for ``LD_PRELOAD``."""
    reason = unsupported_reason()
    if reason is not None:
        pytest.skip(reason)
    return build(folder)


@pytest.fixture(scope="session")
def server(library: Path) -> Iterator[ForkServer]:
    """A fork server whose processes have the fault-injection library preloaded."""
    with ForkServer(library) as server:
        yield server


@pytest.fixture(scope="session")
def runner(server: ForkServer, folder: Path) -> ScriptRunner:
    """The ``ScriptRunner`` that injects faults into the deterministic scripts."""
    return ScriptRunner(server, folder)
