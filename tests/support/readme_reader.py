"""A reader of the README, who begins in a fresh checkout, with nothing but Python."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from support.installed import PINNED
from support.programs import ROOT

SHOW_SHELL = "import json, os; print(json.dumps([os.getcwd(), dict(os.environ)]))"


class Reader:
    """Pastes commands as they are printed. Nothing of the tests' own environment is importable."""

    def __init__(self, folder: Path) -> None:
        self.checkout = folder / "gossipbook"
        _copy_checkout(self.checkout)
        self.folder = self.checkout
        """The shell's current folder."""
        self.environment = PINNED | {
            "PATH": os.pathsep.join([os.path.dirname(sys.executable), os.defpath]),
            # A reader is not in CI, where Hypothesis would choose another profile.
            "PYTEST_ADDOPTS": "--hypothesis-profile=default --hypothesis-seed=0",
        }

    def run(self, command: str, *, status: int = 0) -> str:
        """Run a command in a shell, check its exit status, and return its output."""
        done = subprocess.run(
            command,
            shell=True,
            cwd=self.folder,
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=600,
        )
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout

    def enter(self, command: str) -> None:
        """Run a command that changes the shell's folder or variables, and keep those."""
        shown = self.run(f"{command} && python3 -c '{SHOW_SHELL}'")
        folder, self.environment = json.loads(shown)
        self.folder = Path(folder)

    def save(self, name: str, text: str) -> None:
        (self.folder / name).write_text(text)

    def files_that_git_would_add(self) -> set[str]:
        listing = ["git", "ls-files", "--others", "--exclude-standard"]
        return {*subprocess.check_output(listing, cwd=self.checkout, text=True).splitlines()}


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
