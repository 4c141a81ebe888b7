"""Two honest peers, and the strangers that a fuzzer speaks for.

``Side`` is one honest peer: a real protocol object, with the driver's duties (``gossip/interface``)
carried out step by step, in the open, so that a script can be slow, fail a write or restart it. It
looks at every output: what goes out is well formed, verified and on the disk. The two sides are
joined by a ``Pipe``, whose frames a script may lose, double and reorder; to the strangers there is
only one direction, and what the sides tell them is remembered. After each input ``bounds`` are
checked. Nothing here is drawn at random: ``script`` decides what happens.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from fuzz.bounds import check_state, most_blocks, most_firings
from support.readers import Reader

from gossipbook.book.payload import Instruction
from gossipbook.errors import RemoteError
from gossipbook.genesis import Genesis
from gossipbook.gossip import interface
from gossipbook.gossip.config import GossipConfig
from gossipbook.gossip.interface import Address, LinkId
from gossipbook.gossip.peering import MAX_ADDRESS_BYTES
from gossipbook.identity import Keypair, PeerId
from gossipbook.ledger.tree import Reference, block_id
from gossipbook.log.clock import Instant
from gossipbook.log.entry import EntryId, decode_run
from gossipbook.log.seal import Seal, UpgradeSeal
from gossipbook.log.verification import Verifier
from gossipbook.peer_view import PeerView
from gossipbook.protocol.machine import GossipProtocol
from gossipbook.protocol.messages import (
    Handovers,
    Message,
    News,
    Ping,
    Seals,
    Votes,
    decode_message,
)
from gossipbook.protocol.messages import encode_message as encoded
from gossipbook.randomness import SeededRandom
from gossipbook.replica.market import Update
from gossipbook.replica.replica import Replica
from gossipbook.sim.simulated_peer import SimulatedStore
from gossipbook.sync.block_exchange import Block, GetBlock
from gossipbook.util.limits import drop_oldest

VERIFIER = Verifier()
REMEMBERED = 8
"""Messages of a side to a stranger that the stranger can still answer."""

CAPABILITY_SHIFT = 44
"""A ping announces the ledger with this bit of its token (docs/reference/wire.md)."""

MAX_PIPE_FRAMES = 64
"""A full pipe loses what comes next, as a slow link does."""


class Pipe:
    """A connection between the two sides, slow until a script delivers something."""

    def __init__(self) -> None:
        self.inbound: dict[str, deque[bytes | None]] = {"A": deque(), "B": deque()}
        self.links: dict[str, LinkId] = {}

    def put(self, receiver: str, frame: bytes | None) -> None:
        queue = self.inbound[receiver]
        if None not in queue and (frame is None or len(queue) < MAX_PIPE_FRAMES):
            queue.append(frame)


@dataclass(slots=True)
class Far:
    """The far end of a side's link: the other side, over a pipe, or a stranger."""

    peer_id: PeerId
    pipe: Pipe | None = None
    heard: deque[Message] = field(default_factory=lambda: deque(maxlen=REMEMBERED))
    has_announced_ledger: bool = False
    asked_blocks: list[bytes] = field(default_factory=list)
    """The ids in its requests that have no answer yet."""
    served_us: list[int] = field(default_factory=list)
    """When it was sent each block."""


@dataclass(eq=False)
class World:
    """The clock, and the two sides."""

    genesis: Genesis
    config: GossipConfig
    epoch_us: int
    now_us: int = 0
    sides: dict[str, Side] = field(default_factory=dict)

    @property
    def correct_peers(self) -> list[Side]:
        """The sides, for the simulator's checkers."""
        return list(self.sides.values())

    def other(self, side: Side) -> Side:
        return self.sides["B" if side.name == "A" else "A"]

    def connect(self, dialler: Side, target: Side) -> None:
        """The dialler has reached the target and both have proven who they are."""
        dialler.dialling.pop(target.address, None)
        pipe = Pipe()
        for side in (dialler, target):
            pipe.links[side.name] = side.next_link()
        # Both know of the connection before either is told: the first words go into it.
        for side in (dialler, target):
            side.links[pipe.links[side.name]] = Far(self.other(side).keypair.peer_id, pipe)
        for side, dialled in ((target, False), (dialler, True)):
            link, other = pipe.links[side.name], self.other(side)
            if link in side.links:
                side.give(interface.LinkUp(link, other.keypair.peer_id, other.address, dialled))

    def deliver(self, pipe: Pipe, side: Side, at: int = 0, *, keep: bool = False) -> None:
        """Hand a side one of the frames that are on the way to it, not past the end of them."""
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
            side.hear(link, frame)

    def pipes(self) -> list[Pipe]:
        """The pipes that still carry something or could."""
        fars = [far for side in self.sides.values() for far in side.links.values()]
        return list(dict.fromkeys(far.pipe for far in fars if far.pipe is not None))

    def advance(self, delta_us: int) -> None:
        """Let time pass; timers fire when they are due, and not without end."""
        until_us = self.now_us + delta_us
        for side in self.sides.values():
            side.firings = 0
        while True:
            due = min(self.sides.values(), key=lambda side: side.timer_us)
            if due.timer_us > until_us:
                break
            self.now_us = max(self.now_us, due.timer_us)
            due.fire()
            limit = most_firings(delta_us)
            assert due.firings <= limit, f"{due.firings} timers fired within {delta_us} us"
        self.now_us = until_us


@dataclass(eq=False)
class Side(PeerView):
    """One honest peer, its store and its user."""

    world: World
    name: str
    keypair: Keypair
    contacts: Sequence[Address]
    alone: bool
    watched: bool
    seed: int
    may_fork: bool
    """Whether somebody else signs with this side's key, be it the side's own past."""
    clock_offset_us: int = 0
    store: SimulatedStore = field(default_factory=SimulatedStore)
    transaction: int = 0
    """How many of the waiting writes share the transaction whose outcome is undecided."""
    links: dict[LinkId, Far] = field(default_factory=dict)
    verifying: list[interface.Verify] = field(default_factory=list)
    ledger_calls: list[interface.ReadBlock | interface.WriteBlocks] = field(default_factory=list)
    loads: set[bytes] = field(default_factory=set)
    """The blocks that its user waits for."""
    dialling: dict[Address, PeerId | None] = field(default_factory=dict)
    submits: dict[int, tuple[Instruction, ...]] = field(default_factory=dict)
    firings: int = 0
    checked: set[EntryId] = field(default_factory=set)
    """Entries whose signature was found good before the protocol was told so."""
    on_disk: dict[int, EntryId] = field(default_factory=dict)
    """By seq: what this side signed itself and its store holds."""
    unwritten: set[EntryId] = field(default_factory=set)
    own_length: int = 0
    """How long its own log was when it was last written, whoever brought the entries."""
    damaged: set[int] = field(default_factory=set)
    """Of those, what the disk has lost since."""
    _links_given: int = 0
    _submits_given: int = 0

    def __post_init__(self) -> None:
        self.index, self.address = self.name, self.name.encode()
        self.start()

    # ---------------------------------------------------------------- as a peer to be read

    @property
    def genesis(self) -> Genesis:
        return self.world.genesis

    @property
    def running(self) -> GossipProtocol:
        return self.protocol

    def _settled(self) -> Replica:
        self.settle()
        return self.protocol.replica

    # ---------------------------------------------------------------- a life

    def start(self) -> None:
        """Begin with what the store holds."""
        self.seed += 1
        stored = self.store.copy()
        stored.own_length = self.own_length
        drop_oldest(stored.peers, self.world.config.address_book_limit)  # as a store on disk does
        self.protocol = GossipProtocol(
            self.world.genesis,
            self.keypair,
            random=SeededRandom(self.seed),
            bootstrap=self.contacts,
            stored=stored,
            alone=self.alone,
            config=self.world.config,
        )
        self.readers: dict[str, Reader] = {}
        self.timer_us = 1 << 62
        self._carry_out(self.protocol.start(self.now()))
        if self.watched:
            self.settle()
            self.protocol.replica.watched = True
            snapshot = self.protocol.replica.snapshot()
            self.readers = {update.market: Reader(update) for update in snapshot}

    def crash(self) -> None:
        """End without a word. What was on its way to the disk is lost."""
        self.transaction = 0
        self.store.crash()
        self.unwritten.clear()
        self.verifying.clear()
        self.ledger_calls.clear()
        self.loads.clear()
        self.dialling.clear()
        self.submits.clear()
        for far in self.links.values():
            if far.pipe is not None:
                far.pipe.put(self.world.other(self).name, None)
        self.links.clear()

    def put_back(self, *, keep_entries: int) -> None:
        """Before a start: the store is an old backup, and nothing in it says so."""
        self._forget(keep_entries)
        own_id = self.keypair.peer_id
        self.on_disk = {one.seq: one.id for one in self.store.entries if one.author == own_id}
        self.own_length = max([seq + 1 for seq in self.on_disk], default=0)
        self.damaged.clear()
        self.may_fork = True

    def damage(self, *, keep_entries: int) -> None:
        """Before a start: entries are lost, and the store knows how many there were."""
        self._forget(keep_entries)
        own_id = self.keypair.peer_id
        left = {one.seq for one in self.store.entries if one.author == own_id}
        self.damaged = self.on_disk.keys() - left

    def _forget(self, keep_entries: int) -> None:
        """An own entry that a fork made void before it landed never got a place in the order: such
        entries go first, for no clock ever followed them."""
        connected = [entry for entry in self.store.entries if entry.merge_key is not None]
        self.store.entries[:] = connected
        self.store.forget(keep_entries)

    def leave_and_return(self) -> None:
        """Say goodbye, write down what waits, and come back as a new process."""
        self.give(interface.Leave())
        assert not self.links, "it left, and kept a link"
        while self.store.pending:
            self.land()
        self.crash()
        self.start()

    def now(self) -> Instant:
        now_us = self.world.now_us
        return Instant(now_us, max(0, self.world.epoch_us + now_us + self.clock_offset_us))

    # ---------------------------------------------------------------- inputs

    def give(self, what: interface.Input) -> None:
        self._carry_out(self.protocol.handle(what, self.now()))
        check_state(self.protocol, bootstrap=len(self.contacts))

    def settle(self) -> None:
        self._carry_out(self.protocol.settle_now(self.now()))

    def fire(self) -> None:
        self.firings += 1
        self.timer_us = 1 << 62
        self.give(interface.TimerFired())

    def next_link(self) -> LinkId:
        self._links_given += 1
        return self._links_given

    def link_stranger(self, peer_id: PeerId, address: Address | None, *, dialled: bool) -> None:
        link = self.next_link()
        self.links[link] = Far(peer_id)
        process = bytes([link % 3])  # it has three processes with one key
        self.give(interface.LinkUp(link, peer_id, address, dialled, process=process))

    def hear(self, link: LinkId, frame: bytes) -> None:
        far = self.links[link]
        with suppress(RemoteError):
            match decode_message(frame, max_size=len(frame)):
                case Ping(token) if token >> CAPABILITY_SHIFT & 1:
                    far.has_announced_ledger = True
                case GetBlock(id):
                    far.asked_blocks.append(id)
        self.give(interface.Received(link, frame))

    def lose(self, link: LinkId, *, offence: bool = False) -> None:
        """The connection breaks, or the transport has cut it off for what came over it."""
        far = self.links.pop(link)
        if far.pipe is not None:
            far.pipe.put(self.world.other(self).name, None)
        self.give(interface.LinkDown(link, violation=offence))

    def submit(self, instructions: tuple[Instruction, ...]) -> None:
        self._submits_given += 1
        self.submits[self._submits_given] = instructions
        self.give(interface.Submit(self._submits_given, instructions))

    def withdraw(self, token: int) -> None:
        """As the driver does: only what is still queued can be taken back."""
        if self.protocol.own.is_queued(token):
            del self.submits[token]
            self.give(interface.Withdraw(token))

    def land(self) -> None:
        """The first waiting write is on the disk."""
        write = self.store.pending[0].write
        if write.signed:
            (entry,) = write.entries
            there = self.on_disk.setdefault(entry.seq, entry.id)
            assert there == entry.id, f"seq {entry.seq} was signed twice, and both are on the disk"
            self.unwritten.discard(entry.id)
        own_id = self.keypair.peer_id
        ends = [entry.seq + 1 for entry in write.entries if entry.author == own_id]
        self.own_length = max(self.own_length, *ends, 0)
        token = self.store.land()
        self.transaction = max(0, self.transaction - 1)
        self.give(interface.Persisted(token))

    def fail_writes(self, reason: str) -> None:
        """Nothing of what waits gets onto the disk."""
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
        """Answer one of the questions for signatures."""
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
        """As the driver does: readers of one block share a request."""
        if reference.id not in self.loads:
            self.loads.add(reference.id)
            self.give(interface.LoadBlock(reference))

    def lose_ledger(self) -> None:
        self.store.blocks.clear()
        self.give(interface.LedgerDamaged())

    def refuse_dial(self, address: Address) -> None:
        del self.dialling[address]
        self.give(interface.DialFailed(address))

    # ---------------------------------------------------------------- outputs

    def _carry_out(self, outputs: list[interface.Output]) -> None:
        for output in outputs:
            match output:
                case interface.Send():
                    self._send(output)
                case interface.SetTimer(at_us):
                    assert at_us >= self.world.now_us, f"a timer in the past: {at_us}"
                    self.timer_us = at_us
                case interface.Verify():
                    assert output.entries, "nothing to verify"
                    self.verifying.append(output)
                case interface.Persist():
                    self._write(output)
                case interface.Emit(event):
                    if isinstance(event, Update):
                        self.readers[event.market].read(event)
                case interface.Submitted(token):
                    assert self.submits.pop(token, None), "an answer to no submit"
                    assert self.on_disk[output.seq] == output.entry_id, "a receipt before the disk"
                case interface.Refused(token, error):
                    assert self.submits.pop(token, None), "an answer to no submit"
                    assert str(error), "a refusal that does not say why"
                case interface.Dial(address, expected):
                    assert 0 < len(address) <= MAX_ADDRESS_BYTES and address not in self.dialling
                    assert expected != self.keypair.peer_id, "it dials itself knowingly"
                    self.dialling[address] = expected
                case interface.DropLink():
                    self._drop(output)
                case interface.ReadBlock():
                    assert output not in self.ledger_calls, "a block is read twice at once"
                    self.ledger_calls.append(output)
                case interface.WriteBlocks():
                    self._write_blocks(output)
                case interface.BlockLoaded(id, data):
                    assert id in self.loads, "an answer to no reader"
                    assert data is None or block_id(data) == id, "a reader gets a forged block"
                    self.loads.remove(id)
                case _:
                    raise AssertionError(f"no such output: {output!r}")

    def _send(self, send: interface.Send) -> None:
        far = self.links.get(send.link)
        assert far is not None, f"a frame for link {send.link}, which is gone"
        limit_bytes = self.world.config.max_frame_bytes
        said = decode_message(send.data, max_size=limit_bytes)
        assert encoded(said) == send.data
        if isinstance(said, News):
            self._check_own_words(said)
        elif isinstance(said, Block):
            self._check_served(said, far)
        elif self._needs_ledger_capability(said):
            assert far.has_announced_ledger, f"{said} goes to a link without the capability"
        if far.pipe is None:
            far.heard.append(said)
        else:
            far.pipe.put(self.world.other(self).name, send.data)

    def _needs_ledger_capability(self, message: Message) -> bool:
        """Return whether 0.3 would be unable to read the message, or what it offers."""
        seals: Sequence[bytes] = ()
        match message:
            case GetBlock():
                return True
            case Handovers(contents, vouched) if contents:
                kept = {kept.number: kept for kept in self.protocol.replica.checkpoints}
                return kept[vouched[-1].number].extension is not None
            case Votes():
                seals = message.seals
            case Seals():
                seals = [seal for seal, _ in message.seals]
        network_id = self.world.genesis.network_id
        return any(isinstance(Seal.decode(seal, network_id), UpgradeSeal) for seal in seals)

    def _check_served(self, block: Block, far: Far) -> None:
        """A block answers a request, which shows that the link understands it."""
        assert block.id in far.asked_blocks, "a block that the link has not asked for"
        assert not block.data or block_id(block.data) == block.id, "a forged block is passed on"
        far.asked_blocks.remove(block.id)
        far.served_us.append(self.world.now_us)
        limit = most_blocks(far.served_us[-1] - far.served_us[0])
        assert len(far.served_us) <= limit, f"more than {limit} blocks are served to one link"

    def _write_blocks(self, write: interface.WriteBlocks) -> None:
        is_writing = any(isinstance(call, interface.WriteBlocks) for call in self.ledger_calls)
        assert not is_writing, "a second write of blocks is in flight"
        for block in write.blocks:
            assert block_id(block.data) == block.id, "a forged block is stored"
        self.ledger_calls.append(write)

    def _check_own_words(self, news: News) -> None:
        """Before others see entries, own ones are on the disk and others' ones are verified."""
        for run in news.runs:
            for entry in decode_run(run, self.world.genesis.network_id):
                self._check_word(entry.id)
        for head in news.heads:
            if head.length:
                self._check_word(head.head_id)

    def _check_word(self, entry_id: EntryId) -> None:
        assert entry_id not in self.unwritten, "an own entry is out before the disk has it"
        assert entry_id in self.checked, "an entry is passed on that nobody has verified"

    def _write(self, persist: interface.Persist) -> None:
        assert persist.token not in {waiting.token for waiting in self.store.pending}
        self.store.pending.append(persist)
        write = persist.write
        if write.signed:
            (entry,) = write.entries
            assert entry.author == self.keypair.peer_id
            assert entry.seq not in self.on_disk, f"seq {entry.seq} is signed again"
            assert not self.unwritten, "a second own entry is in flight"
            self.unwritten.add(entry.id)
            self.checked.add(entry.id)
        else:
            unverified = [entry for entry in write.entries if entry.id not in self.checked]
            assert not unverified, f"{unverified} are stored and were never verified"

    def _drop(self, drop: interface.DropLink) -> None:
        far = self.links.pop(drop.link, None)
        assert far is not None, f"link {drop.link} is dropped, which is gone"
        assert drop.reason, f"link {drop.link} is dropped without a reason"
        if far.pipe is not None:
            blamed = drop.violation or "broke a rule" in drop.reason
            assert not blamed, f"an honest peer was dropped: {drop.reason}"
            far.pipe.put(self.world.other(self).name, None)
