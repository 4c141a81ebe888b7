"""Members that run `gossipbook start` or `join`, each in a process with a JSON prompt."""

import json
import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from gossipbook.cli.demo.processes import PeerProcess

ROOT = Path(__file__).resolve().parents[2]


class Member(PeerProcess):
    """A member whose folder and log are in ``directory``. Its command line follows ``prefix``."""

    def __init__(self, name: str, directory: Path, prefix: Sequence[str] = ()) -> None:
        folder = directory / name
        super().__init__(
            name, network=folder / "market.network", key=folder / "me.key", store=folder / "me.db"
        )
        self.log = directory / f"{name}.log"
        self._directory, self._prefix = directory, prefix

    def run(self, *words: str) -> None:
        """Start `gossipbook WORDS --as NAME`, without waiting for its prompt."""
        command = [sys.executable, "-m", "gossipbook", *words, "--as", self.name, "--json"]
        with self.log.open("ab") as log:
            self._log_begin = log.tell()
            self.process = subprocess.Popen(
                [*self._prefix, *command],
                cwd=self._directory,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                env={**os.environ, "PYTHONPATH": str(ROOT)},
            )

    def read_invitation(self) -> str:
        """Return the invitation that `start` prints first."""
        assert self.process.stdout is not None
        if not (line := self.process.stdout.readline()):
            raise self._failure()
        return str(json.loads(line)["invitation"])
