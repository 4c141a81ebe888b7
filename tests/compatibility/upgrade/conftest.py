"""Fixtures that extract releases from git's history."""

import shutil
import subprocess
from collections.abc import Callable
from functools import cache
from types import ModuleType

import pytest
from campaigns.e2e.machines import TODAY
from compatibility.upgrade.mixed_network import RELEASES, import_release


@pytest.fixture(scope="session", autouse=True)
def history() -> None:
    """Skip the tests if the releases cannot be extracted."""
    for commit in RELEASES:
        exists = ["git", "cat-file", "-e", f"{commit}^{{commit}}"]
        if not shutil.which("git") or subprocess.run(exists, cwd=TODAY, check=False).returncode:
            pytest.skip(f"the release {commit} needs git and the project's history")


@pytest.fixture(scope="session")
def package_of(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], ModuleType]:
    """A function that returns the package of a commit, which is imported only once."""
    return cache(lambda commit: import_release(commit, tmp_path_factory.mktemp("release") / commit))


@pytest.fixture
def old(request: pytest.FixtureRequest, package_of: Callable[[str], ModuleType]) -> ModuleType:
    """The package of the commit that the test's module names as its ``RELEASE``."""
    return package_of(request.module.RELEASE)
