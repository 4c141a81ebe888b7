"""Interprets a fuzzer's input as a script of events for two honest peers.

The first two bytes configure the harness: limits, membership, and which I/O completes
automatically. Each step then consumes one byte for its kind, and a few for its parameters:

- Frames between the two peers are delivered, dropped, duplicated or reordered.
- Attackers connect, send generated, corrupted or presigned messages, and give true or false
  replies.
- Writes complete, fail or stall, signature checks complete late, and time passes.

At the end of the input, the attackers disconnect and all pending I/O completes. The two peers must
then converge, and match both a replay of their logs and the events that their readers received.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from enum import IntFlag

from campaigns.fuzz.draws import Draws
from campaigns.fuzz.grammar import ADDRESSES, Grammar
from campaigns.fuzz.harness import Harness, Pipe, RemoteEnd, Side
from campaigns.fuzz.pool import NOW_MS, Pool, pool_of
from reference.authors import GENESIS, START_MS
from support.message_examples import ALICE, BOB, EXAMPLES, OTHER

from gossipbook.book.events import Carried
from gossipbook.book.order_types import GTC, IOC
from gossipbook.book.payload import BUY, SELL, Cancellation, Instruction, Placement, Replacement
from gossipbook.finality.messages import encode_message
from gossipbook.finality.replica.replica import checkpoints_of
from gossipbook.finality.sync.block_exchange import Block, GetBlock
from gossipbook.genesis import Genesis
from gossipbook.gossip.anti_entropy import AllHeads, GetHeads
from gossipbook.gossip.fetching import GetEntries, News
from gossipbook.gossip.forks import GetIds, Ids
from gossipbook.gossip.framework.config import GossipConfig
from gossipbook.gossip.framework.interface import Learn
from gossipbook.gossip.framework.outbox import Message
from gossipbook.gossip.names import GetNames
from gossipbook.gossip.overlay.pings import Ping, Pong
from gossipbook.gossip.overlay.status_flags import StatusFlag, ping_token
from gossipbook.identity import Keypair, PeerId
from gossipbook.log.entry import Entry, decode_run, encode_run
from gossipbook.log.ids import LogId, key_of_log, located
from gossipbook.replica.packed_replica import packer_of
from gossipbook.replica.replica import Replica
from gossipbook.sim.checkers import check_books, check_replay

A_KEY, B_KEY = Keypair.from_seed(b"\x01" * 32), Keypair.from_seed(b"\x02" * 32)
ATTACKERS = (11, 12, 13, 14, 15)
ATTACKER_KEYS = {number: Keypair.from_seed(bytes([number]) * 32) for number in ATTACKERS}
STOLEN = 1
"""The number of honest peer A's key. With ``Kind.STOLEN_KEY``, the attackers also have this key."""

MEMBERS_ONLY = Genesis(
    "members",
    GENESIS.markets,
    members=[A_KEY.peer_id, B_KEY.peer_id, *[ATTACKER_KEYS[n].peer_id for n in ATTACKERS[:3]]],
    start=START_MS,
    witnesses=[A_KEY.peer_id, B_KEY.peer_id],
)
WITH_LEDGER = MEMBERS_ONLY.changed(name="ledger", checkpoint_every=2)
WIDE = GossipConfig()
TIGHT = GossipConfig(
    link_target=2,
    link_limit=3,
    address_book_limit=4,
    ban_us=2_000_000,
    push_entries=2,
    whole_frontier_limit=1,
    small_frontier_limit=0,
    chunk_entries=2,
    chunk_bytes=300,
    fetches_per_author=2,
    fetches_per_link=2,
    unknown_authors_limit=3,
    verifying_bytes_limit=600,
    verify_bytes=200,
    settle_commands=3,
    audit_slice_commands=3,
)

DELAYS_US = (0, 1, 1_000, 5_000, 20_000, 100_000, 500_000, 1_000_000, 2_500_000, 6_000_000)
FLOODS = (6, 6, 6, 450)
OFFSETS_US = (0, 0, 0, 200_000, -200_000, 3_000_000, -3_000_000, 3_600_000_000)
OFFER_BIT = ping_token(StatusFlag.CORRECTED_CLOCK, 0)

UNNAMED_EXAMPLES = EXAMPLES[:-3]
"""The grammar draws the messages about names. More examples would change recorded scripts."""


class Kind(IntFlag):
    """The first byte of a script: the configuration of the harness."""

    MEMBERS_ONLY = 1
    TIGHT = 2  # every limit is low
    STOLEN_KEY = 4  # the attackers also have A's key
    MORE_CONTACTS = 8
    ALONE = 16  # the peers skip the double-sign check
    WATCHED = 32  # readers consume the updates
    LINKED = 64  # the two peers start out linked
    ATTACKER = 128  # A starts out linked to an attacker


class Pace(IntFlag):
    """The kinds of I/O that complete automatically after each step. They are set by the low bits of
    a script's second byte, which also seeds the peers' RNG.
    """

    WRITES = 1
    VERIFIES = 2
    DELIVERS = 4
    ALL = 7


LEDGER_SEEDS = 0xE0
"""If the second byte is at least this value, the script starts with checkpoints and ledger blocks.
"""

FURTHER_SEEDS = range(0x10, 0x40)
"""With a second byte in this range, the attackers have further logs, and lie about those of others.
"""

NAME_SEEDS = (0x67, 0x6F, 0x77, 0xA7, 0xAF, 0xB7)
"""With one of these second bytes, the attackers also announce names. No seed script has one."""

STEPS = (
    "wait",
    "wait",
    "deliver",
    "deliver",
    "disturb",
    "send_message",
    "send_message",
    "send_message",
    "send_entries",
    "send_entries",
    "answer",
    "answer",
    "send_garbage",
    "submit",
    "submit",
    "complete_write",
    "fail_write",
    "verify",
    "link_attacker",
    "connect",
    "lose_link",
    "answer_dial",
    "use",
    "restart",
)
"""The names of the step methods. A name that is listed twice is chosen twice as often."""

EQUAL_WITHIN_US = 40_000_000
HOP_US = 1_000
MAX_PASSES = 4_000

BUDGET_LOGS = 16
BUDGET_BYTES = 4 << 20
"""The documented budget of a key's held-back entries."""


def play(data: bytes) -> Harness:
    """Run a script to its end. Raises AssertionError if an invariant is violated."""
    decode_run.cache_clear()
    script = Script(Draws(data))
    while script.draws:
        script.step()
    script.finish()
    return script.harness


class Script:
    """A harness, and the steps that a script can perform on it."""

    def __init__(self, draws: Draws) -> None:
        self.draws = draws
        kind, seed = Kind(draws.below(256)), draws.below(256)
        self.pace = Pace(seed & Pace.ALL)
        self.has_names = seed in NAME_SEEDS
        genesis = MEMBERS_ONLY if Kind.MEMBERS_ONLY in kind else GENESIS
        if seed >= LEDGER_SEEDS:
            genesis = WITH_LEDGER
        self.harness = Harness(
            genesis,
            TIGHT if Kind.TIGHT in kind else WIDE,
            epoch_us=(START_MS + NOW_MS) * 1_000,
        )
        key_is_stolen = Kind.STOLEN_KEY in kind
        numbers = *ATTACKERS, *([STOLEN] if key_is_stolen else [])
        self.pool: Pool = pool_of(genesis, numbers, has_further_logs=seed in FURTHER_SEEDS)
        for name, keypair, other in (("A", A_KEY, b"B"), ("B", B_KEY, b"A")):
            side = Side(
                self.harness,
                name,
                keypair,
                contacts=[other, b"11"] if Kind.MORE_CONTACTS in kind else [other],
                alone=Kind.ALONE in kind,
                watched=Kind.WATCHED in kind,
                seed=seed,
                may_fork=key_is_stolen and name == "A",
            )
            self.harness.sides[name] = side
        self.side = self.harness.sides["A"]
        if genesis is WITH_LEDGER:
            self._make_ledger(stay_linked=Kind.LINKED in kind)
        elif Kind.LINKED in kind:
            self.harness.connect(self.harness.sides["A"], self.harness.sides["B"])
        if Kind.ATTACKER in kind:
            self.link_attacker()

    def _make_ledger(self, *, stay_linked: bool) -> None:
        """Trade until the oldest trades are pruned from the logs and remain only in the ledger."""
        self.harness.connect(self.side, self.harness.other(self.side))
        for _ in range(3):
            self.side.submit(
                (
                    Placement(0, BUY, price=100, quantity=1, order_type=GTC),
                    Placement(0, SELL, price=100, quantity=1, order_type=GTC),
                )
            )
            self._converge()
        for _ in range(MAX_PASSES):
            if checkpoints_of(self.side.replica)[0].number > 0:
                break
            self.harness.advance(HOP_US)
            self._complete_all_io()
        else:
            raise AssertionError("no history was pruned")
        if not stay_linked:
            for link in list(self.side.links):
                self.side.lose(link)

    def step(self) -> None:
        """Run one step, chosen by the next bytes of the fuzzer's input."""
        choice = self.draws.below(256)
        self.side = self.harness.sides["AAAB"[choice >> 6]]
        getattr(self, STEPS[(choice & 63) % len(STEPS)])()
        self._complete_automatic_io()

    def _complete_automatic_io(self) -> None:
        for side in self.harness.sides.values():
            while Pace.VERIFIES in self.pace and side.verifying:
                side.verify(0)
            while Pace.WRITES in self.pace and side.store.pending and not side.transaction:
                side.complete_write()
            while Pace.WRITES in self.pace and side.ledger_calls:
                side.answer_ledger_call()
        if Pace.DELIVERS in self.pace:
            self._deliver_all()

    # ---------------------------------------------------------------- time and frames

    def wait(self) -> None:
        self.harness.advance(self.draws.choice(DELAYS_US))

    def deliver(self) -> None:
        """Deliver some of the frames in flight to the currently selected honest peer."""
        for _ in range(1 + self.draws.below(8)):
            for pipe in self._pipes():
                if pipe.inbound[self.side.name]:
                    self.harness.deliver(pipe, self.side)

    def disturb(self) -> None:
        """Drop, duplicate or reorder a frame."""
        pipes = [pipe for pipe in self._pipes() if pipe.inbound[self.side.name]]
        if not pipes:
            return
        pipe = self.draws.choice(pipes)
        queue = pipe.inbound[self.side.name]
        what, at = self.draws.below(3), self.draws.below(min(4, len(queue)))
        if what == 0 and queue[at] is not None:
            del queue[at]
        elif queue[at] is not None:
            self.harness.deliver(pipe, self.side, at, keep=what == 1)

    def _pipes(self) -> list[Pipe]:
        return [remote.pipe for remote in self.side.links.values() if remote.pipe is not None]

    # ---------------------------------------------------------------- attackers

    def send_message(self) -> None:
        """Send a well-formed message with arbitrary field values from an attacker."""
        draw = Grammar.about_names if self.has_names and self.draws.below(2) else Grammar.message
        self._send_from_attacker(lambda remote: [draw(self.grammar_of(remote))])

    def send_entries(self) -> None:
        """Send valid or forged entries of any author from an attacker."""
        self._send_from_attacker(self._entries)

    def _entries(self, remote: RemoteEnd) -> list[Message]:
        runs = tuple([self.grammar_of(remote).run() for _ in range(1 + self.draws.below(3))])
        if self.pool.has_further_logs and self.draws.below(4) == 1:
            runs += self.grammar_of(remote).many_logs()
        return [News(runs, reply=bool(self.draws.below(2)))]

    def answer(self) -> None:
        """Reply to one of the recent messages that the side sent to an attacker."""
        self._send_from_attacker(self._answers)

    def _answers(self, remote: RemoteEnd) -> Sequence[Message]:
        received = remote.received
        if not received:
            return ()
        request = received[-1 - self.draws.below(len(received))]
        if isinstance(request, GetNames):
            return [self.grammar_of(remote).names(request.after)]
        return self._replies(request)

    def send_garbage(self) -> None:
        """Send arbitrary bytes or a corrupted message from an attacker."""
        self._send_from_attacker(self._garbage)

    def _garbage(self, remote: RemoteEnd) -> list[Message | bytes]:
        match self.draws.below(4):
            case 0:
                return [self.draws.take(self.draws.below(64))]
            case 1:
                return [_without_signatures(self._corrupted(self.draws.choice(UNNAMED_EXAMPLES)))]
            case 2 if remote.received:
                return [remote.received[-1]]  # an echo
        return [self._corrupted(self.grammar_of(remote).message())]

    def _send_from_attacker(
        self, generate: Callable[[RemoteEnd], Iterable[Message | bytes]]
    ) -> None:
        """Send the generated messages from a linked attacker, stopping if its link is dropped."""
        linked = [(link, remote) for link, remote in self.side.links.items() if remote.pipe is None]
        if linked:
            link, remote = self.draws.choice(linked)
            for item in generate(remote):
                if link in self.side.links:
                    frame = item if isinstance(item, bytes) else encode_message(item)
                    self.side.receive(link, frame)

    def link_attacker(self) -> None:
        """Link an attacker, by an inbound connection or at an address that the side has dialled."""
        number = self.draws.choice(ATTACKERS)
        how = self.draws.below(8)
        if how == 7:  # the attacker reflects the side's own hello
            self.side.link_attacker(self.side.keypair.peer_id, self.side.address, dialled=False)
            return
        peer_id = ATTACKER_KEYS[number].peer_id
        address = None if how == 0 else str(number).encode()
        dialled = how == 1 and address in self.side.dialling
        if dialled and address is not None:
            del self.side.dialling[address]
        self.side.link_attacker(peer_id, address, dialled=dialled)

    def grammar_of(self, remote: RemoteEnd) -> Grammar:
        keypair = next(key for key in ATTACKER_KEYS.values() if key.peer_id == remote.peer_id)
        return Grammar(self.draws, keypair, self.side, self.pool)

    def _corrupted(self, message: Message) -> bytes:
        corrupted = bytearray(encode_message(message))
        for _ in range(1 + self.draws.below(3)):
            at = self.draws.below(max(1, len(corrupted)))
            match self.draws.below(3):
                case 0:
                    corrupted[at : at + 1] = self.draws.take(1)
                case 1:
                    corrupted[at:at] = self.draws.take(1 + self.draws.below(3))
                case _:
                    del corrupted[at : at + 1 + self.draws.below(8)]
        return bytes(corrupted)

    def _replies(self, request: Message) -> Sequence[Message]:
        """Return an attacker's replies to a request, built from the other honest peer's state or
        from the presigned entries.
        """
        replica = self.harness.other(self.side).protocol.replica
        match request:
            case Ping(token):
                return self._pongs(token)
            case GetIds(author, seqs):
                log = self._some_log(author)
                ids = [(seq, log[seq].id) for seq in seqs if seq < len(log)]
                return [Ids(author, tuple(ids))]
            case GetEntries(ranges):
                return [self._some_of(ranges)]
            case GetHeads():
                return [AllHeads(tuple(replica.frontier.heads()))]
            case GetBlock(id):
                block = self.harness.other(self.side).store.blocks.get(id)
                data = b"" if block is None else block.data
                return [Block(id, self.draws.choice([data, b"", data + b"!"]))]
        return []

    def _pongs(self, token: int) -> list[Message]:
        """Return a pong with no offer, with one, or with two that differ. One byte decides that:
        a further draw would change the meaning of recorded scripts.
        """
        rest, clock = divmod(self.draws.below(256), len(OFFSETS_US))
        kind, offer = divmod(rest, len(OFFSETS_US))
        wall_us = self.harness.epoch_us + self.harness.now_us
        plain = Pong(token, wall_us + OFFSETS_US[clock])
        offering = plain._replace(offer_us=wall_us + OFFSETS_US[offer])
        corrected = offering._replace(token=token | OFFER_BIT)
        return [[plain], [offering], [corrected], [offering, corrected]][kind]

    def _some_log(self, author: PeerId) -> list[Entry]:
        if author in self.pool.logs:
            return self.pool.entries_of(author, self.draws.below(4))
        log = self.harness.other(self.side).protocol.replica.logs.get(author)
        return [] if log is None else list(log.entries)

    def _some_of(self, ranges: Sequence[tuple[PeerId, int, int]]) -> News:
        runs = []
        for author, first, count in ranges:
            entries = self._some_log(author)[first : first + count]
            if entries:
                runs.append(encode_run(entries))
        return News(tuple(runs), reply=True)

    # ---------------------------------------------------------------- users, disks and threads

    def submit(self) -> None:
        orders = [self._order() for _ in range(1 + self.draws.below(3))]
        self.side.submit(tuple(orders))

    def _order(self) -> Instruction:
        draws = self.draws
        market, kind = draws.below(2), draws.below(8)
        if kind < 5:
            price = 96 + draws.below(8)
            return Placement(
                market,
                kind % 2,
                price=price,
                quantity=1 + draws.below(9),
                order_type=draws.below(4),
            )
        target = (market, draws.below(4), draws.below(3))
        if kind == 5:
            return Cancellation(*target)
        if kind == 6:
            return Replacement(
                *target, price=96 + draws.below(8), quantity=1 + draws.below(9), reduce_by=0
            )
        return Placement(
            market, draws.below(2), price=0, quantity=1 + draws.below(9), order_type=IOC
        )

    def complete_write(self) -> None:
        if self.side.ledger_calls and self.draws.below(2):
            self.side.answer_ledger_call()
        elif self.side.store.pending:
            self.side.complete_write()

    def fail_write(self) -> None:
        if self.side.ledger_calls and self.draws.below(2):
            self.side.answer_ledger_call(fails=True)
            return
        if not self.side.store.pending:
            return
        if self.draws.below(2) and not self.side.transaction:
            self.side.leave_writes_undecided()
        else:
            self.side.fail_writes("the disk is full")

    def verify(self) -> None:
        if self.side.verifying:
            self.side.verify(self.draws.below(len(self.side.verifying)))

    def use(self) -> None:
        """Perform a random local action, such as a graceful restart, a query or a clock change."""
        match self.draws.below(6):
            case 0:
                self.side.leave_and_return()
            case 5:
                self.side.apply_pending()
            case 1 if self.side.submits:
                self.side.withdraw(self.draws.choice(list(self.side.submits)))
            case 2:
                known_as = self.draws.choice([None, *self.pool.authors])
                self.side.give(Learn(self.draws.choice(ADDRESSES), known_as))
            case 3:
                self.side.clock_offset_us = self.draws.choice(OFFSETS_US)
            case 4 if self.harness.genesis is WITH_LEDGER:
                self._use_ledger()
            case _:
                self.side.book("AAA")

    def _use_ledger(self) -> None:
        """Erase the peer's ledger, read it, or flood the peer with an attacker's block requests."""
        match self.draws.below(3):
            case 0:
                self.side.lose_ledger()
            case 1:
                for root in self.side.replica.queries.ledger("AAA").roots:
                    self.side.load(root)
            case _:
                self._send_from_attacker(self._flood)

    def _flood(self, remote: RemoteEnd) -> Iterator[Message]:
        request = GetBlock(self.grammar_of(remote).block().id)
        for _ in range(self.draws.choice(FLOODS)):
            yield request
            while Pace.WRITES in self.pace and self.side.ledger_calls:
                self.side.answer_ledger_call()

    def restart(self) -> None:
        """Crash the side and restart it, sometimes from a stale or corrupt store."""
        if self.side.transaction and self.draws.below(2):
            for _ in range(self.side.transaction):  # the undecided transaction did commit
                self.side.complete_write()
        self.side.crash()
        how, kept = self.draws.below(8), self.draws.below(4)
        if how == 1:
            self.side.restore_backup(keep_entries=kept)
        elif how == 2:
            self.side.corrupt_store(keep_entries=kept)
        self.side.start()

    # ---------------------------------------------------------------- links

    def connect(self) -> None:
        self.harness.connect(self.side, self.harness.other(self.side))

    def lose_link(self) -> None:
        if self.side.links:
            link = self.draws.choice(list(self.side.links))
            is_attacker = self.side.links[link].pipe is None
            self.side.lose(link, offence=is_attacker and self.draws.below(4) == 1)

    def answer_dial(self) -> None:
        if self.side.dialling:
            self._answer_dial(self.side, self.draws.choice(list(self.side.dialling)))

    def _answer_dial(self, side: Side, address: bytes) -> None:
        if address.decode(errors="replace") == self.harness.other(side).name:
            self.harness.connect(side, self.harness.other(side))
        else:
            side.refuse_dial(address)

    # ---------------------------------------------------------------- final checks

    def finish(self) -> None:
        """Disconnect the attackers, complete all pending I/O, and check the final state."""
        harness = self.harness
        for side in harness.sides.values():
            side.clock_offset_us = 0
            for link in [link for link, remote in side.links.items() if remote.pipe is None]:
                side.lose(link)
        self._converge()
        self._check_replicas()

    def _check_replicas(self) -> None:
        harness = self.harness
        check_replay(harness)  # type: ignore[arg-type]
        check_books(harness)  # type: ignore[arg-type]
        for side in harness.sides.values():
            check_readers(side)
            if not side.may_fork:
                check_own_log(side)
        a, b = (side.replica for side in harness.sides.values())
        if _applied_lengths(a) == _applied_lengths(b):
            assert a.book_root() == b.book_root(), "equal logs, unequal books"

    def _converge(self) -> None:
        """Run until the sides are equal and nothing is pending."""
        harness = self.harness
        until_us = harness.now_us + EQUAL_WITHIN_US
        for _ in range(MAX_PASSES):
            self._complete_all_io()
            if self._has_converged():
                break
            self._give_up_lost_seals()
            soonest_us = min(side.timer_us for side in harness.sides.values())
            busy = any(pipe.inbound[name] for pipe in harness.pipes() for name in harness.sides)
            harness.advance(HOP_US if busy else max(HOP_US, soonest_us - harness.now_us))
            assert harness.now_us < until_us, f"not equal after 40 s: {self._difference()}"
        else:
            raise AssertionError(f"not equal after {MAX_PASSES} passes: {self._difference()}")

    def _complete_all_io(self) -> None:
        for side in self.harness.sides.values():
            for address in list(side.dialling):
                if address in side.dialling:
                    self._answer_dial(side, address)
            while side.verifying:
                side.verify(0)
            while side.store.pending:
                side.complete_write()
            while side.ledger_calls:
                side.answer_ledger_call()
        self._deliver_all()

    def _deliver_all(self) -> None:
        """Deliver the frames that are in flight now, but not the replies to them."""
        for pipe in self.harness.pipes():
            for side in self.harness.sides.values():
                for _ in range(len(pipe.inbound[side.name])):
                    self.harness.deliver(pipe, side)

    def _has_converged(self) -> bool:
        a, b = self.harness.sides.values()
        if a.genesis.witnesses and not self._is_final():
            return False
        if any(packer_of(side.replica) and packer_of(side.replica).is_replaying for side in (a, b)):
            return False  # a book can lack a late order while its replay runs
        return self._have_equal_logs() and not any(
            side.submits or side.store.pending or side.loads for side in (a, b)
        )

    def _give_up_lost_seals(self) -> None:
        """Replace the store of each side that knows the certificate of a seal that neither holds.

        Such a witness rightly never votes again, so an operator has to give that seal up. Until
        then, the sides must agree on everything that is left.
        """
        a, b = sides = self.harness.sides.values()
        if a.protocol.finality is None:
            return
        waiting = [
            side for side in sides if side.protocol.finality.state_sync.knows_later_checkpoint
        ]
        if waiting and a.replica.sealed.id == b.replica.sealed.id and self._have_equal_logs():
            self._check_replicas()
            for side in waiting:
                side.crash()
                side.restore_backup(keep_entries=0)
                side.start()

    def _have_equal_logs(self) -> bool:
        """Return whether the logs are equal, apart from entries that a side may refuse for now."""
        a, b = (side.replica for side in self.harness.sides.values())
        if a.frontier.root() == b.frontier.root():
            return True
        differing = {head.author for head in {*a.frontier.heads()} ^ {*b.frontier.heads()}}
        return all(
            _may_refuse_rest(author, ours=a, theirs=b) or _may_refuse_rest(author, ours=b, theirs=a)
            for author in differing
        )

    def _is_final(self) -> bool:
        """Return whether both sides have sealed every entry that is not future-dated.

        If a side may not sign, no seal can be expected, and the check is relaxed.
        """
        seals = {side.replica.sealed.id for side in self.harness.sides.values()}
        if not all(side.protocol.own.guard.is_confirmed for side in self.harness.sides.values()):
            return len(seals) == 1 or self.harness.genesis is not WITH_LEDGER  # roots depend on it
        oldest_ms = [
            (side.replica.oldest_unsealed_ms(), side.protocol.local_ms)
            for side in self.harness.sides.values()
        ]
        return len(seals) == 1 and all(old is None or old > now for old, now in oldest_ms)

    def _difference(self) -> str:
        return "; ".join(
            f"{side.name}: {side.replica.frontier.heads()} {len(side.submits)} submits, "
            f"seal {side.replica.sealed.number}, {len(side.loads)} loads, "
            f"{len(side.links)} links"
            for side in self.harness.sides.values()
        )


def _may_refuse_rest(author: LogId, *, ours: Replica, theirs: Replica) -> bool:
    """Return whether our log is a prefix of theirs, the rest of which is held back, and its key has
    used up its budget here (``docs/design/replication.md``).
    """
    head, longer = ours.head(author), theirs.head(author)
    if head.length >= longer.length or head.forked_at != longer.forked_at:
        return False
    is_prefix = head.length == 0 or theirs.logs[author].id_at(head.length - 1) == head.head_id
    if not is_prefix or theirs.delivery.applied_length(author) > head.length:
        return False
    holding = [log for log in ours.delivery.held_authors if key_of_log(log) == key_of_log(author)]
    lacks_place = author not in holding and len(holding) >= BUDGET_LOGS
    return lacks_place or sum(map(ours.delivery.held_bytes, holding)) >= BUDGET_BYTES


def _applied_lengths(replica: Replica) -> dict[LogId, int]:
    lengths = {author: replica.delivery.applied_length(author) for author in replica.logs}
    return {author: length for author, length in lengths.items() if length}


def check_readers(side: Side) -> None:
    """Check that each reader holds exactly the events that are currently valid."""
    for update in side.replica.queries.snapshot() if side.readers else ():
        reader = side.readers[update.market]
        valid = {event.identity: event for event in update.events}
        delivered = reader.events
        if checkpoints_of(side.replica)[-1].number:  # the snapshot lacks what is pruned
            pruned = {event.identity for event in reader.final} - valid.keys()
            delivered = {
                identity: event for identity, event in delivered.items() if identity not in pruned
            }
            valid = {key: event for key, event in valid.items() if not isinstance(event, Carried)}
        assert delivered == valid or not reader.is_whole, (
            f"the {update.market} reader has wrong events"
        )


def _without_signatures(example: bytes) -> bytes:
    """Erase the signatures of an example's entries, whose keys are those of the honest peers."""
    for entry in (*ALICE.entries, *BOB.entries, *OTHER.entries):
        example = example.replace(entry.signature, bytes(64))
    return example


def check_own_log(side: Side) -> None:
    """Check that the side's logs have no fork, and contain every entry that it signed and
    persisted. One that its store has lost must be there if the other side has stored it.
    """
    first = side.replica.head(side.peer_id)
    assert first.forked_at is None, "an honest peer's log is marked as forked"
    held = {entry.id for entry in side.harness.other(side).store.entries}
    for number, entry_id in side.on_disk.items():
        log_id, seq = located(side.peer_id, number)
        own = side.replica.logs.get(log_id)
        assert own is None or own.forked_at is None, "an honest peer's log is marked as forked"
        is_here = own is not None and (seq < own.first or own.id_at(seq) == entry_id)
        is_gone = number in side.corrupted and entry_id not in held
        assert is_here or is_gone, f"own entry {number} is lost"
