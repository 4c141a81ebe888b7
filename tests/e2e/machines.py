"""The computers of a few friends, each with a `gossipbook peer` process, as a person would run it.

A machine keeps its key, its disk, its port and its clock when its process ends. All of them can be
lost or be wrong. The process runs any version of the program, from the folder with its source.

    club/               one folder for all
      alice/me.key      the key
      alice/disk/me.db  the store; the disk can be lost, or be small
      alice/clock       how many seconds its clock is ahead
      alice.log         what the process has logged
"""

from __future__ import annotations

import os
import signal
import struct
import subprocess
import sys
from pathlib import Path
from typing import Any, TypeAlias

import trio
from e2e.proxy import FaultProxy

import gossipbook as gb
from gossipbook.cli.demo.processes import PeerProcess, ProcessFailed

Answer: TypeAlias = dict[str, Any]

TODAY = Path(__file__).parent.parent.parent
PATIENCE_S = 60.0

LAUNCHER = """
import mmap, struct, sys, time
with open(sys.argv.pop(1), "rb") as file:
    ahead = mmap.mmap(file.fileno(), 8, access=mmap.ACCESS_READ)
import gossipbook.peer.peer as peer
peer.default_clock = lambda: lambda: time.time() + struct.unpack("d", ahead[:8])[0]
from gossipbook.__main__ import main
main()
"""


class Machine:
    """One friend's computer, behind a proxy through which all others dial it."""

    def __init__(self, folder: Path, proxy: FaultProxy, software: Path = TODAY) -> None:
        """``software``: the folder with the source of the version that runs here."""
        self.name = proxy.name
        self.proxy = proxy
        self.software = software
        self.home = folder / self.name
        self.disk = self.home / "disk"
        self.disk.mkdir(parents=True)
        self.key = self.home / "me.key"
        self.store = self.disk / "me.db"
        self.network = self.home / "club.network"
        self.log = folder / f"{self.name}.log"
        self.clock = self.home / "clock"
        self.clock.write_bytes(struct.pack("d", 0.0))
        self.peer = PeerProcess(self.name, network=self.network, key=self.key, store=self.store)
        # -P: the source in the working directory must not take the place of ``software``
        self.peer.program = [sys.executable, "-P", "-c", LAUNCHER, str(self.clock)]
        self.peer.log = self.log
        self.runs = False
        self._asking = trio.Lock()

    def set_clock(self, ahead_s: float) -> None:
        """From now on the process sees a clock that is so much ahead."""
        with self.clock.open("r+b") as file:
            file.write(struct.pack("d", ahead_s))

    async def start(self, *options: str) -> None:
        """Start the peer; returns once its prompt answers. Raises ProcessFailed with its log."""
        assert not self.runs, f"{self.name} runs"
        self.peer.environment = self._environment
        where = "--listen", self.proxy.target_address, "--advertise", self.proxy.address
        async with self._asking:  # so the log of a start that fails comes here, not to a trader
            self.peer.start(*where, *options)
            self.runs = True
            await self._answer("whoami")

    async def ask(self, line: str) -> Answer:
        """The answer to a command. Raises UsageError if it is refused, and ProcessFailed."""
        async with self._asking:
            if not self.runs:
                raise ProcessFailed(f"{self.name} does not run")
            return await self._answer(line)

    async def _answer(self, line: str) -> Answer:
        try:
            return await in_thread(self.peer.ask, line)
        except ProcessFailed:
            self.runs = False
            raise

    async def kill(self) -> None:
        """SIGKILL; returns when it is gone."""
        if self.runs:
            self.signal(signal.SIGKILL)  # it may be asked something
            async with self._asking:
                self.runs = False
                await in_thread(self.peer.kill)

    async def stop(self) -> None:
        """Let it say goodbye."""
        async with self._asking:
            if self.runs:
                self.runs = False
                await in_thread(self.peer.leave)

    def signal(self, number: signal.Signals) -> None:
        self.peer.process.send_signal(number)

    async def command(self, *words: str) -> str:
        """What `gossipbook WORDS` prints here, on stdout. Raises UsageError."""
        ended = await trio.run_process(
            [sys.executable, "-m", "gossipbook", *words],
            capture_stdout=True,
            capture_stderr=True,
            check=False,
            cwd=self.home,
            env=self._environment,
        )
        if ended.returncode:
            raise gb.UsageError(ended.stderr.decode().strip())
        return ended.stdout.decode().strip()

    @property
    def _environment(self) -> dict[str, str]:
        return {**os.environ, "PYTHONPATH": str(self.software)}

    def lose_disk(self) -> None:
        """Put an empty one in its place."""
        for file in self.disk.iterdir():
            file.unlink()


async def in_thread(call: Any, *arguments: Any) -> Any:
    """Call to the end, also if the caller is cancelled: a prompt's answers come in turn."""
    with trio.fail_after(PATIENCE_S, shield=True):
        return await trio.to_thread.run_sync(call, *arguments, abandon_on_cancel=True)


def source_of(commit: str, folder: Path) -> Path:
    """The folder with the program as it was at a commit."""
    archive = ["git", "archive", commit, "gossipbook"]
    source = subprocess.run(archive, cwd=TODAY, stdout=subprocess.PIPE, check=True).stdout
    folder.mkdir()
    subprocess.run(["tar", "x", "-C", folder], input=source, check=True)
    return folder
