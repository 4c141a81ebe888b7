"""Simulated hosts, each of which runs a real `gossipbook peer` process.

A machine's key, disk, port and clock outlive its process. A test can delete the key or the disk,
block the port, and skew the clock. The process runs any version, from a source folder.

    club/               shared by all machines
      alice/me.key      the key
      alice/disk/me.db  the store; the disk can be erased, or replaced by a small one
      alice/clock       the clock's offset, in seconds ahead
      alice.log         the process's log
"""

import os
import signal
import struct
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any, TypeAlias

import trio
from campaigns.e2e.proxy import FaultProxy
from support.tiny_windows import VARIABLE

import gossipbook as gb
from gossipbook.cli.demo.processes import PeerProcess, ProcessFailed

Answer: TypeAlias = dict[str, Any]

TODAY = Path(__file__).parents[3]
TIMEOUT_S = 60.0

LAUNCHER = """
import mmap, struct, sys, time
with open(sys.argv.pop(1), "rb") as file:
    ahead = mmap.mmap(file.fileno(), 8, access=mmap.ACCESS_READ)
from gossipbook import open_peer
opening = sys.modules[open_peer.__module__]  # the module differs between releases
opening.default_clock = lambda: lambda: time.time() + struct.unpack("d", ahead[:8])[0]
from gossipbook.__main__ import main
main()
"""
TINY_WINDOWS = f"""
import sys
sys.path.append({str(TODAY / "tests")!r})
from support.tiny_windows import inherit_tiny_windows
inherit_tiny_windows()
"""
"""Precedes the launcher of today's version, if this process has tiny windows for its children."""


class Machine:
    """One member's host, behind a proxy through which all other peers dial it."""

    def __init__(self, folder: Path, proxy: FaultProxy, software: Path = TODAY) -> None:
        """``software`` is the source folder of the version to run."""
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
        self.peer.log = self.log
        self.is_running = False
        self._prompt_lock = trio.Lock()

    def set_clock(self, ahead_s: float) -> None:
        """Set the process's clock this many seconds ahead of real time."""
        with self.clock.open("r+b") as file:
            file.write(struct.pack("d", ahead_s))

    async def start(self, *options: str) -> None:
        """Start the peer, and wait for its prompt. Raises ProcessFailed with its log."""
        assert not self.is_running, f"{self.name} is already running"
        self.peer.program, self.peer.environment = self._program, self._environment
        where = "--listen", self.proxy.target_address, "--advertise", self.proxy.address
        async with self._prompt_lock:  # so that a failed start raises here, and not in a trader
            self.peer.start(*where, *options)
            self.is_running = True
            await self._answer("whoami")

    async def ask(self, line: str) -> Answer:
        """Send a prompt command, and return its JSON response.

        Raises UsageError if the command is refused, and ProcessFailed if the process has exited.
        """
        async with self._prompt_lock:
            if not self.is_running:
                raise ProcessFailed(f"{self.name} is not running")
            return await self._answer(line)

    async def _answer(self, line: str) -> Answer:
        try:
            return await in_thread(self.peer.ask, line)
        except ProcessFailed:
            self.is_running = False
            raise

    async def kill(self) -> None:
        """Send SIGKILL, and wait until the process has exited."""
        if self.is_running:
            self.signal(signal.SIGKILL)  # before the lock, which a pending command may hold
            async with self._prompt_lock:
                self.is_running = False
                await in_thread(self.peer.kill)

    async def stop(self) -> None:
        """Shut the peer down cleanly."""
        async with self._prompt_lock:
            if self.is_running:
                self.is_running = False
                await in_thread(self.peer.leave)

    def signal(self, number: signal.Signals) -> None:
        self.peer.process.send_signal(number)

    async def command(self, *arguments: str) -> str:
        """Run `gossipbook ARGUMENTS` on this machine, and return its stdout. Raises UsageError."""
        result = await trio.run_process(
            [sys.executable, "-m", "gossipbook", *arguments],
            capture_stdout=True,
            capture_stderr=True,
            check=False,
            cwd=self.home,
            env=self._environment,
        )
        if result.returncode:
            raise gb.UsageError(result.stderr.decode().strip())
        return result.stdout.decode().strip()

    async def create_network(self, name: str, symbols: Iterable[str], terms: Answer) -> None:
        """Have this machine's software write its network file: an old one reads no newer format."""
        markets = f"[gb.Market(symbol) for symbol in {[*symbols]!r}]"
        genesis = f"gb.Genesis({name!r}, {markets}, **{terms!r})"
        program = f"import gossipbook as gb; {genesis}.save({str(self.network)!r})"
        await trio.run_process([sys.executable, "-P", "-c", program], env=self._environment)

    @property
    def _program(self) -> list[str]:
        is_tiny = VARIABLE in os.environ and self.software == TODAY
        launcher = TINY_WINDOWS + LAUNCHER if is_tiny else LAUNCHER
        # -P keeps the source in the working directory from shadowing ``software``.
        return [sys.executable, "-P", "-c", launcher, str(self.clock)]

    @property
    def _environment(self) -> dict[str, str]:
        return {**os.environ, "PYTHONPATH": str(self.software)}

    def lose_disk(self) -> None:
        """Delete all files on the disk."""
        for file in self.disk.iterdir():
            file.unlink()


async def in_thread(call: Any, *arguments: Any) -> Any:
    """Run a blocking call, shielded from cancellation so that responses match their commands."""
    with trio.fail_after(TIMEOUT_S, shield=True):
        return await trio.to_thread.run_sync(call, *arguments, abandon_on_cancel=True)


def source_of(commit: str, folder: Path) -> Path:
    """Extract the package at a commit into a new folder, and return the folder."""
    archive = ["git", "archive", commit, "gossipbook"]
    source = subprocess.run(archive, cwd=TODAY, stdout=subprocess.PIPE, check=True).stdout
    folder.mkdir()
    subprocess.run(["tar", "x", "-C", folder], input=source, check=True)
    return folder
