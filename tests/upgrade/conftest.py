"""Fixtures that extract release 0.3 from git's history."""

import shutil
import subprocess
from types import ModuleType

import pytest
from e2e.machines import TODAY
from upgrade.mixed_network import COMMIT, import_release


@pytest.fixture(scope="session")
def commit() -> str:
    """The commit of 0.3. Skips the test if it cannot be extracted."""
    exists = ["git", "cat-file", "-e", f"{COMMIT}^{{commit}}"]
    if not shutil.which("git") or subprocess.run(exists, cwd=TODAY, check=False).returncode:
        pytest.skip(f"0.3 is commit {COMMIT}, which needs git and the project's history")
    return COMMIT


@pytest.fixture(scope="session")
def old(commit: str, tmp_path_factory: pytest.TempPathFactory) -> ModuleType:
    """The package of 0.3."""
    return import_release(tmp_path_factory.mktemp("release") / commit)
