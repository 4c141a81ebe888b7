"""Peers as operating-system processes, to start, ask and kill. None outlives its parent.

    async with open_processes(folder, genesis) as processes:
        alice = await processes.start("alice")              # a Python that has imported everything
        opened = await alice.ask("open", listen="127.0.0.1:0")             # now there is a peer
        bob = await processes.start("bob")
        await bob.ask("open", listen="127.0.0.1:0", bootstrap=[opened["address"]])
        await bob.ask("submit", count=1000, batch=16)
        alice.kill()                                        # SIGKILL; `start` again: the same store

``PeerRequests`` has the possible requests. Requests and answers are lines of JSON on stdin and
stdout; they are answered side by side. A process ends when its stdin is closed: with the block, or
with the process that started it. A peer has its key by its name, and its store, ``NAME.db``, in the
folder: both are there when it is started again. Warnings and tracebacks are in ``NAME.stderr``.
"""

from __future__ import annotations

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
from bench.worlds._platform import require_fine_clock
from bench.worlds._requests import Answer, PeerRequests, collect_rarely, keypair_of, write_line

ROOT = Path(__file__).resolve().parents[2]
ANSWER_LIMIT_S = 120.0
END_LIMIT_S = 5.0
ENDED = trio.BrokenResourceError, trio.ClosedResourceError, trio.EndOfChannel


class PeerProcessFailed(Exception):
    """A process ended, gave no answer in time, or answered with an error."""


# ==================================================================== in the parent


@asynccontextmanager
async def open_processes(folder: Path, genesis: gb.Genesis) -> AsyncIterator[PeerProcesses]:
    """A context in which peer processes can be started. All have ended when the block is left."""
    require_fine_clock(monotonic)  # the processes report their times by it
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
    """Starts processes whose stores lie in one folder. ``open_processes`` makes it."""

    def __init__(self, folder: Path, genesis: gb.Genesis, nursery: trio.Nursery) -> None:
        self.folder = folder
        self.genesis = genesis
        self.all: list[PeerProcess] = []
        """Every process that was ever started here, in that order."""
        self._nursery = nursery

    async def start(self, name: str) -> PeerProcess:
        """A process that is ready to be asked: interpreter up, library imported, no peer yet."""
        settings = {
            "name": name,
            "genesis": self.genesis.encode().hex(),
            "store": str(self.folder / f"{name}.db"),
        }
        with (self.folder / f"{name}.stderr").open("ab") as complaints:
            popen = await trio.lowlevel.open_process(
                [sys.executable, "-m", "bench.worlds._peer_processes", json.dumps(settings)],
                cwd=ROOT,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=complaints,
            )
        process = PeerProcess(name, popen, self.folder)
        self.all.append(process)
        self._nursery.start_soon(process.listen)
        await process.ask("ready")
        return process


class PeerProcess:
    """One process, and at most one peer in it."""

    def __init__(self, name: str, process: trio.Process, folder: Path) -> None:
        self.name = name
        self.peer_id = keypair_of(name).peer_id
        self.pid = process.pid
        self.acknowledged: list[str] = []
        """The ids (hex) of the entries for which a submit of ``trade`` has returned. The process
        reports each at once, so they are known even if it is killed."""
        self._complaints = folder / f"{name}.stderr"
        self._process = process
        self._ids = count()
        self._waiting: dict[int, trio.MemorySendChannel[Answer]] = {}
        self._heard = trio.Event()  # the process has ended, and its output is read
        self._speaking = trio.Lock()  # one request at a time goes into the pipe

    @property
    def complaints(self) -> str:
        """The output of processes of this name to stderr."""
        return self._complaints.read_text(encoding="utf-8", errors="replace")

    async def ask(self, what: str, *, limit_s: float = ANSWER_LIMIT_S, **arguments: Any) -> Answer:
        """The answer to a request of ``PeerRequests``.

        Raises PeerProcessFailed if it answers with an error, or not within ``limit_s``, or ends.
        """
        number, reply = next(self._ids), None
        self._waiting[number], replies = trio.open_memory_channel[Answer](1)
        request = json.dumps({"id": number, "what": what, **arguments}) + "\n"
        assert self._process.stdin is not None
        try:
            with trio.move_on_after(limit_s) as limit, suppress(*ENDED):
                async with self._speaking:
                    await self._process.stdin.send_all(request.encode())
                if not self._heard.is_set():  # a pipe may take requests after the process's end
                    reply = await replies.receive()
        finally:
            del self._waiting[number]
        if limit.cancelled_caught:
            raise PeerProcessFailed(f"{self.name}: no answer to {what!r} within {limit_s:.1f} s")
        if reply is None:
            raise PeerProcessFailed(
                f"{self.name} ended before it answered {what!r}\n{self.complaints[-4000:]}"
            )
        if "error" in reply:
            raise PeerProcessFailed(f"{self.name}, {what!r}: {reply['error']}")
        answer: Answer = reply["answer"]
        return answer

    async def listen(self) -> None:
        """Read the process's output until it ends."""
        assert self._process.stdout is not None
        rest = b""
        async for data in self._process.stdout:
            *lines, rest = (rest + data).split(b"\n")
            for told in map(json.loads, lines):
                if "acknowledged" in told:
                    self.acknowledged.append(told["acknowledged"])
                elif told["id"] in self._waiting:  # otherwise the caller has given up
                    self._waiting[told["id"]].send_nowait(told)
        for waiting in self._waiting.values():
            waiting.close()
        self._heard.set()

    def kill(self) -> None:
        """End the process at once, in the middle of its work."""
        self._process.kill()

    async def wait(self) -> None:
        """Return when the process has ended and its output has been read."""
        await self._process.wait()
        with trio.move_on_after(END_LIMIT_S):
            await self._heard.wait()

    async def end(self) -> None:
        """Leave the network in an orderly way, and end."""
        await self.ask("leave")
        assert self._process.stdin is not None
        await self._process.stdin.aclose()
        await self.wait()


# ==================================================================== in a peer's process


async def serve_peer(name: str, genesis: str, store: str) -> None:
    """Answer each request in a task of its own, until stdin is closed."""
    lines, requests = trio.open_memory_channel[str](inf)
    token = trio.lowlevel.current_trio_token()

    def listen() -> None:
        for line in sys.stdin:
            token.run_sync_soon(lines.send_nowait, line)
        os._exit(0)  # the parent has ended, and so must this process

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
    collect_rarely()
    trio.run(partial(serve_peer, **json.loads(sys.argv[1])))
