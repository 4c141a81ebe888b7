"""A reader of the README, who stands in a fresh checkout with a new virtual environment."""

import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from support.installed import PINNED
from support.programs import ROOT


class Reader:
    """Pastes commands as they are printed. Nothing of the tests' own environment is importable."""

    def __init__(self, folder: Path) -> None:
        self.checkout = folder / "gossipbook"
        _copy_checkout(self.checkout)
        subprocess.run([sys.executable, "-m", "venv", self.checkout / ".venv"], check=True)
        self.environment = PINNED | {
            "PATH": os.pathsep.join([str(self.checkout / ".venv/bin"), os.defpath]),
            # A reader is not in CI, where Hypothesis would choose another profile.
            "PYTEST_ADDOPTS": "--hypothesis-profile=default --hypothesis-seed=0",
        }

    def run(self, command: str, *, status: int = 0) -> str:
        """Run a command to its end, check its exit status, and return its output."""
        done = subprocess.run(
            shlex.split(command),
            cwd=self.checkout,
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=600,
        )
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout

    def save(self, name: str, text: str) -> None:
        (self.checkout / name).write_text(text)

    def files_that_git_would_add(self) -> set[str]:
        return {*self.run("git ls-files --others --exclude-standard").splitlines()}


def _copy_checkout(copy: Path) -> None:
    """Copy the files that a clone would have, with their uncommitted changes."""
    listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard"]
    names = subprocess.check_output(listing, cwd=ROOT, text=True).splitlines()
    for name in names:
        if (ROOT / name).exists():
            (copy / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, copy / name)
    subprocess.run(["git", "init", "--quiet"], cwd=copy, check=True)
    subprocess.run(["git", "add", "--intent-to-add", "."], cwd=copy, check=True)
