"""Session fixtures of the crash tests: the fault-injection library and the fork server."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from crash.faulty_io import build, why_impossible
from crash.fork_server import ForkServer
from crash.scratch import scratch
from crash.scripted import Stage


@pytest.fixture(scope="session")
def folder() -> Iterator[Path]:
    """The scratch folder for all files of the session."""
    with scratch() as folder:
        yield folder


@pytest.fixture(scope="session")
def library(folder: Path) -> Path:
    """The compiled fault-injection library, for ``LD_PRELOAD``."""
    impossible = why_impossible()
    if impossible is not None:
        pytest.skip(impossible)
    return build(folder)


@pytest.fixture(scope="session")
def server(library: Path) -> Iterator[ForkServer]:
    """A fork server whose processes have the fault-injection library preloaded."""
    with ForkServer(library) as server:
        yield server


@pytest.fixture(scope="session")
def stage(server: ForkServer, folder: Path) -> Stage:
    """The runner for scripted faults."""
    return Stage(server, folder)
