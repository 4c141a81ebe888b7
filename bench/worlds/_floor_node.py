"""The floor: a node that does only the work that a final order requires.

It signs, verifies, syncs, encrypts, votes and matches as a peer does. It has no fault handling,
gossip, tentative matching, checkpoints, ledger, book digests, API objects or tasks. It trusts the
other nodes, and stops if one of them fails.

The nodes form a full mesh, and take turns to lead. A seal is a *cut*: a length for each log.

    leader                   others
    ACCEPT(cut)  ---------->
                 <---------  ACCEPT(cut), once they hold the entries of the cut
    FINAL(cut)   <-------->  FINAL(cut), once every node has accepted

Once every node has voted FINAL, the new entries are matched in timestamp order. A node syncs its
own messages before it sends them, and everything that it has received along with them.
"""

import os
import select
import socket
import ssl
from collections import Counter, deque
from collections.abc import Iterator, Sequence
from itertools import cycle, islice
from math import inf
from operator import ge
from pathlib import Path
from time import monotonic, process_time, time_ns
from typing import NamedTuple

import cbor2

from bench.worlds._loads import MARKET, PREPARED_ORDERS
from bench.worlds._requests import Answer, keypair_of, random_terms
from gossipbook.book.matching import MatchingEngine
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import MAX_COMMANDS, Placement
from gossipbook.identity import SIGNATURE_SIZE_BYTES, verify
from gossipbook.transport.certificate import dialler_context, listener_context
from gossipbook.util.merkle import hash_bytes

ENTRY, ACCEPT, FINAL, DONE = range(4)
"""The kinds of message. DONE says that all of the sender's orders in this load are final."""
LENGTH_BYTES = 4
READ_BYTES = 1 << 16
JOURNAL_BYTES = 4 << 20  # the size at which SQLite starts to overwrite its write-ahead log

Cut = tuple[int, ...]


class Entry(NamedTuple):
    """A batch of orders. Entries sort in merge order."""

    time_ns: int
    author: int
    seq: int
    orders: list[list[int]]


class Node:
    """One node. Create all nodes, then ``connect`` them, then ``trade`` at all of them at once."""

    def __init__(self, me: int, nodes: int, journal: Path | None, seed: int) -> None:
        self.me, self._nodes = me, nodes
        self._keypair = keypair_of(f"peer-{me}")
        self._peer_ids = [keypair_of(f"peer-{node}").peer_id for node in range(nodes)]
        self._journal = Journal(journal)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        self._links: list[Link] = []
        self._outbox: list[bytes] = []

        self.engine = MatchingEngine(MARKET)
        terms = islice(random_terms(self._keypair.peer_id, seed), PREPARED_ORDERS)
        self._orders = cycle([[0, side, ticks, lots, GTC] for side, ticks, lots in terms])
        self._tails: list[deque[Entry]] = [deque() for _ in range(nodes)]
        self._sealed: Cut = (0,) * nodes
        self._done: set[int] = set()

        self._number = 0  # of the seal that is being decided
        self._proposals: dict[int, Cut] = {}
        self._votes: Counter[tuple[int, int]] = Counter()  # by seal number and kind
        self._next_vote: int | None = ACCEPT

    def connect(self, ports: Sequence[int]) -> None:
        """Dial the nodes with lower numbers, and accept the others."""
        with self._listener:
            for node in range(self.me):
                plain = socket.create_connection(("127.0.0.1", ports[node]))
                stream = dialler_context().wrap_socket(plain)
                stream.sendall(bytes([self.me]))
                self._links.append(Link(stream, node))
            context = listener_context().context
            for _ in range(self.me + 1, self._nodes):
                stream = context.wrap_socket(self._listener.accept()[0], server_side=True)
                self._links.append(Link(stream, stream.recv(1)[0]))

    def close(self) -> None:
        for link in self._links:
            link.stream.close()
        self._journal.close()

    def trade(
        self, due_s: Sequence[float], *, batch: int, repeat_until_s: float | None = None
    ) -> Answer:
        """Start a request of ``batch`` orders at each time in ``due_s``, and run until the orders
        of all nodes are final. Return the latencies, the time of the last one, and the CPU time.

        With ``repeat_until_s``, the load is a closed loop: until that time, each request that
        completes starts another.
        """
        requests = Requests(due_s, repeat_until_s or -inf)
        began_cpu_s = process_time()
        while self._has_work():
            while started_s := requests.take_due(max(1, MAX_COMMANDS // batch)):
                requests.add_pending(self._write_entry(batch * len(started_s)), started_s)
            if requests.are_complete and self.me not in self._done:
                self._done.add(self.me)
                self._send([DONE])
            self._vote(is_closed_loop=repeat_until_s is not None)
            self._flush()
            if self._votes[self._number, FINAL] == self._nodes:
                self._finalize()
                requests.complete(self._sealed[self.me])
            elif self._has_work():
                self._receive(requests.time_to_next_s())
        self._done.clear()
        return {
            "latencies_s": requests.latencies_s,
            "done_s": requests.completed_s,
            "cpu_s": process_time() - began_cpu_s,
        }

    def _has_work(self) -> bool:
        """Return whether the load goes on. The last DONE can overtake another node's last vote."""
        is_backlogged = any(link.unsent for link in self._links)
        return len(self._done) < self._nodes or any(self._tails) or is_backlogged

    def _write_entry(self, count: int) -> int:
        """Append ``count`` orders to our log, and return the entry's seq."""
        now_ns, orders = time_ns(), list(islice(self._orders, count))
        self._send([ENTRY, now_ns, orders])
        return self._append(self.me, now_ns, orders)

    def _append(self, author: int, written_ns: int, orders: list[list[int]]) -> int:
        seq = self._log_length(author)
        self._tails[author].append(Entry(written_ns, author, seq, orders))
        return seq

    def _log_length(self, author: int) -> int:
        return self._sealed[author] + len(self._tails[author])

    def _vote(self, *, is_closed_loop: bool) -> None:
        """Propose if it is our turn, and cast the votes whose conditions hold."""
        held = tuple(map(self._log_length, range(self._nodes)))
        if self._number % self._nodes == self.me and self._is_worth_sealing(is_closed_loop):
            self._proposals.setdefault(self._number, held)
        if (cut := self._proposals.get(self._number)) is None:
            return
        if self._next_vote == ACCEPT and all(map(ge, held, cut)):
            self._cast(ACCEPT, cut)
            self._next_vote = FINAL
        if self._next_vote == FINAL and self._votes[self._number, ACCEPT] == self._nodes:
            self._cast(FINAL, cut)
            self._next_vote = None

    def _is_worth_sealing(self, is_closed_loop: bool) -> bool:
        """Return whether to propose now. In a closed loop, every node that is not done is about to
        write, so the fastest choice is to wait for its entry. A real peer cannot know that.
        """
        writers = set(range(self._nodes)) - self._done if is_closed_loop else set()
        return any(self._tails) and all(self._tails[node] for node in writers)

    def _cast(self, kind: int, cut: Cut) -> None:
        self._send([kind, self._number, cut])
        self._votes[self._number, kind] += 1

    def _finalize(self) -> None:
        """Match the entries of the decided cut, and move on to the next seal."""
        cut = self._proposals.pop(self._number)
        entries = [
            tail.popleft()
            for tail, before, after in zip(self._tails, self._sealed, cut, strict=True)
            for _ in range(after - before)
        ]
        for _, author, seq, orders in sorted(entries):
            peer_id = self._peer_ids[author]
            for index, order in enumerate(orders):
                self.engine.apply((peer_id, seq, index), Placement(*order))  # type: ignore[arg-type]
        del self._votes[self._number, ACCEPT], self._votes[self._number, FINAL]
        self._sealed, self._number, self._next_vote = cut, self._number + 1, ACCEPT

    def _send(self, message: list[object]) -> None:
        body = cbor2.dumps(message)
        frame = self._keypair.sign(hash_bytes(b"", body)) + body
        self._journal.append(frame)
        self._outbox.append(frame)

    def _flush(self) -> None:
        """Sync the journal and send our new messages, if there are any."""
        if self._outbox:
            self._journal.sync()
            for link in self._links:
                link.send(self._outbox)
            self._outbox.clear()

    def _receive(self, timeout_s: float | None) -> None:
        """Wait until a link is ready, and handle the messages that have arrived."""
        backlogged = [link for link in self._links if link.unsent]
        readable, writable, _ = select.select(self._links, backlogged, [], timeout_s)
        for link in writable:
            link.send([])
        for link in readable:
            for frame in link.receive():
                self._handle(link.node, frame)

    def _handle(self, sender: int, frame: bytes) -> None:
        signature, body = frame[:SIGNATURE_SIZE_BYTES], frame[SIGNATURE_SIZE_BYTES:]
        if not verify(self._peer_ids[sender], hash_bytes(b"", body), signature):
            raise ValueError(f"invalid signature from node {sender}")
        self._journal.append(frame)
        kind, *fields = cbor2.loads(body)
        if kind == ENTRY:
            self._append(sender, *fields)
        elif kind == DONE:
            self._done.add(sender)
        else:
            number, cut = fields
            self._proposals[number] = tuple(cut)
            self._votes[number, kind] += 1


class Requests:
    """A node's load: requests that are scheduled, pending in an entry, or complete."""

    def __init__(self, due_s: Sequence[float], repeat_until_s: float) -> None:
        self._due_s, self._repeat_until_s = deque(due_s), repeat_until_s
        self._pending: deque[tuple[int, list[float]]] = deque()  # seq, and the requests' starts
        self.latencies_s: list[float] = []
        self.completed_s = 0.0

    @property
    def are_complete(self) -> bool:
        return not self._due_s and not self._pending

    def time_to_next_s(self) -> float | None:
        """Return the time until the next request is due, or None if none is scheduled."""
        return max(0.0, self._due_s[0] - monotonic()) if self._due_s else None

    def take_due(self, limit: int) -> list[float]:
        """Remove up to ``limit`` requests that are due, and return their start times."""
        now_s = monotonic()
        started_s: list[float] = []
        while self._due_s and self._due_s[0] <= now_s and len(started_s) < limit:
            started_s.append(self._due_s.popleft())
        return started_s

    def add_pending(self, seq: int, started_s: list[float]) -> None:
        self._pending.append((seq, started_s))

    def complete(self, sealed_length: int) -> None:
        """Complete the requests in the sealed part of our log, and schedule their successors."""
        while self._pending and self._pending[0][0] < sealed_length:
            _, started_s = self._pending.popleft()
            now_s = self.completed_s = monotonic()
            self.latencies_s += [now_s - start_s for start_s in started_s]
            if now_s < self._repeat_until_s:
                self._due_s += [now_s] * len(started_s)


class Link:
    """A non-blocking TLS connection to another node, which carries length-prefixed frames."""

    def __init__(self, stream: ssl.SSLSocket, node: int) -> None:
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        stream.setblocking(False)
        self.stream, self.node = stream, node
        self.unsent = bytearray()
        self._received = bytearray()

    def fileno(self) -> int:
        return self.stream.fileno()

    def send(self, frames: Sequence[bytes]) -> None:
        """Queue the frames, and send as much of the queue as the socket takes."""
        for frame in frames:
            self.unsent += len(frame).to_bytes(LENGTH_BYTES) + frame
        try:
            while self.unsent:
                del self.unsent[: self.stream.send(self.unsent)]
        except ssl.SSLWantWriteError:
            return

    def receive(self) -> Iterator[bytes]:
        """Yield the frames that have arrived. Raises ConnectionError if the node has gone."""
        try:
            while data := self.stream.recv(READ_BYTES):
                self._received += data
            raise ConnectionError(f"node {self.node} has closed its link")
        except ssl.SSLWantReadError:
            received = self._received
        while len(received) >= (end := LENGTH_BYTES + int.from_bytes(received[:LENGTH_BYTES])):
            yield bytes(received[LENGTH_BYTES:end])
            del received[:end]


class Journal:
    """A preallocated ring file, which is the cheapest thing to sync: its metadata never changes.
    Nothing reads it. Without a path, nothing is written.
    """

    def __init__(self, path: Path | None) -> None:
        self._file = path.open("wb") if path else None
        self.append(bytes(JOURNAL_BYTES))
        self.sync()

    def append(self, data: bytes) -> None:
        if self._file:
            self._file.write(data)

    def sync(self) -> None:
        if self._file:
            self._file.flush()
            getattr(os, "fdatasync", os.fsync)(self._file.fileno())
            if self._file.tell() >= JOURNAL_BYTES:
                self._file.seek(0)

    def close(self) -> None:
        if self._file:
            self._file.close()
