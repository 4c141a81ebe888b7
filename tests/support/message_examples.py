"""One example of every kind of message, from fixed keys: for tests and for
``docs/reference/wire.md``."""

from reference.authors import GENESIS, START_MS, TestAuthor, at, buy, sell

from gossipbook.book.order_types import IOC
from gossipbook.finality.consensus.witness_status import CannotVote
from gossipbook.finality.messages import (
    Chunk,
    GetChunk,
    GetHandovers,
    GetSeals,
    Handovers,
    Seals,
    StateVotes,
    Votes,
)
from gossipbook.finality.overlay.tunnels import Seeking, TunnelCall
from gossipbook.finality.sync.block_exchange import Block, GetBlock
from gossipbook.finality.sync.totals_download import GetSums, SumsPart
from gossipbook.genesis import Genesis, Market
from gossipbook.gossip.anti_entropy import AllHeads, Compare, GetHeads
from gossipbook.gossip.fetching import GetEntries, News
from gossipbook.gossip.forks import ForkProofs, GetIds, Ids
from gossipbook.gossip.framework.outbox import Message
from gossipbook.gossip.names import GetNames, Names, NameSummary
from gossipbook.gossip.overlay.peer_exchange import Peers
from gossipbook.gossip.overlay.peering import Goodbye, KeyInUse
from gossipbook.gossip.overlay.pings import Ping, Pong
from gossipbook.gossip.signing.your_head import YourHead
from gossipbook.log.entry import KIND_APPROVAL, encode_run, signed_header
from gossipbook.log.fork import prove_fork
from gossipbook.log.frontier import Head
from gossipbook.log.seal import (
    ACCEPT,
    FINAL,
    NO_SEAL,
    STATE,
    Seal,
    SealedLog,
    SealId,
    UpgradeSeal,
    Vote,
    pack_votes,
)
from gossipbook.replica.announced_names import AnnouncedNames, NameClaim
from gossipbook.replica.approval_payload import encode_change, encode_listing
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.divergence.cuts import Cut
from gossipbook.replica.member_changes import Admit
from gossipbook.replica.replica import Replica
from gossipbook.replica.trade_sums import TradeTotals, digest_of
from gossipbook.storage.restoring import new_replica
from gossipbook.util.merkle import EMPTY_ROOT

ALICE, BOB = TestAuthor(1), TestAuthor(2)
BOB.write(sell(6_400_001, 200), hlc=at(1_000))
FIRST = ALICE.write(buy(6_400_001, 5_000), hlc=at(1_000))
SECOND = ALICE.write(sell(6_400_002, 300), hlc=at(1_000, 1), dependencies=((BOB.author, 1),))
OTHER = ALICE.branch(1)
OTHER.write(buy(1, 1), hlc=at(1_500))

RUN = encode_run(ALICE.entries)
ALICE_HEAD = Head(ALICE.author, 2, SECOND.id)
BOB_HEAD = Head(BOB.author, 1, BOB.entries[0].id)
FORKED_HEAD = Head(ALICE.author, 1, FIRST.id, 1)
PROOF = prove_fork(GENESIS.network_id, signed_header(SECOND), signed_header(OTHER.entries[1]))
assert PROOF is not None

# A network with witnesses, and its first seal: three entries. Alice buys and Bob sells, and Alice
# approves a new witness.
MEMBERS = [ALICE.author, BOB.author]
SEALED = Genesis(
    "sealed", [Market("AAA")], MEMBERS, START_MS, witnesses=MEMBERS, checkpoint_every=1
)
WITNESSES = TestAuthor(1, SEALED), TestAuthor(2, SEALED)
CHANGE = encode_change(Admit(TestAuthor(3).author, witness=True), SEALED)
WITNESSES[0].write(buy(100, 5), hlc=at(1_000))
WITNESSES[0].write(payload=CHANGE, kind=KIND_APPROVAL, hlc=at(1_500))
WITNESSES[1].write(sell(100, 2), hlc=at(1_000))
SEAL = Seal.make(
    SEALED.network_id,
    number=1,
    parent=NO_SEAL,
    time_ms=START_MS + 2_000,
    logs=[
        SealedLog(author.author, len(author.entries), author.entries[-1].id) for author in WITNESSES
    ],
)


def vote(author: TestAuthor, kind: int, value: SealId = SEAL.id) -> Vote:
    """Return an author's signed vote on seal 1 in view 0."""
    return Vote(1, 0, kind, value, author.author).signed_by(author.keypair, SEALED.network_id)


PROPOSAL = vote(WITNESSES[0], ACCEPT)
CERTIFICATE = tuple(vote(witness, FINAL) for witness in WITNESSES)


def first_checkpoint() -> Checkpoint:
    """Return the checkpoint that a replica computes after the first seal."""
    replica, later_ms = new_replica(SEALED), START_MS + 3_000
    replica.add([entry for author in WITNESSES for entry in author.entries], local_ms=later_ms)
    replica.seal(SEAL, CERTIFICATE)
    replica.apply_pending(now_us=0, local_ms=later_ms)
    return replica.checkpoints[-1]


CHECKPOINT = first_checkpoint()
ROOT = SealId(CHECKPOINT.vouched.root(SEALED.network_id))
STATE_VOTES = tuple(vote(witness, STATE, ROOT) for witness in WITNESSES)

# Seal 2 is the upgrade seal: Bob sells twice to Alice, both list BBB, and Alice approves finer
# ticks. With seal 3 he sells once more.
LATER_AUTHORS = _ALICE, _BOB = tuple(author.branch(len(author.entries)) for author in WITNESSES)
_BOB.write(sell(100), hlc=at(3_000))
_BOB.write(sell(0)._replace(order_type=IOC), hlc=at(3_300))
for _author, _market in (
    (_BOB, Market("BBB")),
    (_ALICE, Market("BBB")),
    (_ALICE, Market("AAA", tick_size="0.5")),
):
    _author.write(payload=encode_listing(_market, SEALED), kind=KIND_APPROVAL, hlc=at(4_000))
_BOB.write(sell(99), hlc=at(6_000))


def upgraded() -> Replica:
    """Return a replica that has applied three example seals, including the upgrade seal."""
    replica, later_ms = new_replica(SEALED), START_MS + 8_000
    replica.add([*_ALICE.entries, *_BOB.entries], local_ms=later_ms)

    def next_seal(time_ms: int, length: int, *authors: TestAuthor) -> Seal:
        logs = [
            SealedLog(author.author, length, author.entries[length - 1].id) for author in authors
        ]
        return Seal.make(
            SEALED.network_id, replica.sealed.number + 1, replica.sealed.id, time_ms, logs
        )

    def apply_seal(seal: Seal) -> None:
        replica.seal(seal)
        replica.apply_pending(now_us=0, local_ms=later_ms)

    apply_seal(SEAL)
    plain = next_seal(START_MS + 5_000, 4, _ALICE, _BOB)
    apply_seal(
        UpgradeSeal.of(plain, SEALED.network_id, *replica.pruned_history.digest_at(1), level=1)
    )
    apply_seal(next_seal(START_MS + 7_000, 5, _BOB))
    return replica


UPGRADED = upgraded()
UPGRADE_SEAL = UPGRADED.seals[1].seal
LEDGER_BLOCK = next(iter(UPGRADED.unwritten))

SUMS = TradeTotals(
    0,
    SEALED.start_ms,
    ({ALICE.author: (500, 0, 3_200_000, 0), BOB.author: (0, 500, 0, 3_200_000)},),
).encode()
SUMS_DIGEST = digest_of(SEALED, 1, SUMS)


SECOND_S = START_MS // 1000 + 3
_R = [bytes([n]) * 32 for n in range(256)]
CUTS = Cut(SECOND_S, _R[0xA1], _R[0xB1]), Cut(SECOND_S + 1, _R[0xA1], _R[0xB1])

SEEKING = Seeking(ALICE.author, START_MS, b"", b"", ((BOB.author, b"203.0.113.5:7000"),))

NAME_CLAIM = NameClaim.sign(ALICE.keypair, "alice", version=1, network_id=GENESIS.network_id)
_NAMES = AnnouncedNames(None, lambda _: True)
_NAMES.add(NAME_CLAIM)

EXAMPLES: tuple[Message, ...] = (
    News((RUN,), (BOB_HEAD,), reply=False, complete=True),
    GetEntries(((ALICE.author, 0, 2), (BOB.author, 0, 1))),
    Compare(_R[0xA2], 2, 900, 3, 812, 640, CUTS),
    AllHeads((FORKED_HEAD, BOB_HEAD)),
    GetHeads(EMPTY_ROOT[:8] * 255 + _R[0xC1][:8]),
    GetIds(ALICE.author, (0, 1)),
    Ids(ALICE.author, ((0, FIRST.id), (1, SECOND.id))),
    ForkProofs((PROOF.encode(),)),
    Ping(7, START_MS * 1000),
    Pong(7, START_MS * 1000 + 250),
    Peers(((BOB.author, b"203.0.113.5:7000"),)),
    Goodbye(),
    YourHead(ALICE_HEAD),
    Votes((PROPOSAL,), (SEAL.encode(),)),
    Seals(((SEAL.encode(), pack_votes(CERTIFICATE)),)),
    GetSeals(1, has_lost_votes=True),
    StateVotes(STATE_VOTES[:1]),
    GetHandovers(0),
    Handovers(
        CHECKPOINT.contents.encode(),
        (Checkpoint.of(SEALED).vouched, CHECKPOINT.vouched._replace(votes=STATE_VOTES)),
    ),
    GetChunk(1, 1),
    Chunk(1, 1, CHECKPOINT.parts[1]),
    GetSums(1, SUMS_DIGEST, 0),
    SumsPart(SUMS_DIGEST, 0, 1, SUMS),
    KeyInUse(),
    CannotVote(1),
    GetBlock(LEDGER_BLOCK.id),
    Block(LEDGER_BLOCK.id, LEDGER_BLOCK.data),
    SEEKING._replace(signature=ALICE.keypair.sign(SEEKING.signed_bytes(SEALED.network_id))),
    TunnelCall(ALICE.author),
    NameSummary(_NAMES.root, 1),
    GetNames(0),
    Names(0, 1, (NAME_CLAIM,)),
)
"""One message of each kind, in the order of their kind numbers, 0 to 33."""
