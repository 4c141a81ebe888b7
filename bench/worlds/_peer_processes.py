"""Runs peers in child processes, which can be queried and killed, and exit with their parent.

    async with open_processes(folder, genesis) as processes:
        alice = await processes.start("alice")                  # imports are done, no peer yet
        opened = await alice.ask("open", listen="127.0.0.1:0")  # opens the peer
        bob = await processes.start("bob")
        await bob.ask("open", listen="127.0.0.1:0", bootstrap=[opened["address"]])
        await bob.ask("submit", count=1000, batch=16)
        alice.kill()                                # SIGKILL; another `start` reuses the store

``PeerRequests`` defines the requests. Requests and answers are JSON lines on stdin and stdout, and
requests are served concurrently. A process exits when its stdin closes: at the end of the ``with``
block, or when the parent dies. A peer's key is derived from its name and its store is ``NAME.db``
in the folder, so both survive a restart. Warnings and tracebacks are written to ``NAME.stderr``.
"""

import json
import logging
import os
import subprocess
import sys
import threading
import traceback
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from itertools import count
from math import inf
from pathlib import Path
from time import monotonic
from typing import Any

import trio

import gossipbook as gb
from bench.worlds._requests import Answer, PeerRequests, keypair_of, tune_gc, write_line
from gossipbook.experiments.worlds._platform import require_fine_clock

ROOT = Path(__file__).resolve().parents[2]
ANSWER_LIMIT_S = 120.0
END_LIMIT_S = 5.0
ENDED = trio.BrokenResourceError, trio.ClosedResourceError, trio.EndOfChannel


class PeerProcessFailed(Exception):
    """A peer process exited, timed out, or answered a request with an error."""


# ==================================================================== in the parent


@asynccontextmanager
async def open_processes(folder: Path, genesis: gb.Genesis) -> AsyncIterator[PeerProcesses]:
    """Yield a launcher of peer processes. On exit, kill the processes and wait for them to end."""
    require_fine_clock(monotonic)  # the processes report timestamps from this clock
    async with trio.open_nursery() as nursery:
        processes = PeerProcesses(folder, genesis, nursery)
        try:
            yield processes
        finally:
            with trio.CancelScope(shield=True):
                for process in processes.all:
                    process.kill()
                for process in processes.all:
                    await process.wait()
            nursery.cancel_scope.cancel()


class PeerProcesses:
    """A launcher of peer processes whose stores share a folder. Created by ``open_processes``."""

    def __init__(self, folder: Path, genesis: gb.Genesis, nursery: trio.Nursery) -> None:
        self.folder = folder
        self.genesis = genesis
        self.all: list[PeerProcess] = []
        """All processes started so far, oldest first, including those that have exited."""
        self._nursery = nursery

    async def start(self, name: str, *, group: int | None = None) -> PeerProcess:
        """Start a process, and return once it accepts requests. The process has no peer until it
        receives an ``open`` request. ``group`` is its group id, by default ours.
        """
        settings = {
            "name": name,
            "genesis": self.genesis.encode().hex(),
            "store": str(self.folder / f"{name}.db"),
        }
        with (self.folder / f"{name}.stderr").open("ab") as stderr:
            popen = await trio.lowlevel.open_process(
                [sys.executable, "-m", "bench.worlds._peer_processes", json.dumps(settings)],
                cwd=ROOT,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=stderr,
                group=group,
            )
        process = PeerProcess(name, popen, self.folder)
        self.all.append(process)
        self._nursery.start_soon(process.listen)
        await process.ask("ready")
        return process


class PeerProcess:
    """The parent's handle for a child process, which runs at most one peer."""

    def __init__(self, name: str, process: trio.Process, folder: Path) -> None:
        self.name = name
        self.peer_id = keypair_of(name).peer_id
        self.pid = process.pid
        self.acknowledged: list[str] = []
        """The hex ids of the entries that the peer has acknowledged since ``start_trading``. The
        process reports each id immediately, so the list is valid even after the process is killed.
        """
        self._stderr_path = folder / f"{name}.stderr"
        self._process = process
        self._ids = count()
        self._waiting: dict[int, trio.MemorySendChannel[Answer]] = {}
        self._output_closed = trio.Event()  # the process has exited, and its output has been read
        self._stdin_lock = trio.Lock()  # serializes writes to the pipe

    @property
    def stderr_text(self) -> str:
        """The stderr output of all processes that have had this name."""
        return self._stderr_path.read_text(encoding="utf-8", errors="replace")

    async def ask(
        self, operation: str, *, limit_s: float = ANSWER_LIMIT_S, **arguments: Any
    ) -> Answer:
        """Call a method of ``PeerRequests`` in the process, and return its result.

        Raises PeerProcessFailed if the call fails or exceeds ``limit_s``, or if the process exits.
        """
        number, reply = next(self._ids), None
        self._waiting[number], replies = trio.open_memory_channel[Answer](1)
        request = json.dumps({"id": number, "operation": operation, **arguments}) + "\n"
        assert self._process.stdin is not None
        try:
            with trio.move_on_after(limit_s) as limit, suppress(*ENDED):
                async with self._stdin_lock:
                    await self._process.stdin.send_all(request.encode())
                if (
                    not self._output_closed.is_set()
                ):  # a write can succeed after the process has exited
                    reply = await replies.receive()
        finally:
            del self._waiting[number]
        if limit.cancelled_caught:
            raise PeerProcessFailed(
                f"{self.name}: no answer to {operation!r} within {limit_s:.1f} s"
            )
        if reply is None:
            raise PeerProcessFailed(
                f"{self.name} exited before it answered {operation!r}\n{self.stderr_text[-4000:]}"
            )
        if "error" in reply:
            raise PeerProcessFailed(f"{self.name}, {operation!r}: {reply['error']}")
        answer: Answer = reply["answer"]
        return answer

    async def listen(self) -> None:
        """Dispatch the process's answers until its stdout closes."""
        assert self._process.stdout is not None
        rest = b""
        async for data in self._process.stdout:
            *lines, rest = (rest + data).split(b"\n")
            for message in map(json.loads, lines):
                if "acknowledged" in message:
                    self.acknowledged.append(message["acknowledged"])
                # Otherwise the caller timed out or was cancelled.
                elif message["id"] in self._waiting:
                    self._waiting[message["id"]].send_nowait(message)
        for waiting in self._waiting.values():
            waiting.close()
        self._output_closed.set()

    def kill(self) -> None:
        """Kill the process without a graceful shutdown."""
        self._process.kill()

    async def wait(self) -> None:
        """Wait until the process has exited and its output has been read."""
        await self._process.wait()
        with trio.move_on_after(END_LIMIT_S):
            await self._output_closed.wait()

    async def end(self) -> None:
        """Close the peer gracefully, and wait for the process to exit."""
        await self.ask("leave")
        assert self._process.stdin is not None
        await self._process.stdin.aclose()
        await self.wait()


# ==================================================================== in a peer's process


async def serve_peer(name: str, genesis: str, store: str) -> None:
    """Serve each request in its own task, until stdin closes."""
    lines, requests = trio.open_memory_channel[str](inf)
    token = trio.lowlevel.current_trio_token()

    def listen() -> None:
        for line in sys.stdin:
            token.run_sync_soon(lines.send_nowait, line)
        os._exit(0)  # the parent has closed stdin or exited

    threading.Thread(target=listen, daemon=True).start()
    async with trio.open_nursery() as nursery:
        peer = PeerRequests(name, gb.Genesis.decode(bytes.fromhex(genesis)), store, nursery)
        async for line in requests:
            nursery.start_soon(_answer, peer, json.loads(line))


async def _answer(peer: PeerRequests, request: Answer) -> None:
    number = request.pop("id")
    try:
        write_line({"id": number, "answer": await peer.ask(**request)})
    except gb.GossipbookError as error:
        write_line({"id": number, "error": f"{type(error).__name__}: {error}"})
    except Exception:
        write_line({"id": number, "error": traceback.format_exc()})


if __name__ == "__main__":
    logging.basicConfig(stream=sys.stderr)
    tune_gc()
    trio.run(partial(serve_peer, **json.loads(sys.argv[1])))
