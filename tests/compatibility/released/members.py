"""Members that run `gossipbook start` or `join`, each with any version of the package."""

import csv
import shutil
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from campaigns.e2e.namespaces import PATH, Namespace
from compatibility.released.stores import command

import gossipbook as gb
from bench.worlds._members import Member

IMPORTED = Path(gb.__file__).parents[1]
"""The source folder of the version that this process runs."""

TIMEOUT_S = 120


class Members(ExitStack):
    """The processes whose folders are in ``directory``. Leaving the block kills them.

    If ``isolated``, they share a network namespace that has only loopback, where fixed ports and
    stored addresses cannot be those of another program.
    """

    def __init__(self, directory: Path, *, isolated: bool = False) -> None:
        super().__init__()
        self.directory = directory
        self.running: dict[str, Member] = {}
        self._prefix: Sequence[str] = Namespace(self).prefix if isolated else ()
        self.callback(self._kill_all)

    def run(self, name: str, *words: str, software: Path = IMPORTED, prelude: str = "") -> Member:
        """Start `gossipbook WORDS --as NAME`, without waiting for its prompt. The process first
        runs the Python code ``prelude``.
        """
        path = str(software)
        if prelude:
            site = Path(self.enter_context(TemporaryDirectory()))
            (site / "sitecustomize.py").write_text(prelude)
            path += f":{site}"
        member = Member(name, self.directory, [*self._prefix, "env", f"PYTHONPATH={path}"])
        member.run(*words)
        self.running[name] = member
        return member

    def host(self, name: str, *options: str, software: Path = IMPORTED) -> str:
        """Run `gossipbook start`, which must trust its folder, and return the invitation."""
        member = self.run(name, "start", *options, software=software)
        first = member.ask("whoami")  # so that there is a line to read even without an invitation
        assert "invitation" in first, member.logged()
        member.process.stdout.readline()
        return first["invitation"]

    def fail(self, name: str, *words: str, software: Path = IMPORTED) -> str:
        """Run a command that must fail, and return its message."""
        member = self.run(name, *words, software=software)
        member.process.communicate(timeout=TIMEOUT_S)
        del self.running[name]
        assert member.process.returncode, member.logged()
        return member.logged()

    def stop(self, *names: str) -> None:
        for name in names:
            self.running.pop(name).leave()

    def _kill_all(self) -> None:
        for member in self.running.values():
            member.kill()

    def trade(self, seller: str, buyer: str, *, final_count: int) -> None:
        """Trade 1 at 100, and wait until every running member's ledger has this many trades."""
        self._until_all(lambda member: member.ask("status")["can_sign"])
        self.running[seller].ask("sell 1 100")
        self.running[buyer].ask("buy 1 100")
        self._until_all(lambda member: len(member.ask("ledger")["trades"]) == final_count)

    def _until_all(self, condition: Callable[[Member], bool]) -> None:
        for member in self.running.values():
            self.until(member, condition)

    def until(self, member: Member, condition: Callable[[Member], bool]) -> None:
        deadline_s = time.monotonic() + TIMEOUT_S
        while not condition(member):
            assert time.monotonic() < deadline_s, f"{member.name}: {member.logged()}"
            time.sleep(0.05)

    def positions(self, name: str) -> dict[str, int]:
        """Return the net quantities by member in the first export from this member's store."""
        folder = self.directory / name
        export = command("trades", folder / "me.db", "--net", "--cursors", folder / "cursors")
        return {row["member"]: int(row["quantity"]) for row in csv.DictReader(export.splitlines())}


def can_isolate() -> bool:
    """Return whether this machine lets us create a network namespace."""
    if not all(shutil.which(tool, path=PATH) for tool in ("unshare", "nsenter", "ip")):
        return False
    return subprocess.run(["unshare", "--net", "true"], capture_output=True).returncode == 0
