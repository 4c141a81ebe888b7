"""State sync: verifying and downloading a checkpoint, also from Byzantine or silent peers."""

from collections.abc import Callable

import pytest
from reference.authors import START_MS, TestAuthor, at
from support.geneses import with_witness_terms
from support.message_examples import (
    CHANGE,
    CHECKPOINT,
    ROOT,
    SEAL,
    SEALED,
    STATE_VOTES,
    WITNESSES,
    vote,
)
from support.scenario import events_of, trade

import gossipbook as gb
from gossipbook.finality.messages import (
    Chunk,
    GetChunk,
    GetHandovers,
    Handovers,
    decode_message,
    encode_message,
)
from gossipbook.gossip.anti_entropy import Compare
from gossipbook.gossip.fetching import GetEntries, News
from gossipbook.gossip.framework.config import MAX_FRAME_BYTES
from gossipbook.gossip.framework.interface import (
    DropLink,
    Input,
    LinkUp,
    Persist,
    Persisted,
    Received,
    Send,
    TimerFired,
)
from gossipbook.gossip.framework.outbox import Message
from gossipbook.gossip.overlay.pings import Ping, Pong
from gossipbook.log.clock import Instant
from gossipbook.log.entry import KIND_APPROVAL
from gossipbook.log.frontier import Head
from gossipbook.log.seal import FINAL, NO_SEAL, STATE, Seal, SealedLog, Vote
from gossipbook.peer.core.machine import GossipProtocol
from gossipbook.randomness import SeededRandom
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.replica.stored import StoredState
from gossipbook.sim.checkers import check_all

FIRST = Checkpoint.of(SEALED).vouched
LATEST = CHECKPOINT.vouched._replace(votes=STATE_VOTES)
CONTENTS = CHECKPOINT.contents.encode()
CHUNKS = [Chunk(1, place, part) for place, part in enumerate(CHECKPOINT.parts)]
HAS_PRUNED_SEAL_1 = Compare(bytes(32), 2, 1, 0, 1, 1, ())
TRUSTED = (1, bytes(ROOT))

NON_WITNESS = TestAuthor(5)
SIGNED_BY_NON_WITNESS = LATEST._replace(votes=(vote(NON_WITNESS, STATE, ROOT),))


class Newcomer:
    """A new peer with an empty store. The peer is linked to one witness, and the test supplies that
    witness's messages.
    """

    def __init__(self, trusted: tuple[int, bytes] | None = None, known=()) -> None:
        self.protocol = GossipProtocol(
            SEALED,
            TestAuthor(9).keypair,
            random=SeededRandom(1),
            bootstrap=[b"alice"],
            stored=StoredState(vouched=list(known)),
            trusted=trusted,
        )
        self.now = Instant(1_000_000, (START_MS + 5_000) * 1_000)
        self.drop_reason = ""
        self.protocol.start(self.now)
        self.handle(LinkUp(1, WITNESSES[0].author, b"alice", dialled=True))

    def receive(self, *messages: Message) -> list[Message]:
        """Deliver the messages, and return the state sync messages sent in response."""
        sent = [
            answer
            for message in messages
            for answer in self.handle(Received(1, encode_message(message)))
        ]
        sync_kinds = GetHandovers | Handovers | GetChunk | Chunk
        return [message for message in sent if isinstance(message, sync_kinds)]

    def wait(self, seconds: int) -> list[Message]:
        """Advance the clock, and return the messages sent meanwhile. The witness answers pings."""
        sent: list[Message] = []
        for _ in range(100 * seconds):
            self.now = Instant(*[time_us + 10_000 for time_us in self.now])
            messages = self.handle(TimerFired())
            for ping in [message for message in messages if isinstance(message, Ping)]:
                messages += self.handle(Received(1, encode_message(Pong(*ping))))
            sent += messages
        return sent

    def handle(self, event: Input) -> list[Message]:
        sent: list[Message] = []
        for output in self.protocol.handle(event, self.now):
            if isinstance(output, Send):
                sent.append(decode_message(output.data, max_size=MAX_FRAME_BYTES))
            elif isinstance(output, Persist):
                sent += self.handle(Persisted(output.token))
            elif isinstance(output, DropLink):
                self.drop_reason = output.reason
        return sent

    @property
    def seal_number(self) -> int:
        return self.protocol.replica.sealed.number


def test_new_peer_installs_certified_checkpoint() -> None:
    newcomer = Newcomer()
    assert newcomer.receive(HAS_PRUNED_SEAL_1) == [GetHandovers(0)]
    asked = newcomer.receive(Handovers(CONTENTS, (FIRST, LATEST)))
    assert asked == [GetChunk(1, 0), GetChunk(1, 1)]
    newcomer.receive(CHUNKS[0])
    assert newcomer.seal_number == 0
    newcomer.receive(CHUNKS[1])
    assert newcomer.seal_number == 1 and not newcomer.drop_reason
    assert newcomer.protocol.replica.checkpoints[0].parts == CHECKPOINT.parts


@pytest.mark.parametrize(
    ("reply", "reason"),
    [
        (Handovers(CONTENTS, (FIRST, SIGNED_BY_NON_WITNESS)), "without a quorum's signatures"),
        (Handovers(CONTENTS, (LATEST._replace(votes=STATE_VOTES[:1]),)), "without a quorum's"),
        (Handovers(CONTENTS, (LATEST._replace(contents_hash=bytes(32)),)), "without a quorum's"),
        (
            Handovers(CONTENTS[:-1] + b"?", (FIRST, LATEST)),
            "does not match the certified checkpoint",
        ),
    ],
)
def test_link_is_dropped_after_uncertified_checkpoint(reply: Handovers, reason: str) -> None:
    newcomer = Newcomer()
    newcomer.receive(HAS_PRUNED_SEAL_1)
    assert not newcomer.receive(reply)
    assert reason in newcomer.drop_reason


def test_link_is_dropped_after_chunk_with_wrong_hash() -> None:
    newcomer = Newcomer()
    newcomer.receive(HAS_PRUNED_SEAL_1, Handovers(CONTENTS, (FIRST, LATEST)), CHUNKS[0])
    newcomer.receive(Chunk(1, 1, CHECKPOINT.parts[0]))
    assert "an invalid chunk of checkpoint 1" in newcomer.drop_reason and newcomer.seal_number == 0


def test_trusted_checkpoint_needs_no_certificate() -> None:
    newcomer = Newcomer(trusted=TRUSTED)
    assert newcomer.receive(HAS_PRUNED_SEAL_1) == [GetHandovers(1)]
    newcomer.receive(Handovers(CONTENTS, (SIGNED_BY_NON_WITNESS,)), *CHUNKS)
    assert newcomer.seal_number == 1


def test_peer_with_trusted_checkpoint_rejects_other_checkpoints() -> None:
    """The peer rejects even checkpoints that the genesis witnesses signed, because their keys may
    be compromised.
    """
    another = Newcomer(trusted=(1, bytes(32)))
    assert not another.receive(Handovers(CONTENTS, (FIRST, LATEST)), *CHUNKS)
    assert another.seal_number == 0 and not another.drop_reason
    another.receive(Handovers(CONTENTS, (LATEST,)), *CHUNKS)
    assert (
        "checkpoint 1 differs from the trusted one" in another.drop_reason
        and another.seal_number == 0
    )
    later = Newcomer(trusted=(7, bytes(32)))
    assert later.receive(HAS_PRUNED_SEAL_1) == [GetHandovers(7)]
    assert not later.receive(Handovers(CONTENTS, (FIRST, LATEST)), *CHUNKS)
    assert not later.drop_reason, "the sender may only be lagging"
    assert later.seal_number == 0


def test_certificates_from_before_trusted_checkpoint_are_not_served() -> None:
    """A peer that started from a trusted checkpoint has no chain of certificates from the genesis
    to that checkpoint.
    """
    trusting, following = Newcomer(trusted=TRUSTED), Newcomer()
    trusting.receive(HAS_PRUNED_SEAL_1, Handovers(CONTENTS, (SIGNED_BY_NON_WITNESS,)), *CHUNKS)
    following.receive(HAS_PRUNED_SEAL_1, Handovers(CONTENTS, (FIRST, LATEST)), *CHUNKS)
    assert following.receive(GetHandovers(0)) == [Handovers(CONTENTS, (FIRST, LATEST))]
    assert trusting.receive(GetHandovers(0)) == []
    assert trusting.receive(GetHandovers(1)) == [Handovers(CONTENTS, (SIGNED_BY_NON_WITNESS,))]


def newcomer_with_uncertified_checkpoint(authors=WITNESSES, seal=SEAL) -> Newcomer:
    newcomer = Newcomer()
    replica, local_ms = newcomer.protocol.replica, newcomer.now.wall_us // 1_000
    replica.add([entry for author in authors for entry in author.entries], local_ms=local_ms)
    replica.seal(seal, tuple(vote(author, FINAL, seal.id) for author in authors))
    replica.apply_pending(now_us=0, local_ms=local_ms)
    assert newcomer.protocol.finality.checkpoints.unsigned_count == 1
    return newcomer


def certified(certificate, *key_numbers):
    root, keypairs = (
        certificate.root(SEALED.network_id),
        [TestAuthor(n).keypair for n in key_numbers],
    )
    votes = [
        Vote(certificate.number, 0, STATE, root, keypair.peer_id).signed_by(
            keypair, SEALED.network_id
        )
        for keypair in keypairs
    ]
    return certificate._replace(votes=tuple(votes))


def test_chain_supplies_the_certificate_of_a_checkpoint_that_we_have_computed() -> None:
    newcomer = newcomer_with_uncertified_checkpoint()
    newcomer.receive(Handovers(CONTENTS, (FIRST, LATEST)))
    assert newcomer.receive(GetHandovers(0)) == [Handovers(CONTENTS, (FIRST, LATEST))]


@pytest.mark.parametrize("has_handover", [True, False])
def test_later_checkpoint_is_fetched_only_with_the_handover_before_it(has_handover: bool) -> None:
    authors = TestAuthor(1, SEALED), TestAuthor(2, SEALED)
    for author in authors:  # both admit a third witness
        author.write(payload=CHANGE, kind=KIND_APPROVAL, hlc=at(1_500))
    logs = [SealedLog(author.author, 1, author.entries[0].id) for author in authors]
    seal = Seal.make(SEALED.network_id, number=1, parent=NO_SEAL, time_ms=SEAL.time_ms, logs=logs)
    newcomer = newcomer_with_uncertified_checkpoint(authors, seal)
    handover = newcomer.protocol.replica.checkpoints[-1].vouched
    later = certified(LATEST._replace(number=2, witnesses=handover.witnesses), 1, 2, 3)
    chain = (FIRST, certified(handover, 1, 2), later) if has_handover else (FIRST, later)
    asked = newcomer.receive(Handovers(CONTENTS, chain))
    assert (GetChunk(2, 0) in asked) == has_handover
    assert not newcomer.drop_reason


LOST = certified(LATEST._replace(number=5), 1, 2)
OTHERS = (NON_WITNESS.author,)


@pytest.mark.parametrize("known", [(LOST,), (CHECKPOINT.vouched, LOST), (LATEST, LOST)])
def test_older_checkpoint_than_the_latest_certificate_is_installed_and_served(known) -> None:
    newcomer = Newcomer(known=known)
    assert newcomer.receive(HAS_PRUNED_SEAL_1) == [GetHandovers(len(known) - 1)]
    newcomer.receive(Handovers(CONTENTS, (FIRST, LATEST)), *CHUNKS)
    assert newcomer.seal_number == 1
    assert newcomer.protocol.finality.state_sync.knows_later_checkpoint
    assert newcomer.receive(GetHandovers(0)) == [Handovers(CONTENTS, (FIRST, LATEST))]
    assert newcomer.receive(Handovers(CONTENTS, (FIRST, LATEST))) == []  # it is not ahead any more


@pytest.mark.parametrize(
    ("known", "offered", "trusted"),
    [
        ((LOST,), CHECKPOINT.vouched, None),
        ((LOST,), SIGNED_BY_NON_WITNESS, None),
        ((LOST,), certified(LATEST._replace(witnesses=OTHERS), 1, 2), None),
        ((certified(LATEST._replace(contents_hash=bytes(32)), 1, 2), LOST), LATEST, None),
        ((certified(LOST._replace(witnesses=OTHERS), 5),), LATEST, None),
        ((LOST,), LATEST, (5, LOST.root(SEALED.network_id))),
    ],
    ids=["unsigned", "forged", "new handover", "other root", "former witnesses", "before trusted"],
)
def test_older_checkpoint_must_fit_the_known_chain(known, offered, trusted) -> None:
    newcomer = Newcomer(trusted, known)
    assert newcomer.receive(Handovers(CONTENTS, (FIRST, offered))) == []
    assert list(newcomer.protocol.finality.checkpoints.certificates.values()) == [FIRST, *known]


@pytest.mark.long
def test_download_yields_to_an_older_checkpoint_only_after_the_longest_stall() -> None:
    newcomer, older = Newcomer(), Handovers(CONTENTS, (FIRST, LATEST))
    assert GetChunk(5, 0) in newcomer.receive(Handovers(CONTENTS, (FIRST, LOST)))
    patience_us = newcomer.protocol.finality.state_sync._target.patience_us
    newcomer.wait(15)
    assert newcomer.receive(older) == []
    newcomer.wait(3)
    assert GetChunk(1, 0) in newcomer.receive(older)
    assert newcomer.protocol.finality.state_sync._target.patience_us == 2 * patience_us


def test_forged_certificate_of_a_checkpoint_that_we_have_computed_is_refused() -> None:
    newcomer = newcomer_with_uncertified_checkpoint()
    newcomer.receive(Handovers(CONTENTS, (FIRST, SIGNED_BY_NON_WITNESS)))
    assert "without a quorum's signatures" in newcomer.drop_reason
    assert newcomer.protocol.finality.checkpoints.unsigned_count == 1


def test_forged_votes_on_a_trusted_checkpoint_are_not_kept() -> None:
    forged = LATEST._replace(votes=tuple(v._replace(signature=bytes(64)) for v in STATE_VOTES))
    trusting = Newcomer(trusted=TRUSTED)
    trusting.receive(HAS_PRUNED_SEAL_1, Handovers(CONTENTS, (forged,)), *CHUNKS)
    assert trusting.protocol.finality.checkpoints.certificates[1] == CHECKPOINT.vouched


def test_unsolicited_state_sync_replies_are_ignored() -> None:
    peer = Newcomer()
    assert not peer.receive(*CHUNKS), "no download is in progress"
    peer.receive(HAS_PRUNED_SEAL_1, Handovers(CONTENTS, (FIRST, LATEST)), *CHUNKS)
    installed = peer.protocol.replica.checkpoints[0]
    for reply in (Handovers(CONTENTS, (FIRST, LATEST)), Handovers(b"", (FIRST,)), *CHUNKS):
        assert not peer.receive(reply)
    assert peer.protocol.replica.checkpoints[0] is installed and not peer.drop_reason


def test_false_claims_of_pruning_cannot_block_fetching_of_entries() -> None:
    """The Byzantine peer reconnects for each claim."""
    peer, (alice, bob) = Newcomer(), WITNESSES
    claim = News((), (Head(alice.author, 2, alice.entries[1].id),))
    sent: list[Message] = []
    for link in range(2, 22):
        peer.receive(claim)
        peer.handle(LinkUp(link, bob.author, None, dialled=False))
        peer.handle(Received(link, encode_message(HAS_PRUNED_SEAL_1)))
        sent += peer.wait(1)
    assert sum(isinstance(message, GetEntries) for message in sent) > 5


@pytest.mark.parametrize("held", ["before the offer", "after the offer", "never"])
def test_download_is_given_up_if_it_stalls_or_for_a_link_that_never_held_it(held: str) -> None:
    peer = Newcomer()
    peer.handle(LinkUp(2, WITNESSES[1].author, None, dialled=False))
    holds = Received(2, encode_message(HAS_PRUNED_SEAL_1))
    has_pruned = Received(2, encode_message(Compare(bytes(32), 2, 2, 0, 2, 2, ())))
    if held == "before the offer":
        peer.handle(holds)
    peer.receive(HAS_PRUNED_SEAL_1, Handovers(CONTENTS, (FIRST, LATEST)))
    if held == "after the offer":
        peer.handle(holds)
    sent: list[Message] = []
    for second in range(6):
        sent += peer.wait(1) + peer.handle(has_pruned)
        if second == 2:
            peer.receive(CHUNKS[0])
    assert any(isinstance(message, GetHandovers) for message in sent) == (held == "never")
    for _ in range(3):  # then 5 s have passed without a chunk
        sent += peer.wait(1) + peer.handle(has_pruned)
    assert any(isinstance(message, GetHandovers) for message in sent)
    assert not peer.drop_reason


# ------------------------------------------------------------------ in a simulated cluster


NEWCOMER = 3
"""The index of the peer that joins the first three."""


def pruned_cluster() -> gb.sim.Cluster:
    """Return three peers that have pruned early history. Peer 0 is farthest from a new peer."""
    genesis = with_witness_terms(
        gb.Genesis("club", [gb.Market("ONE"), gb.Market("TWO")]), checkpoint_every=10
    )
    cluster = gb.sim.Cluster(genesis, peers=3, witnesses=1, seed=3)
    cluster.run_for(0.5)
    trade(cluster, 60, at=[0, 1, 2], per_s=30)
    cluster.run_for(2)
    assert all(peer.replica.checkpoints[0].number for peer in cluster.peers)
    near, far = gb.Link(latency=(0.01, 0.01)), gb.Link(latency=(0.1, 0.1))
    cluster.set_link(lambda *ends: far if {*ends} == {0, NEWCOMER} else near)
    return cluster


def tamper(
    cluster: gb.sim.Cluster, index: int, kind: type, change: Callable[[Message], Message | None]
) -> None:
    """Replace each message of this ``kind`` that peer ``index`` sends to the new peer with
    ``change(message)``. If ``change`` returns None, drop the message.
    """
    peer = cluster.peers[index]
    peer.correct = False

    def may_send(data: bytes) -> bool:
        message = decode_message(data, max_size=MAX_FRAME_BYTES)
        if not isinstance(message, kind) or (changed := change(message)) == message:
            return True
        if changed is not None:
            for link, other in cluster.links_of(index):
                if other == NEWCOMER:
                    cluster.send_raw(index, link, encode_message(changed))
        return False

    peer.outgoing = may_send


@pytest.mark.long
def test_forged_chunk_is_rejected_and_fetched_from_another_peer() -> None:
    cluster = pruned_cluster()
    for adversary in (1, 2):
        tamper(cluster, adversary, Chunk, lambda chunk: chunk._replace(data=b"false"))  # type: ignore[attr-defined]
    newcomer = cluster.peers[cluster.join()]
    cluster.run_for(3)
    links_lost: list[gb.PeerDown] = events_of(cluster, NEWCOMER, gb.PeerDown)  # type: ignore[assignment]
    dropped = {event.peer_id for event in links_lost if "an invalid chunk" in event.reason}
    assert dropped and dropped <= {cluster.peers[adversary].peer_id for adversary in (1, 2)}
    cluster.run_until_converged(10)
    assert newcomer.caught_up
    check_all(cluster)


@pytest.mark.long
@pytest.mark.parametrize(("kind", "within_s"), [(Handovers, 3), (Chunk, 9)])
def test_unresponsive_links_delay_state_sync_only_briefly(kind: type, within_s: int) -> None:
    """Each unresponsive link costs one chunk timeout of four seconds."""
    cluster = pruned_cluster()
    withheld: list[Message] = []
    for silent in (1, 2):
        tamper(cluster, silent, kind, withheld.append)
    newcomer = cluster.peers[cluster.join()]
    cluster.run_until_converged(within_s)
    assert withheld, "the unresponsive peers received requests"
    assert newcomer.replica.sealed.number == cluster.peers[0].replica.sealed.number
