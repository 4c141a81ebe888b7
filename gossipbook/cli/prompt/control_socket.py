"""The control socket, through which `gossipbook ask` sends prompt commands to a running peer.

The peer listens at a Unix socket beside its store, ``STORE.socket``, which only its owner can use.
A client writes one line, the command. The peer writes an empty line when it takes the command, and
one each second until the answer is ready. So each side notices soon if the other is gone or hangs.
The answer is one JSON object:

    {"lines": [["#1 buy 1 at 50 in BTC-USD: resting", "plain"]], "fields": {"command": "buy", ...}}
    {"error": "price 50.001 for BTC-USD is not a multiple of the tick size 0.01; ..."}

`gossipbook trades` uses the same socket, with the requests of ``ledger_requests.py``.
"""

import json
import logging
import os
import socket
import stat
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from hashlib import sha256

import click
import trio

import gossipbook as gb
from gossipbook.cli.common.output import Line
from gossipbook.cli.prompt.ledger_requests import PREFIX, answer_request
from gossipbook.cli.prompt.notifications import News
from gossipbook.cli.prompt.session import Session
from gossipbook.services.json_fields import Fields
from gossipbook.util.descriptors import close_on_fork

MOST_CLIENTS = 32
LONGEST_LINE_BYTES = 65_536
PATIENCE_S = 10.0  # with a client that does not ask, or does not take its answer
LIFE_S = 1.0
SILENCE_S = 15.0  # of a peer that hangs
LONGEST_ADDRESS_BYTES = 103  # on macOS; 107 on Linux
LONGEST_NAME_BYTES = 87  # what Linux leaves after "/proc/self/fd/12345/"
HAS_PROC_FD = sys.platform.startswith("linux")

log = logging.getLogger("gossipbook.ask")

# ---------------------------------------------------------------- the client


def exchange(store: str, line: str) -> Fields:
    """The reply of the peer that has the store open. Raises UsageError if none answers."""
    if not hasattr(socket, "AF_UNIX"):
        raise gb.UsageError(
            "`ask` needs Unix sockets, which Python lacks on Windows; start the peer with --json, "
            "and write commands to its stdin"
        )
    path, received = socket_of(store), b""
    try:
        check_owner(path, store)
        with socket.socket(socket.AF_UNIX) as client, address_of(path) as address:
            client.settimeout(SILENCE_S)
            client.connect(address)
            client.sendall(line.encode(errors="replace") + b"\n")
            while chunk := client.recv(1 << 20):
                received = received.lstrip() + chunk
        reply: Fields = json.loads(received)
        return reply
    except TimeoutError:
        text = f"the peer of {store} hangs: it has said nothing for {SILENCE_S:g} s"
    except (FileNotFoundError, ConnectionRefusedError):
        text = why_no_listener(path, store)
    except PermissionError:
        text = f"only the user who runs the peer of {store} may ask it; use `sudo -u USER`"
    except (OSError, json.JSONDecodeError):
        text = (
            f"the peer of {store} ended before it had answered; start it, and see `orders` before "
            "you repeat an order"
        )
        if not received:
            text = (
                f"the peer of {store} has not taken the command: it is just ending, or more than "
                f"{MOST_CLIENTS} ask at once; try again"
            )
    raise gb.UsageError(text)


def why_no_listener(path: str, store: str) -> str:
    """Return the cause and the remedy for a socket that is missing or refuses connections."""
    if not os.path.exists(store):
        return f"there is no store {store}; name the file that the peer has as --store"
    if is_too_long(path) and not HAS_PROC_FD:
        return (
            f"the path {path} is too long for a Unix socket, which takes {LONGEST_ADDRESS_BYTES} "
            "bytes; stop the peer, and move the store and the files beside it to a shorter path"
        )
    if os.path.isfile(path) or os.path.isdir(path):
        return f"{path} is not a socket; move it away, and restart the peer"
    return (
        f"no peer answers for {store}; start one with `gossipbook peer --serve ...`. If it has "
        "just been started, try again; if it is older than an update, restart it"
    )


def is_listening(store: str) -> bool:
    """Return whether the store's socket has a listener, as far as this user can find out."""
    path = socket_of(store)
    if not hasattr(socket, "AF_UNIX") or not os.path.lexists(path):
        return False
    try:
        check_owner(path, store)
        with socket.socket(socket.AF_UNIX) as client, address_of(path) as address:
            client.settimeout(SILENCE_S)
            client.connect(address)
    except (FileNotFoundError, ConnectionRefusedError):
        return False
    except OSError:
        pass  # ``exchange`` reports it
    return True


def check_owner(path: str, store: str) -> None:
    """Raises UsageError if another user made the socket, which a shared folder allows."""
    owner, trusted = os.lstat(path).st_uid, {0, os.geteuid()}
    with suppress(FileNotFoundError):
        trusted.add(os.stat(store).st_uid)
    if owner not in trusted:
        raise gb.UsageError(
            f"{path} belongs to another user (uid {owner}) than {store}; keep the store in a "
            "folder of your own"
        )


# ---------------------------------------------------------------- the peer's side


@asynccontextmanager
async def answer_clients(peer: gb.Peer, store: str) -> AsyncIterator[None]:
    """Answer `gossipbook ask` during the block.

    This peer must have locked the store. If no socket can be made, the log says why, and the peer
    runs without it.
    """
    if not hasattr(socket, "AF_UNIX"):
        yield
        return
    path = socket_of(store)
    try:
        listener = listen(path)
    except OSError as error:
        log.warning("`gossipbook ask` cannot reach this peer: %s: %s", path, error)
        yield
        return
    try:
        async with trio.open_nursery() as nursery:
            desk = Desk(peer, store, trio.Semaphore(MOST_CLIENTS), Session(peer).news, trio.Event())
            nursery.start_soon(desk.gather_news)
            nursery.start_soon(trio.serve_listeners, partial(serve_client, desk), [listener])
            yield
            nursery.cancel_scope.cancel()
    finally:
        with suppress(OSError):
            os.unlink(path)


def listen(path: str) -> trio.SocketListener:
    """Listen at ``path``, in place of a killed peer. Only the owner can ever connect."""
    with suppress(FileNotFoundError):
        if not stat.S_ISSOCK(os.lstat(path).st_mode):
            raise FileExistsError("there is a file that is no socket; move it away")
        os.unlink(path)
    server = socket.socket(socket.AF_UNIX)
    try:
        with address_of(path) as address:
            before = os.umask(0o177)
            try:
                server.bind(address)
            finally:
                os.umask(before)
        server.listen(MOST_CLIENTS)
    except BaseException:
        server.close()
        raise
    listener = trio.SocketListener(trio.socket.from_stdlib_socket(server))
    close_on_fork(listener.socket)
    return listener


@dataclass(frozen=True, slots=True)
class Desk:
    """The state that clients share. News costs time: it is gathered from the first `news` on."""

    peer: gb.Peer
    store: str
    places: trio.Semaphore
    news: News
    wants_news: trio.Event

    async def gather_news(self) -> None:
        await self.wants_news.wait()
        await self.news.watch()


async def serve_client(desk: Desk, stream: trio.SocketStream) -> None:
    """Answer one line, if fewer than ``MOST_CLIENTS`` are being served."""
    async with stream:
        with suppress(trio.WouldBlock):
            desk.places.acquire_nowait()
            try:
                with suppress(trio.BrokenResourceError):
                    if (line := await read_line(stream)) is not None:
                        await answer_client(desk, stream, line)
            finally:
                desk.places.release()


async def read_line(stream: trio.SocketStream) -> str | None:
    """The first line, or None if it does not come in time or is too long."""
    received = bytearray()
    with trio.move_on_after(PATIENCE_S):
        while chunk := await stream.receive_some(LONGEST_LINE_BYTES):
            received += chunk
            if b"\n" in chunk:
                return received.partition(b"\n")[0].decode(errors="replace")
            if len(received) > LONGEST_LINE_BYTES:
                break
    return None


async def answer_client(desk: Desk, stream: trio.SocketStream, line: str) -> None:
    """Carry out the line, unless the client leaves meanwhile."""
    reply: Fields = {}
    await stream.send_all(b"\n")

    async def show_life() -> None:
        with suppress(trio.BrokenResourceError):
            while True:
                await trio.sleep(LIFE_S)
                await stream.send_all(b"\n")
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(show_life)
        reply = await reply_to(desk, line)
        nursery.cancel_scope.cancel()
    if reply:
        await send(stream, reply)


async def reply_to(desk: Desk, line: str) -> Fields:
    """The reply to a line. Each client begins in the first market."""
    session = Session(desk.peer, desk.store)
    if desk.wants_news.is_set():
        session.news = desk.news
    try:
        if line.startswith(PREFIX):
            session.verb = PREFIX
            return {"lines": [], "fields": await answer_request(desk.peer, line)}
        lines, fields = await session.answer(line)
        if session.market != session.symbols[0]:
            raise gb.UsageError(
                f"`market` would be forgotten at once; write `in {session.market}` in each command"
            )
    except click.exceptions.Exit:
        return {
            "error": f"a peer that is asked does not leave; end its process, {os.getpid()}, with "
            "SIGTERM, or through the service manager that started it"
        }
    except gb.GossipbookError as error:
        return {"error": str(error)}
    except Exception:  # the peer must not end for it
        log.exception("a command failed: %s", session.verb)
        return {
            "error": f"`{session.verb}` failed, but may have taken effect; the peer's log says how"
        }
    if session.verb == "news" and not desk.wants_news.is_set():
        desk.wants_news.set()
        lines = [Line("news is gathered from now on", "dim")]
    return {"lines": lines, "fields": fields}


async def send(stream: trio.SocketStream, reply: Fields) -> None:
    with trio.move_on_after(PATIENCE_S):
        await stream.send_all(json.dumps(reply).encode() + b"\n")


# ---------------------------------------------------------------- the path of the socket


def socket_of(store: str) -> str:
    """The socket beside the store; the same for every path that leads to the store.

    A name that cannot fit into a socket's address is cut, and kept unique by its hash.
    """
    folder, name = os.path.split(os.path.realpath(store))
    path = os.path.join(folder, f"{name}.socket")
    if is_too_long(path) and len(os.fsencode(f"{name}.socket")) > LONGEST_NAME_BYTES:
        digest = sha256(os.fsencode(name)).hexdigest()
        return os.path.join(folder, f"{name[:15]}-{digest[:16]}.socket")
    return path


def is_too_long(path: str) -> bool:
    """Return whether a path exceeds the size of a socket's address."""
    return len(os.fsencode(path)) > LONGEST_ADDRESS_BYTES


@contextmanager
def address_of(path: str) -> Iterator[str]:
    """A path that is short enough for a socket's address. It is valid during the block."""
    if not (is_too_long(path) and HAS_PROC_FD):
        yield path
        return
    folder = os.open(os.path.dirname(path), os.O_PATH)
    try:
        yield f"/proc/self/fd/{folder}/{os.path.basename(path)}"
    finally:
        os.close(folder)
