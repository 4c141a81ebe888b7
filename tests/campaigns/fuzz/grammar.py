"""A generator of well-formed protocol messages of every kind, with arbitrary field values.

The values are plausible: log lengths near the receiver's, roots that are correct or invented, and
presigned entries and proofs that may or may not fit the receiver's state.
"""

from collections.abc import Callable, Sequence
from itertools import starmap
from typing import Any

from campaigns.fuzz.draws import Draws
from campaigns.fuzz.harness import FLAG_SHIFT, Side
from campaigns.fuzz.pool import NOW_MS, Pool
from reference.authors import at, buy, fresh

from gossipbook.book.payload import encode_payload
from gossipbook.finality import messages
from gossipbook.finality.consensus.witness_status import CannotVote
from gossipbook.finality.overlay.tunnels import MAX_RELAYS, Seeking, TunnelCall
from gossipbook.finality.replica.replica import checkpoints_of
from gossipbook.finality.replica.seal_builder import SealBuilder
from gossipbook.finality.sync.block_exchange import Block, GetBlock
from gossipbook.finality.sync.totals_download import GetSums, SumsPart
from gossipbook.gossip.anti_entropy import AllHeads, Compare, GetHeads
from gossipbook.gossip.fetching import GetEntries, News
from gossipbook.gossip.forks import ForkProofs, GetIds, Ids
from gossipbook.gossip.framework.outbox import Message
from gossipbook.gossip.names import GetNames, Names, NameSummary
from gossipbook.gossip.overlay.peer_exchange import Peers
from gossipbook.gossip.overlay.peering import Goodbye, KeyInUse
from gossipbook.gossip.overlay.pings import Ping, Pong
from gossipbook.gossip.overlay.status_flags import StatusFlag
from gossipbook.gossip.signing.your_head import YourHead
from gossipbook.identity import Keypair, PeerId
from gossipbook.log.entry import NO_ENTRY, EntryId, encode_run, sign_entry
from gossipbook.log.frontier import ALL_PARTS, Head
from gossipbook.log.ids import LogId, further_log
from gossipbook.log.seal import (
    NO_SEAL,
    SKIP,
    STATE,
    Seal,
    SealedLog,
    SealId,
    UpgradeSeal,
    Vote,
    pack_votes,
)
from gossipbook.replica.announced_names import NameClaim
from gossipbook.replica.checkpoint import CheckpointCertificate
from gossipbook.replica.divergence.cuts import Cut
from gossipbook.replica.key_logs import MAX_HOLDING_LOGS

HIGHEST = (1 << 63) - 1
ADDRESSES = (b"A", b"B", b"11", b"12", b"nowhere")


class Grammar:
    """Draws messages from one attacker to one honest peer."""

    def __init__(self, draws: Draws, keypair: Keypair, side: Side, pool: Pool) -> None:
        self.random = draws
        self.keypair = keypair
        self.side = side
        self._pool = pool
        self._everyone = [*[side.peer_id for side in side.harness.sides.values()], *pool.authors]
        some, number, root = self._some, self._number, self._root
        about_links = (
            KeyInUse,
            self.seeking,
            lambda: TunnelCall(self._author()),
            lambda: Ping(self._flags_token(), number()),
        )
        self._kinds: tuple[Callable[[], Message], ...] = (
            lambda: News(some(self.run, most=2), some(self.head), self._coin(), self._coin()),
            lambda: GetEntries(some(self._range)),
            lambda: Compare(root(), *(number() for _ in range(5)), self._cuts()),
            lambda: AllHeads(
                some(self.head), self.random.below(ALL_PARTS + 1), *self._bounds(), number()
            ),
            lambda: GetHeads(
                self._bytes(2_048), self._bounds()[0], self.random.choice([1, 2, 1_024]), number()
            ),
            lambda: GetIds(self._log(), some(number, least=1, most=16)),
            lambda: Ids(self._log(), some(lambda: (number(), self._bytes(32)), most=16)),
            lambda: Ping(number(), number()),
            lambda: Pong(number(), number()),
            lambda: Peers(some(lambda: (self._author(), self._address()))),
            self.your_head,
            lambda: ForkProofs(self.proofs()),
            lambda: Goodbye() if self.random.below(20) == 1 else Ping(0, 0),
            lambda: messages.Votes(some(self.vote, least=1), (self.seal().encode(),)),
            lambda: messages.Seals(some(self._final, least=1, most=2)),
            lambda: messages.GetSeals(number(), has_lost_votes=self._coin()),
            lambda: messages.StateVotes(some(self.state_vote, least=1)),
            lambda: messages.GetHandovers(number()),
            lambda: messages.Handovers(self._contents(), some(self._certificate, least=1, most=3)),
            lambda: messages.GetChunk(number(), self._small()),
            lambda: messages.Chunk(number(), self._small(), self._bytes(self.random.below(60))),
            lambda: self.random.choice([messages.GetHandovers, CannotVote])(number()),
            lambda: SumsPart(bytes(32), 0, 1, self._bytes(self.random.below(60))),
            lambda: GetSums(number(), self._bytes(32), self._small()),
            lambda: SumsPart(
                self._bytes(32), self._small(), 1 << 40, self._bytes(self.random.below(60))
            ),
            lambda: self.random.choice(about_links)(),
            lambda: Ping(self.random.below(8) << FLAG_SHIFT, number()),
            lambda: GetBlock(self.block().id),
            self.block,
        )

    def message(self) -> Message:
        """Draw a message of any kind."""
        return self.random.choice(self._kinds)()

    def about_names(self) -> Message:
        """Draw a message of the name exchange."""
        serial = self._small()
        match self.random.below(3):
            case 0:
                return NameSummary(self._bytes(32), self._number())
            case 1:
                return GetNames(serial)
        return self.names(serial)

    def names(self, after: int) -> Names:
        """Draw a page of the attacker's claims, some invalid, or under another peer's id."""
        return Names(after, self._number(), self._some(self._claim))

    def _claim(self) -> NameClaim:
        name = self.random.choice(["eve", "ann", "é" * 32, "=1+1", "a\nb", "ann (33059e5b)"])
        network_id = self.side.replica.genesis.network_id
        claim = NameClaim.sign(self.keypair, name, version=self._number(), network_id=network_id)
        return claim if self.random.below(4) else claim._replace(key=self._author())

    # ---------------------------------------------------------------- signed parts

    def seeking(self) -> Seeking:
        """Draw a ``Seeking`` message, in which a witness announces its address and relays. The
        attacker signs it, sometimes under another peer's id.
        """
        time_ms = self.random.choice([self.side.replica.sealed.time_ms, NOW_MS, HIGHEST])
        relays = self._some(lambda: (self._author(), self._address()), most=MAX_RELAYS)
        seeking = Seeking(self.keypair.peer_id, time_ms, bytes(64), self._address(), relays)
        signed = seeking.signed_bytes(self.side.replica.genesis.network_id)
        seeking = seeking._replace(signature=self.keypair.sign(signed))
        return seeking if self.random.below(4) else seeking._replace(witness=self._author())

    def run(self) -> bytes:
        """Draw an encoded run of entries, usually from a presigned log, and sometimes forged."""
        author = self.random.choice(self._pool.log_ids)
        how = self.random.below(256)
        entries = self._pool.entries_of(author, how & 3)
        first = self.random.below(len(entries))
        part = entries[first : first + 1 + (how >> 2 & 7)]
        if how >> 5 == 7:
            return self._run_from_state()
        if how >> 5 == 6:
            part = [*part[:-1], fresh(part[-1])]
            part[-1].signature = bytes(64)
        return encode_run(part)

    def _run_from_state(self) -> bytes:
        """Draw entries that the receiver already has, or a new entry at an arbitrary position."""
        random, replica = self.random, self.side.replica
        log = replica.logs.get(self._log())
        if log is not None and log.entries and self._coin():
            first = random.below(len(log.entries))
            return encode_run(log.entries[first : first + 1 + random.below(5)])
        head = replica.head(self.keypair.peer_id)
        seq = random.choice([0, head.length, head.length + random.below(3_000), HIGHEST])
        if seq == 0:
            prev = NO_ENTRY
        else:
            prev = head.head_id if seq == head.length else EntryId(self._bytes(32))
        entry = sign_entry(
            self.keypair,
            network_id=replica.genesis.network_id,
            seq=seq,
            prev=prev,
            hlc=random.choice([0, 1 << 40, HIGHEST, replica.clock.high_water]),
            payload=self._bytes(random.below(30) + 1),
        )
        return encode_run([entry])

    def many_logs(self) -> tuple[bytes, ...]:
        """Draw one entry in each of many further logs of the attacker: due, dated ahead, or after a
        gap. A later draw with another seq fills that gap, or forks.
        """
        random, genesis = self.random, self.side.replica.genesis
        seq, first = random.below(2), random.below(4) * MAX_HOLDING_LOGS
        hlc = random.choice([at(NOW_MS), at(NOW_MS + 15_000), HIGHEST])
        entries = [
            sign_entry(
                self.keypair,
                log=further_log(self.keypair.peer_id, count=1, random=number.to_bytes(4)),
                network_id=genesis.network_id,
                seq=seq,
                prev=EntryId(b"gap".ljust(32)) if seq else NO_ENTRY,
                hlc=hlc,
                payload=encode_payload([buy(100)], [1]),
            )
            for number in range(first, first + random.choice([2, MAX_HOLDING_LOGS + 1]))
        ]
        return tuple([encode_run([entry]) for entry in entries])

    def your_head(self) -> YourHead:
        """Draw a report of somebody's logs, which may list further ones, true or invented."""
        head = self.head()._replace(author=self.random.choice(self._everyone))
        if not self._pool.has_further_logs:
            return YourHead(head)
        known = [log.author for log in self.side.replica.key_logs.of(head.author)]
        logs = [further_log(head.author, count=0, random=b"invented"), *known]
        further = self._some(lambda: self.head(self._one_of(logs)))
        return YourHead(head, further, self._number())

    def head(self, log: LogId | None = None) -> Head:
        """Draw a log head: the true one, one near it, or one far beyond any log."""
        random = self.random
        head = self.side.replica.head(log or self._log())
        if random.below(4) == 0:
            return head
        length = random.choice([0, 1, 2, head.length, head.length + 1, HIGHEST - 4])
        k = None if random.below(3) else length + random.below(3)
        return Head(head.author, length, EntryId(self._bytes(32)) if length else NO_ENTRY, k)

    def proofs(self) -> tuple[bytes, ...]:
        """Draw fork proofs, sometimes including one with an invalid signature."""
        proofs = self._pool.proofs[self.random.choice(self._pool.log_ids)]
        chosen = self.random.sample(proofs, 1 + self.random.below(3))
        if self.random.below(4) == 1:
            proof = self.random.choice(proofs)
            chosen.append(proof[:-1] + bytes([proof[-1] ^ 1]))
        return tuple(chosen)

    def seal(self) -> Seal:
        """Draw a valid proposal for the next seal, or a seal with arbitrary heads."""
        replica = self.side.replica
        if self._coin() and replica.has_witnesses:
            draft = SealBuilder(replica).draft(self.side.protocol.local_ms, may_be_empty=True)
            if draft is not None:
                return draft
        heads = {head.author: head for head in self._some(self.head)}
        logs = [SealedLog(*head[:3]) for head in heads.values()]
        number = replica.sealed.number + self.random.below(3) or 1
        proofs = self.proofs() if self._coin() else ()
        time_ms = self.random.choice([0, self.side.protocol.local_ms, HIGHEST])
        network_id = replica.genesis.network_id
        seal = Seal.make(network_id, number, replica.sealed.id, time_ms, logs, proofs)
        if time_ms == 0:  # consumes no input, so recorded scripts keep their meaning
            return UpgradeSeal.of(
                seal, network_id, len(logs), bytes(32), 1 + bool(proofs or not logs)
            )
        return seal

    def _flags_token(self) -> int:
        """Draw a ping's token. The flags of level, clock and fair shares repeat the low ones: a
        further draw would change the meaning of recorded scripts.
        """
        low = self.random.below(128)
        flags = low | low % 8 << 11 | (StatusFlag.SLOW_DOWN.value if low >= 64 else 0)
        return flags << FLAG_SHIFT

    def block(self) -> Block:
        """Draw a ledger block, stored or invented, with correct, empty or wrong data."""
        sides = self.side.harness.sides.values()
        known = self._one_of([block for side in sides for block in side.store.blocks.values()])
        id, _, data = known or (self._bytes(32), 0, self._bytes(9))
        return Block(id, self.random.choice([data, b"", data[1:]]))

    def vote(self, seal: Seal | None = None) -> Vote:
        """Draw a vote signed by the attacker, sometimes under another peer's id."""
        random, seal = self.random, seal or self.seal()
        kind = random.below(3)
        value = NO_SEAL if kind == SKIP else seal.id
        vote = Vote(seal.number, random.below(3), kind, value, self.keypair.peer_id)
        vote = vote.signed_by(self.keypair, self.side.replica.genesis.network_id)
        return vote if random.below(4) else vote._replace(witness=self._author())

    def state_vote(self, certificate: CheckpointCertificate | None = None) -> Vote:
        """Draw a checkpoint vote signed by the attacker, sometimes under another peer's id."""
        certificate, network_id = (
            certificate or self._certificate(),
            self.side.replica.genesis.network_id,
        )
        root = SealId(certificate.root(network_id))
        vote = Vote(
            certificate.number or 1, self.random.below(2), STATE, root, self.keypair.peer_id
        )
        vote = vote.signed_by(self.keypair, network_id)
        return vote if self.random.below(4) else vote._replace(witness=self._author())

    def _certificate(self) -> CheckpointCertificate:
        """Draw a checkpoint certificate: a true one, or one with the attacker's votes and possibly
        a wrong number or wrong witnesses.
        """
        certificate = self.random.choice(checkpoints_of(self.side.replica)).vouched
        match self.random.below(4):
            case 0:
                certificate = certificate._replace(number=self._number())
            case 1:
                certificate = certificate._replace(witnesses=self._some(self._author))
            case 2:
                return certificate
        return certificate._replace(votes=self._some(lambda: self.state_vote(certificate), most=2))

    def _contents(self) -> bytes:
        contents = self.random.choice(checkpoints_of(self.side.replica)).contents.encode()
        return self.random.choice([contents, b"", self._bytes(9)])

    def _final(self) -> tuple[bytes, bytes]:
        seal = self.seal()
        return seal.encode(), pack_votes([self.vote(seal) for _ in range(self.random.below(3))])

    # ---------------------------------------------------------------- fields

    def _some(self, draw: Callable[[], Any], *, least: int = 0, most: int = 5) -> tuple[Any, ...]:
        return tuple([draw() for _ in range(self.random.between(least, most))])

    def _bytes(self, size: int) -> bytes:
        return self.random.bits(8 * size).to_bytes(size, "big")

    def _coin(self) -> bool:
        return bool(self.random.below(2))

    def _small(self) -> int:
        return self.random.choice([0, 1, 2, HIGHEST])

    def _number(self) -> int:
        random = self.random
        match random.below(5):
            case 0:
                return random.below(4)
            case 1:
                return random.below(64)
            case 2:
                return self.side.protocol.local_ms // 1000 - random.below(20)
            case 3:
                return random.bits(63)
        return HIGHEST

    def _author(self) -> PeerId:
        return self._one_of(self._everyone) or PeerId(self._bytes(32))

    def _log(self) -> LogId:
        if self._pool.has_further_logs and self._coin():
            return self.random.choice([*self._pool.log_ids, *self.side.replica.logs])
        return self._author()

    def _bounds(self) -> tuple[bytes, bytes]:
        """Return the start and the end of a page of heads."""
        start, end = sorted(self._log()[:32] for _ in range(2))
        return start if self._coin() else b"", end if self._coin() and start < end else b""

    def _address(self) -> bytes:
        return self._one_of(ADDRESSES) or self._bytes(20)

    def _one_of[T](self, known: Sequence[T]) -> T | None:
        """Draw an element of ``known``, or None."""
        place = self.random.below(len(known) + 1)
        return known[place] if place < len(known) else None

    def _root(self) -> bytes:
        match self.random.below(4):
            case 0:
                return self.side.replica.frontier.root()
            case 1:
                return self.side.replica.book_root()
            case 2:
                return bytes(32)
        return self._bytes(32)

    def _range(self) -> tuple[LogId, int, int]:
        random = self.random
        return self._log(), random.choice([0, 1, 5, 1 << 61]), 1 + random.below(5_000)

    def _cuts(self) -> tuple[Cut, ...]:
        """Draw a list of cuts (log prefixes): the receiver's recent ones, some omitted or with a
        wrong Merkle root, plus invented ones.
        """
        cuts = []
        for cut in self.side.replica.cuts.recent(local_ms=self.side.protocol.local_ms, count=4):
            how = self.random.below(3)
            if how < 2:
                cuts.append(cut._replace(book_root=self._bytes(32)) if how == 1 else cut)
        made_up = [
            (self._number(), self._root(), self._root()) for _ in range(self.random.below(4))
        ]
        return (*cuts, *starmap(Cut, made_up))
