"""The harness of the protocol fuzz target: two honest peers, and their links to attackers.

``Side`` is one honest peer: a real protocol state machine, whose driver (``framework/interface``)
is operated step by step, so that a script can delay I/O, fail a write or restart the peer. Every
output is checked: outgoing data must be well formed, verified and persisted. The invariants in
``bounds`` are checked after each input.

A ``Pipe`` connects the two sides, and a script may drop, duplicate and reorder its frames. Messages
to attackers are only recorded. The harness makes no random choices: ``script`` decides what
happens.
"""

from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from math import inf

from campaigns.fuzz.bounds import (
    check_new_votes,
    check_state,
    max_blocks_served,
    max_replay_steps,
    max_timer_firings,
)
from oracles.durable_votes import DurableVotes
from support.readers import Reader

from gossipbook.book.payload import Instruction
from gossipbook.errors import RemoteError
from gossipbook.finality.messages import decode_message
from gossipbook.finality.messages import encode_message as encoded
from gossipbook.finality.sync.block_exchange import Block, GetBlock
from gossipbook.genesis import Genesis
from gossipbook.gossip.fetching import News
from gossipbook.gossip.framework import interface
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.interface import MAX_ADDRESS_BYTES, Address, LinkId
from gossipbook.gossip.framework.outbox import Message
from gossipbook.gossip.signing.pens import SimulatedPens
from gossipbook.gossip.signing.start import Start
from gossipbook.identity import Keypair, PeerId
from gossipbook.ledger.tree import Reference, block_id
from gossipbook.log.clock import Instant
from gossipbook.log.entry import Entry, EntryId, decode_run
from gossipbook.log.ids import numbered
from gossipbook.log.verification import Verifier
from gossipbook.peer.core.machine import GossipProtocol
from gossipbook.peer.core.view import PeerView
from gossipbook.randomness import SeededRandom
from gossipbook.replica.market import Update
from gossipbook.replica.replica import Replica
from gossipbook.sim.simulated_peer import SimulatedStore
from gossipbook.util.limits import drop_oldest

VERIFIER = Verifier()
RECENT_MESSAGES = 8
"""The number of recent messages that an attacker can reply to."""

FLAG_SHIFT = 44
"""The place of the status flags in a ping's ``token`` field (docs/reference/wire.md)."""

MAX_PIPE_FRAMES = 64
"""A full pipe drops further frames, as a slow link does."""


class Pipe:
    """A connection between the two honest peers. It holds frames until a script delivers them."""

    def __init__(self) -> None:
        self.inbound: dict[str, deque[bytes | None]] = {"A": deque(), "B": deque()}
        self.links: dict[str, LinkId] = {}

    def put(self, receiver: str, frame: bytes | None) -> None:
        queue = self.inbound[receiver]
        if None not in queue and (frame is None or len(queue) < MAX_PIPE_FRAMES):
            queue.append(frame)


@dataclass(slots=True)
class RemoteEnd:
    """The remote end of an honest peer's link: either the other honest peer or an attacker."""

    peer_id: PeerId
    pipe: Pipe | None = None
    received: deque[Message] = field(default_factory=lambda: deque(maxlen=RECENT_MESSAGES))
    asked_blocks: list[bytes] = field(default_factory=list)
    """The ids of the ledger blocks that the remote peer has requested and not yet received."""
    served_us: list[int] = field(default_factory=list)
    """The time at which each ledger block was sent to the remote peer."""


@dataclass(eq=False)
class Harness:
    """The two honest peers under test (the sides), and their virtual clock."""

    genesis: Genesis
    config: GossipConfig
    epoch_us: int
    now_us: int = 0
    sides: dict[str, Side] = field(default_factory=dict)

    @property
    def correct_peers(self) -> list[Side]:
        """The two honest peers, under the name that the simulator's checkers expect."""
        return list(self.sides.values())

    def other(self, side: Side) -> Side:
        return self.sides["B" if side.name == "A" else "A"]

    def connect(self, dialler: Side, target: Side) -> None:
        """Link the two honest peers, as after a successful handshake."""
        dialler.dialling.pop(target.address, None)
        pipe = Pipe()
        for side in (dialler, target):
            pipe.links[side.name] = side.next_link()
        # Register both ends before either gets LinkUp, so that the first messages enter the pipe.
        for side in (dialler, target):
            side.links[pipe.links[side.name]] = RemoteEnd(self.other(side).keypair.peer_id, pipe)
        for side, dialled in ((target, False), (dialler, True)):
            link, other = pipe.links[side.name], self.other(side)
            if link in side.links:
                side.give(interface.LinkUp(link, other.keypair.peer_id, other.address, dialled))

    def deliver(self, pipe: Pipe, side: Side, at: int = 0, *, keep: bool = False) -> None:
        """Deliver the pipe's frame at index ``at`` to ``side``. The closing of the connection is
        never delivered before earlier frames.
        """
        queue = pipe.inbound[side.name]
        link = pipe.links[side.name]
        frame = queue[at]
        if frame is None and at:
            return
        if not keep:
            del queue[at]
        if link not in side.links:
            return
        if frame is None:
            del side.links[link]
            side.give(interface.LinkDown(link))
        else:
            side.receive(link, frame)

    def pipes(self) -> list[Pipe]:
        """Return the pipes that are open at either end."""
        remotes = [remote for side in self.sides.values() for remote in side.links.values()]
        return list(dict.fromkeys(remote.pipe for remote in remotes if remote.pipe is not None))

    def advance(self, delta_us: int) -> None:
        """Advance the clock, firing due timers, and fail if they fire too often."""
        until_us = self.now_us + delta_us
        for side in self.sides.values():
            side.firings = side.replay_steps = 0
        while True:
            due = min(self.sides.values(), key=lambda side: side.timer_us)
            if due.timer_us > until_us:
                break
            self.now_us = max(self.now_us, due.timer_us)
            due.fire()
            limit = max_timer_firings(delta_us)
            assert due.firings <= limit, f"{due.firings} timers fired within {delta_us} us"
            assert due.replay_steps <= due.replay_limit, f"a replay took {due.replay_steps} steps"
        self.now_us = until_us


@dataclass(eq=False)
class Side(PeerView):
    """One honest peer, with its store and the simulated application that uses it."""

    harness: Harness
    name: str
    keypair: Keypair
    contacts: Sequence[Address]
    alone: bool
    watched: bool
    seed: int
    may_fork: bool
    """Whether the side's log may fork, because its key is stolen, or because its store was rolled
    back in a network with witnesses.
    """
    clock_offset_us: int = 0
    store: SimulatedStore = field(default_factory=SimulatedStore)
    transaction: int = 0
    """The number of pending writes in the transaction whose outcome is undecided."""
    links: dict[LinkId, RemoteEnd] = field(default_factory=dict)
    verifying: list[interface.Verify] = field(default_factory=list)
    ledger_calls: list[interface.ReadBlock | interface.WriteBlocks] = field(default_factory=list)
    loads: set[bytes] = field(default_factory=set)
    """The ids of the ledger blocks that the application is waiting for."""
    dialling: dict[Address, PeerId | None] = field(default_factory=dict)
    submits: dict[int, tuple[Instruction, ...]] = field(default_factory=dict)
    firings: int = 0
    replay_steps: int = 0
    replay_limit: int = 0
    """The highest bound on those steps so far, since a fork can shrink the history."""
    checked: set[EntryId] = field(default_factory=set)
    """The ids of the entries that the side has signed, or whose signature it has verified."""
    on_disk: dict[int, EntryId] = field(default_factory=dict)
    """The ids of the own entries that the side has signed and persisted, by number."""
    unwritten: set[EntryId] = field(default_factory=set)
    own_length: int = 0
    """The persisted length of the own first log, including entries recovered from other peers."""
    corrupted: set[int] = field(default_factory=set)
    """The numbers in ``on_disk`` whose entries were later lost with a part of the store."""
    _links_given: int = 0
    _submits_given: int = 0

    def __post_init__(self) -> None:
        self.index, self.address = self.name, self.name.encode()
        self._votes = DurableVotes(self.harness.genesis, self.keypair.peer_id)
        self._pens = SimulatedPens(self.keypair.peer_id)
        self.start()

    # ---------------------------------------------------------------- PeerView interface

    @property
    def genesis(self) -> Genesis:
        return self.harness.genesis

    @property
    def running(self) -> GossipProtocol:
        return self.protocol

    def _current_replica(self, *, final: bool = False) -> Replica:
        self.apply_pending()
        return self.protocol.replica

    # ---------------------------------------------------------------- lifecycle

    def start(self) -> None:
        """Start a new protocol instance from the store's contents."""
        self.seed += 1
        stored = self.store.copy()
        stored.own_length = self.own_length
        drop_oldest(stored.peers, self.harness.config.address_book_limit)  # as a store on disk does
        self.protocol = GossipProtocol(
            self.harness.genesis,
            self.keypair,
            random=SeededRandom(self.seed),
            bootstrap=self.contacts,
            stored=stored,
            start=Start(alone=self.alone),
            pens=self._pens,
            config=self.harness.config,
        )
        self.readers: dict[str, Reader] = {}
        self.timer_us = 1 << 62
        self._carry_out(self.protocol.start(self.now()))
        if self.watched:
            self.apply_pending()
            self.protocol.replica.watched = True
            snapshot = self.protocol.replica.queries.snapshot()
            self.readers = {update.market: Reader(update) for update in snapshot}

    def crash(self) -> None:
        """Stop abruptly, losing all pending writes."""
        self.transaction = 0
        self.store.crash()
        self.unwritten.clear()
        self.verifying.clear()
        self.ledger_calls.clear()
        self.loads.clear()
        self.dialling.clear()
        self.submits.clear()
        for remote in self.links.values():
            if remote.pipe is not None:
                remote.pipe.put(self.harness.other(self).name, None)
        self.links.clear()

    def restore_backup(self, *, keep_entries: int) -> None:
        """Roll the stopped side's store back to an old backup, which the side cannot detect."""
        self._truncate_store(keep_entries)
        left = self._own_entries()
        first_seqs = [entry.seq for entry in left.values() if entry.author == entry.key]
        self.own_length = max(first_seqs, default=-1) + 1
        if self.genesis.witnesses:
            self.on_disk = {number: entry.id for number, entry in left.items()}
            self.may_fork = True
        self.corrupted = self.on_disk.keys() - left.keys()

    def corrupt_store(self, *, keep_entries: int) -> None:
        """Remove entries from the stopped side's store, which still records the own log's
        length."""
        self._truncate_store(keep_entries)
        self.corrupted = self.on_disk.keys() - self._own_entries().keys()

    def _own_entries(self) -> dict[int, Entry]:
        own_id = self.keypair.peer_id
        return {_number_of(entry): entry for entry in self.store.entries if entry.key == own_id}

    def _truncate_store(self, keep_entries: int) -> None:
        """Keep only the first ``keep_entries`` entries.

        Own entries that a fork voided before they were persisted are removed first: they have no
        place in the merge order, and never advanced a clock.
        """
        connected = [entry for entry in self.store.entries if entry.merge_key is not None]
        self.store.entries[:] = connected
        self.store.roll_back(keep_entries)

    def leave_and_return(self) -> None:
        """Shut down gracefully, complete the pending writes, and restart."""
        self.give(interface.Leave())
        assert not self.links, "a link is open after Leave"
        while self.store.pending:
            self.complete_write()
        self.protocol.own.leave_pen()
        self.crash()
        self.start()

    def now(self) -> Instant:
        now_us = self.harness.now_us
        return Instant(now_us, max(0, self.harness.epoch_us + now_us + self.clock_offset_us))

    # ---------------------------------------------------------------- inputs

    def give(self, event: interface.Input) -> None:
        if (finality := self.protocol.finality) is None:
            self._carry_out(self.protocol.handle(event, self.now()))
        else:
            signed = set(finality.consensus.voting.signed)
            certified = max(finality.checkpoints.certificates)
            self._carry_out(self.protocol.handle(event, self.now()))
            check_new_votes(self.protocol, signed, certified=certified)
        check_state(self.protocol, bootstrap=len(self.contacts))

    def apply_pending(self) -> None:
        self._carry_out(self.protocol.apply_now(self.now()))

    def _finish_replays(self) -> None:
        self._carry_out(self.protocol.apply_now(self.now(), at_once=True))

    def fire(self) -> None:
        if self.protocol._outbox._due_us.get("replay", inf) <= self.harness.now_us:
            self.replay_steps += 1
            self.replay_limit = max(self.replay_limit, max_replay_steps(self.protocol))
        else:
            self.firings += 1
        self.timer_us = 1 << 62
        self.give(interface.TimerFired())

    def next_link(self) -> LinkId:
        self._links_given += 1
        return self._links_given

    def link_attacker(self, peer_id: PeerId, address: Address | None, *, dialled: bool) -> None:
        link = self.next_link()
        self.links[link] = RemoteEnd(peer_id)
        process = bytes([link % 3])  # each attacker key runs in three processes
        self.give(interface.LinkUp(link, peer_id, address, dialled, process=process))

    def receive(self, link: LinkId, frame: bytes) -> None:
        remote = self.links[link]
        with suppress(RemoteError):
            match decode_message(frame, max_size=len(frame)):
                case GetBlock(id):
                    remote.asked_blocks.append(id)
        self.give(interface.Received(link, frame))

    def lose(self, link: LinkId, *, offence: bool = False) -> None:
        """Close a link, either as a broken connection or, with ``offence``, as a protocol violation
        that the transport detected.
        """
        remote = self.links.pop(link)
        if remote.pipe is not None:
            remote.pipe.put(self.harness.other(self).name, None)
        self.give(interface.LinkDown(link, violation=offence))

    def submit(self, instructions: tuple[Instruction, ...]) -> None:
        self._submits_given += 1
        self.submits[self._submits_given] = instructions
        self.give(interface.Submit(self._submits_given, instructions))

    def withdraw(self, token: int) -> None:
        """Withdraw a submission if it is still queued, as the driver does."""
        if self.protocol.own.is_queued(token):
            del self.submits[token]
            self.give(interface.Withdraw(token))

    def complete_write(self) -> None:
        """Complete the oldest pending write."""
        write = self.store.pending[0].write
        if write.signed:
            (entry,) = write.entries
            persisted = self.on_disk.setdefault(_number_of(entry), entry.id)
            assert persisted == entry.id, (
                f"seq {entry.seq} was signed twice, and both are on the disk"
            )
            self.unwritten.discard(entry.id)
        own_id = self.keypair.peer_id
        ends = [entry.seq + 1 for entry in write.entries if entry.author == own_id]
        self.own_length = max(self.own_length, *ends, 0)
        token = self.store.complete_write()
        self.transaction = max(0, self.transaction - 1)
        self.give(interface.Persisted(token))

    def fail_writes(self, reason: str) -> None:
        """Fail all pending writes."""
        token = self.store.pending[0].token
        for _, write in self.store.pending:
            if write.signed:
                self.unwritten.difference_update(entry.id for entry in write.entries)
        self.store.pending.clear()
        self.transaction = 0
        self.give(interface.PersistFailed(token, reason))

    def leave_writes_undecided(self) -> None:
        self.transaction = len(self.store.pending)
        self.give(
            interface.PersistUndecided(self.store.pending[0].token, "the disk does not answer")
        )

    def verify(self, at: int) -> None:
        """Complete the pending signature verification at index ``at``."""
        asked = self.verifying.pop(at)
        found = VERIFIER.check(asked.entries)
        self.checked.update(entry.id for entry in found if entry is not None)
        self.give(interface.Verified(asked.token, found))

    def answer_ledger_call(self, *, fails: bool = False) -> None:
        """Carry out the oldest read or write of the ledger."""
        call = self.ledger_calls.pop(0)
        if isinstance(call, interface.WriteBlocks):
            self.give(interface.BlocksWritten(not fails and self.store.write_blocks(call)))
        else:
            block = None if fails else self.store.blocks.get(call.id)
            self.give(interface.BlockRead(call.id, None if block is None else block.data))

    def load(self, reference: Reference) -> None:
        """Request a ledger block. As in the driver, readers of the same block share one request."""
        if reference.id not in self.loads:
            self.loads.add(reference.id)
            self.give(interface.LoadBlock(reference))

    def lose_ledger(self) -> None:
        self.store.blocks.clear()
        self.give(interface.LedgerDamaged())

    def refuse_dial(self, address: Address) -> None:
        del self.dialling[address]
        self.give(interface.NotAdmitted(address))  # a lie, which must do no lasting harm
        self.give(interface.DialFailed(address))

    # ---------------------------------------------------------------- outputs

    def _carry_out(self, outputs: list[interface.Output]) -> None:
        for output in outputs:
            match output:
                case interface.Send():
                    self._send(output)
                case interface.SetTimer(at_us):
                    assert at_us >= self.harness.now_us, f"a timer in the past: {at_us}"
                    self.timer_us = at_us
                case interface.Verify():
                    assert output.entries, "nothing to verify"
                    self.verifying.append(output)
                case interface.Persist():
                    self._write(output)
                case interface.Emit(event):
                    if isinstance(event, Update):
                        self.readers[event.market].read(event)
                case interface.Submitted(token) | interface.Refused(token) if token < 0:
                    pass  # the answer to an approval that the peer has submitted by itself
                case interface.Submitted(token):
                    assert self.submits.pop(token, None), "a reply to an unknown submit"
                    assert self.on_disk[output.seq] == output.entry_id, (
                        "receipt for an unpersisted entry"
                    )
                case interface.Refused(token, error):
                    assert self.submits.pop(token, None), "a reply to an unknown submit"
                    assert str(error), "a refusal without a reason"
                case interface.Dial(address, expected):
                    assert 0 < len(address) <= MAX_ADDRESS_BYTES and address not in self.dialling
                    assert expected != self.keypair.peer_id, "the peer dials its own id"
                    self.dialling[address] = expected
                case interface.DropLink():
                    self._drop(output)
                case interface.ReadBlock():
                    assert output not in self.ledger_calls, "a block is read twice at once"
                    self.ledger_calls.append(output)
                case interface.WriteBlocks():
                    self._write_blocks(output)
                case interface.BlockLoaded(id, data):
                    assert id in self.loads, "a block was loaded without a request"
                    assert data is None or block_id(data) == id, "a reader gets a forged block"
                    self.loads.remove(id)
                case interface.Warn(text):
                    assert text, "a warning without a text"
                case _:
                    raise AssertionError(f"no such output: {output!r}")

    def _send(self, send: interface.Send) -> None:
        remote = self.links.get(send.link)
        assert remote is not None, f"a frame for closed link {send.link}"
        limit_bytes = self.harness.config.max_frame_bytes
        message = decode_message(send.data, max_size=limit_bytes)
        assert encoded(message) == send.data
        self._votes.check(message, self.store)
        if isinstance(message, News):
            self._check_news(message)
        elif isinstance(message, Block):
            self._check_served(message, remote)
        if remote.pipe is None:
            remote.received.append(message)
        else:
            remote.pipe.put(self.harness.other(self).name, send.data)

    def _check_served(self, block: Block, remote: RemoteEnd) -> None:
        """Check that a served block was requested, is authentic, and is within the rate limit."""
        assert block.id in remote.asked_blocks, "a block that the link has not asked for"
        assert not block.data or block_id(block.data) == block.id, "a forged block is passed on"
        remote.asked_blocks.remove(block.id)
        remote.served_us.append(self.harness.now_us)
        limit = max_blocks_served(remote.served_us[-1] - remote.served_us[0])
        assert len(remote.served_us) <= limit, f"more than {limit} blocks are served to one link"

    def _write_blocks(self, write: interface.WriteBlocks) -> None:
        is_writing = any(isinstance(call, interface.WriteBlocks) for call in self.ledger_calls)
        assert not is_writing, "a second write of blocks is in flight"
        for block in write.blocks:
            assert block_id(block.data) == block.id, "a forged block is stored"
        self.ledger_calls.append(write)

    def _check_news(self, news: News) -> None:
        """Check that entries are sent only once persisted (own) or verified (those of others)."""
        for run in news.runs:
            for entry in decode_run(run, self.harness.genesis.network_id):
                self._check_sendable(entry.id)
        for head in news.heads:
            if head.length:
                self._check_sendable(head.head_id)

    def _check_sendable(self, entry_id: EntryId) -> None:
        assert entry_id not in self.unwritten, "an own entry is sent before it is persisted"
        assert entry_id in self.checked, "an unverified entry is relayed"

    def _write(self, persist: interface.Persist) -> None:
        assert persist.token not in {waiting.token for waiting in self.store.pending}
        self.store.pending.append(persist)
        write = persist.write
        if write.signed:
            (entry,) = write.entries
            assert entry.key == self.keypair.peer_id
            assert _number_of(entry) not in self.on_disk, f"seq {entry.seq} is signed again"
            assert not self.unwritten, "a second own entry is in flight"
            self.unwritten.add(entry.id)
            self.checked.add(entry.id)
        else:
            unverified = [entry for entry in write.entries if entry.id not in self.checked]
            assert not unverified, f"{unverified} are stored and were never verified"

    def _drop(self, drop: interface.DropLink) -> None:
        remote = self.links.pop(drop.link, None)
        assert remote is not None, f"closed link {drop.link} is dropped"
        assert drop.reason, f"link {drop.link} is dropped without a reason"
        if remote.pipe is not None:
            blamed = drop.violation or "broke a rule" in drop.reason
            assert not blamed, f"an honest peer was dropped: {drop.reason}"
            remote.pipe.put(self.harness.other(self).name, None)


def _number_of(entry: Entry) -> int:
    return numbered(entry.author, entry.seq)[1]
