"""Going on from a checkpoint: what is believed, what is asked for, and who may hold us up."""

from collections.abc import Callable

import pytest
from reference.authors import START_MS, TestAuthor
from support.message_examples import CHECKPOINT, ROOT, SEALED, STATE_VOTES, WITNESSES, vote
from support.scenario import events_of, trade

import gossipbook as gb
from gossipbook.gossip.config import MAX_FRAME_BYTES
from gossipbook.gossip.interface import (
    DropLink,
    Input,
    LinkUp,
    Persist,
    Persisted,
    Received,
    Send,
    TimerFired,
)
from gossipbook.log.clock import Instant
from gossipbook.log.frontier import Head
from gossipbook.log.seal import STATE
from gossipbook.protocol.machine import GossipProtocol
from gossipbook.protocol.messages import (
    Chunk,
    Compare,
    GetChunk,
    GetEntries,
    GetHandovers,
    Handovers,
    Message,
    News,
    decode_message,
    encode_message,
)
from gossipbook.randomness import SeededRandom
from gossipbook.replica.checkpoint import Checkpoint
from gossipbook.sim.checkers import check_all

FIRST = Checkpoint.of(SEALED).vouched
LATEST = CHECKPOINT.vouched._replace(votes=STATE_VOTES)
CONTENTS = CHECKPOINT.contents.encode()
CHUNKS = [Chunk(1, place, part) for place, part in enumerate(CHECKPOINT.parts)]
HAS_DROPPED_SEAL_1 = Compare(bytes(32), 2, 1, 0, 1, 1, ())
NAMED = (1, bytes(ROOT))

STRANGER = TestAuthor(5)
SIGNED_BY_A_STRANGER = LATEST._replace(votes=(vote(STRANGER, STATE, ROOT),))


class Newcomer:
    """A peer that knows nothing, and a link to a witness, which says what the test wants."""

    def __init__(self, trusted: tuple[int, bytes] | None = None) -> None:
        self.protocol = GossipProtocol(
            SEALED,
            TestAuthor(9).keypair,
            random=SeededRandom(1),
            bootstrap=[b"alice"],
            trusted=trusted,
        )
        self.now = Instant(1_000_000, (START_MS + 5_000) * 1_000)
        self.hung_up = ""
        self.protocol.start(self.now)
        self.give(LinkUp(1, WITNESSES[0].author, b"alice", dialled=True))

    def hear(self, *messages: Message) -> list[Message]:
        """What it asks and answers about checkpoints."""
        said = [
            answer
            for message in messages
            for answer in self.give(Received(1, encode_message(message)))
        ]
        about = GetHandovers | Handovers | GetChunk | Chunk
        return [message for message in said if isinstance(message, about)]

    def wait(self, seconds: int) -> list[Message]:
        """What it says in that time."""
        said: list[Message] = []
        for _ in range(100 * seconds):
            self.now = Instant(*[time_us + 10_000 for time_us in self.now])
            said += self.give(TimerFired())
        return said

    def give(self, what: Input) -> list[Message]:
        said: list[Message] = []
        for output in self.protocol.handle(what, self.now):
            if isinstance(output, Send):
                said.append(decode_message(output.data, max_size=MAX_FRAME_BYTES))
            elif isinstance(output, Persist):
                said += self.give(Persisted(output.token))
            elif isinstance(output, DropLink):
                self.hung_up = output.reason
        return said

    @property
    def seal_number(self) -> int:
        return self.protocol.replica.sealed.number


def test_a_newcomer_takes_over_what_the_witnesses_signed() -> None:
    newcomer = Newcomer()
    assert newcomer.hear(HAS_DROPPED_SEAL_1) == [GetHandovers(0)]
    asked = newcomer.hear(Handovers(CONTENTS, (FIRST, LATEST)))
    assert asked == [GetChunk(1, 0), GetChunk(1, 1)]
    newcomer.hear(CHUNKS[0])
    assert newcomer.seal_number == 0
    newcomer.hear(CHUNKS[1])
    assert newcomer.seal_number == 1 and not newcomer.hung_up
    assert newcomer.protocol.replica.checkpoints[0].parts == CHECKPOINT.parts


@pytest.mark.parametrize(
    ("told", "words"),
    [
        (Handovers(CONTENTS, (FIRST, SIGNED_BY_A_STRANGER)), "without a quorum's signatures"),
        (Handovers(CONTENTS, (LATEST._replace(votes=STATE_VOTES[:1]),)), "without a quorum's"),
        (Handovers(CONTENTS, (LATEST._replace(contents_hash=bytes(32)),)), "without a quorum's"),
        (Handovers(CONTENTS[:-1] + b"?", (FIRST, LATEST)), "not those of the signed checkpoint"),
    ],
)
def test_what_the_witnesses_did_not_sign_costs_the_link(told: Handovers, words: str) -> None:
    newcomer = Newcomer()
    newcomer.hear(HAS_DROPPED_SEAL_1)
    assert not newcomer.hear(told)
    assert words in newcomer.hung_up


def test_a_chunk_is_checked_before_it_is_kept() -> None:
    newcomer = Newcomer()
    newcomer.hear(HAS_DROPPED_SEAL_1, Handovers(CONTENTS, (FIRST, LATEST)), CHUNKS[0])
    newcomer.hear(Chunk(1, 1, CHECKPOINT.parts[0]))
    assert "a false part of checkpoint 1" in newcomer.hung_up and newcomer.seal_number == 0


def test_who_trusts_a_checkpoint_needs_no_signatures_for_it() -> None:
    newcomer = Newcomer(trusted=NAMED)
    assert newcomer.hear(HAS_DROPPED_SEAL_1) == [GetHandovers(1)]
    newcomer.hear(Handovers(CONTENTS, (SIGNED_BY_A_STRANGER,)), *CHUNKS)
    assert newcomer.seal_number == 1


def test_who_trusts_a_checkpoint_follows_nothing_else() -> None:
    """Whatever the witnesses of the genesis have signed: their keys may be stolen by now."""
    another = Newcomer(trusted=(1, bytes(32)))
    assert not another.hear(Handovers(CONTENTS, (FIRST, LATEST)), *CHUNKS)
    assert another.seal_number == 0 and not another.hung_up
    another.hear(Handovers(CONTENTS, (LATEST,)), *CHUNKS)
    assert "another checkpoint 1 than we trust" in another.hung_up and another.seal_number == 0
    later = Newcomer(trusted=(7, bytes(32)))
    assert later.hear(HAS_DROPPED_SEAL_1) == [GetHandovers(7)]
    assert not later.hear(Handovers(CONTENTS, (FIRST, LATEST)), *CHUNKS)
    assert not later.hung_up, "it may be behind"
    assert later.seal_number == 0


def test_who_took_a_checkpoint_on_trust_does_not_tell_what_leads_there() -> None:
    """It cannot prove it to those who begin with the genesis."""
    trusting, following = Newcomer(trusted=NAMED), Newcomer()
    trusting.hear(HAS_DROPPED_SEAL_1, Handovers(CONTENTS, (SIGNED_BY_A_STRANGER,)), *CHUNKS)
    following.hear(HAS_DROPPED_SEAL_1, Handovers(CONTENTS, (FIRST, LATEST)), *CHUNKS)
    assert following.hear(GetHandovers(0)) == [Handovers(CONTENTS, (FIRST, LATEST))]
    assert trusting.hear(GetHandovers(0)) == []
    assert trusting.hear(GetHandovers(1)) == [Handovers(CONTENTS, (SIGNED_BY_A_STRANGER,))]


def test_answers_to_no_question_change_nothing_where_all_is_known() -> None:
    peer = Newcomer()
    assert not peer.hear(*CHUNKS), "of a checkpoint that is not wanted"
    peer.hear(HAS_DROPPED_SEAL_1, Handovers(CONTENTS, (FIRST, LATEST)), *CHUNKS)
    begun = peer.protocol.replica.checkpoints[0]
    for told in (Handovers(CONTENTS, (FIRST, LATEST)), Handovers(b"", (FIRST,)), *CHUNKS):
        assert not peer.hear(told)
    assert peer.protocol.replica.checkpoints[0] is begun and not peer.hung_up


def test_entries_are_fetched_however_often_a_liar_claims_that_nobody_has_them() -> None:
    """Each time over a new link."""
    peer, (alice, bob) = Newcomer(), WITNESSES
    claim = News((), (Head(alice.author, 2, alice.entries[1].id),))
    said: list[Message] = []
    for link in range(2, 22):
        peer.hear(claim)
        peer.give(LinkUp(link, bob.author, None, dialled=False))
        peer.give(Received(link, encode_message(HAS_DROPPED_SEAL_1)))
        said += peer.wait(1)
    assert sum(isinstance(message, GetEntries) for message in said) > 5


# ------------------------------------------------------------------ among peers


NEWCOMER = 3
"""The index of the peer that joins the first three."""


def forgetful_cluster() -> gb.sim.Cluster:
    """Three peers that have dropped how their history began. The first answers a newcomer last."""
    genesis = gb.Genesis("club", [gb.Market("ONE"), gb.Market("TWO")], checkpoint_every=10)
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
    """From now on this peer tells a newcomer something else, or nothing."""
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


def test_a_false_chunk_costs_its_sender_the_link_and_the_others_bring_the_right_one() -> None:
    cluster = forgetful_cluster()
    for liar in (1, 2):
        tamper(cluster, liar, Chunk, lambda chunk: chunk._replace(data=b"false"))  # type: ignore[attr-defined]
    newcomer = cluster.peers[cluster.join()]
    cluster.run_for(3)
    links_lost: list[gb.PeerDown] = events_of(cluster, NEWCOMER, gb.PeerDown)  # type: ignore[assignment]
    punished = {event.peer_id for event in links_lost if "a false part" in event.reason}
    assert punished and punished <= {cluster.peers[liar].peer_id for liar in (1, 2)}
    cluster.run_until_converged(10)
    assert newcomer.caught_up
    check_all(cluster)


@pytest.mark.parametrize(("kind", "within_s"), [(Handovers, 3), (Chunk, 9)])
def test_links_that_do_not_answer_hold_a_newcomer_up_only_briefly(
    kind: type, within_s: int
) -> None:
    """Each of them keeps it waiting for a chunk for four seconds, once."""
    cluster = forgetful_cluster()
    kept_back: list[Message] = []
    for silent in (1, 2):
        tamper(cluster, silent, kind, kept_back.append)
    newcomer = cluster.peers[cluster.join()]
    cluster.run_until_converged(within_s)
    assert kept_back, "it did ask them"
    assert newcomer.replica.sealed.number == cluster.peers[0].replica.sealed.number
