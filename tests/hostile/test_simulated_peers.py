"""Peers that lie, cheat and flood in a simulated network: refused or bounded, while the honest ones
trade on."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

import pytest
from reference.authors import TestAuthor
from support.scenario import GENESIS, cluster_of, limit, trade

import gossipbook as gb
from gossipbook.consensus.messages import MAX_VOTES
from gossipbook.consensus.voting import MAX_VIEWS_AHEAD
from gossipbook.gossip.interface import Received
from gossipbook.log.entry import EntryId, encode_run
from gossipbook.log.frontier import Head
from gossipbook.log.seal import (
    ACCEPT,
    FINAL,
    MAX_LOGS,
    NO_SEAL,
    Seal,
    SealedLog,
    SealId,
    UpgradeSeal,
    Vote,
)
from gossipbook.log.seal import pack_votes as packed
from gossipbook.protocol.messages import (
    GetEntries,
    GetIds,
    Message,
    News,
    Seals,
    Votes,
    YourHead,
    encode_message,
)
from gossipbook.sim.adversaries import FalseBlocks, FalseUpgrades
from gossipbook.sim.checkers import check_all

LIAR, STRANGER = 3, 4
"""Witness 3 lies; peer 4 is no witness."""


@dataclass
class Liar:
    """A peer of a cluster that can say anything."""

    cluster: gb.sim.Cluster
    index: int

    def say(self, *words: Message | bytes, to: int = 0) -> None:
        """Send messages, or frames, to a linked peer; from now on this one counts as a cheat."""
        self.cluster.peers[self.index].correct = False
        link = next(link for link, other in self.cluster.links_of(self.index) if other == to)
        for word in words:
            frame = word if isinstance(word, bytes) else encode_message(word)
            self.cluster.send_raw(self.index, link, frame)


class World:
    """Five peers, the first four of them witnesses, after some trading."""

    def __init__(self, witnesses: int = 4, **given: object) -> None:
        self.cluster = cluster_of(5, witnesses=witnesses, **given)
        trade(self.cluster, 10, at=[0, 1, 2])
        self.cluster.run_for(2)
        self.victim = self.cluster.peers[0]
        self.liar, self.stranger = Liar(self.cluster, LIAR), Liar(self.cluster, STRANGER)
        self.witnessing = self.victim.running.witnessing
        self.network_id = self.cluster.genesis.network_id

    def vote(
        self, by: int, value: bytes, *, kind: int = ACCEPT, view: int = 0, ahead: int = 0
    ) -> Vote:
        """A vote on the next seal, or one ``ahead`` of it."""
        keypair, number = self.cluster.peers[by].keypair, self.witnessing.sealing.number
        vote = Vote(number + ahead, view, kind, SealId(value), keypair.peer_id)
        return vote.signed_by(keypair, self.network_id)

    def seal(self, logs: Iterable[int], *, later_ms: int = 0) -> Seal:
        """The next seal, over logs that do not exist."""
        now_ms = (self.cluster.epoch_us + self.cluster.now_us) // 1_000
        parent, number = self.victim.replica.sealed.id, self.witnessing.sealing.number
        heads = [
            SealedLog(gb.PeerId(log.to_bytes(32, "big")), 1, EntryId(b"x" * 32)) for log in logs
        ]
        return Seal.make(self.network_id, number, parent, now_ms + later_ms, heads)

    def others_are_unaffected(self) -> None:
        """Orders arrive and become final, and no two correct peers lost each other."""
        receipts = trade(self.cluster, 10, at=[0, 1, 2])
        self.cluster.run_for(8)
        self.cluster.run_until_converged(20)
        correct = {peer.peer_id for peer in self.cluster.correct_peers}
        for peer in self.cluster.correct_peers:
            if self.cluster.genesis.witnesses:
                assert all(map(peer.is_final, receipts))
            assert correct <= {peer.peer_id, *peer.peers()}
            lost = {event.peer_id for event in peer.events if isinstance(event, gb.PeerDown)}
            assert not lost & correct
        check_all(self.cluster)


# ==================================================================== broken rules


def forged_entry(world: World) -> Message:
    author = TestAuthor(9, GENESIS)
    author.write()
    author.entries[0].signature = bytes(64)
    return News((encode_run(author.entries),))


def seal_of(world: World, voters: Iterable[int]) -> Message:
    seal = world.seal([7])
    votes = [world.vote(voter, seal.id, kind=FINAL) for voter in voters]
    return Seals(((seal.encode(), packed(votes)),))


OFFENCES: dict[str, Callable[[World], Message | bytes]] = {
    "random bytes": lambda _: bytes.fromhex("f3a1c09dd2e44b1b"),
    "an entry that its author did not sign": forged_entry,
    "a first word about another peer": lambda world: YourHead(
        Head(world.cluster.peers[1].peer_id, 1, EntryId(b"x" * 32))
    ),
    "a vote that its witness did not sign": lambda world: Votes(
        (world.vote(LIAR, b"v" * 32)._replace(witness=world.cluster.peers[1].peer_id),)
    ),
    "a seal without a quorum's votes": lambda world: seal_of(world, [0, LIAR, STRANGER]),
}


@pytest.mark.parametrize("offence", OFFENCES)
def test_a_broken_rule_costs_only_its_sender_the_link(offence: str) -> None:
    world = World()
    world.liar.say(OFFENCES[offence](world))
    world.cluster.run_for(0.5)
    assert world.cluster.peers[LIAR].peer_id not in world.victim.peers()
    assert world.victim.statistics().gossip.refused_messages == 1
    (down,) = [event for event in world.victim.events if isinstance(event, gb.PeerDown)]
    assert "broke a rule: " in down.reason
    world.others_are_unaffected()


def test_the_vote_of_a_former_witness_completes_no_certificate() -> None:
    world = World()
    world.cluster.equivocate(LIAR)
    world.cluster.run_for(10)
    assert len(world.witnessing.witnesses) == 3 == world.witnessing.quorum
    world.stranger.say(seal_of(world, [0, 1, LIAR]))
    world.cluster.run_for(0.5)
    assert world.cluster.peers[STRANGER].peer_id not in world.victim.peers()
    world.others_are_unaffected()


# ==================================================================== lies


@pytest.mark.parametrize("witnesses", [0, pytest.param(4, marks=pytest.mark.long)])
@pytest.mark.parametrize(
    "cheat", ["Backdater", "Claimer", "FarFuture", "Forger", "Garbage", "HeadLiar", "Withholder"]
)
def test_a_cheat_at_work_leaves_the_others_equal_and_linked(cheat: str, witnesses: int) -> None:
    world = World(witnesses, seed=3)
    adversary = getattr(gb.sim.adversaries, cheat)(world.cluster, LIAR)
    adversary.begin()
    trade(world.cluster, 50, at=[0, 1, 2], per_s=50)
    assert adversary.acts > 0
    adversary.stop()
    world.others_are_unaffected()


def test_a_seal_that_no_vote_for_its_number_names_is_not_kept() -> None:
    """It would stay for ever if it were for a number that never comes."""
    world = World()
    far = Seal.make(world.network_id, 1 << 60, NO_SEAL, 1, ())
    unnamed = world.seal([8])
    world.liar.say(Votes((world.vote(LIAR, far.id),), (far.encode(), unnamed.encode())))
    world.cluster.run_for(0.5)
    assert not world.witnessing.sealing.seals
    world.others_are_unaffected()


def test_a_leader_that_seals_invented_logs_loses_its_turn() -> None:
    world = World()
    while world.witnessing.sealing.leader(0) != world.cluster.peers[LIAR].peer_id:
        world.cluster.submit(0, limit())
        world.cluster.run_for(2)
    seal = world.seal([7])
    for other in (0, 1, 2):
        world.liar.say(Votes((world.vote(LIAR, seal.id),), (seal.encode(),)), to=other)
    world.others_are_unaffected()
    assert world.victim.final_seals[seal.number - 1].seal.id != seal.id


# ==================================================================== too much


def test_a_want_for_everything_many_times_over_is_cheap_to_refuse() -> None:
    cluster = cluster_of(2)
    for _ in range(40):
        cluster.submit(0, [limit()] * 200)
    peer = cluster.peers[0]
    link = cluster.links_of(0)[0][0]
    # Four megabytes a frame is served; then the bucket is empty, and nothing is encoded in vain.
    want = encode_message(GetEntries(((peer.peer_id, 0, 40),) * 1_000))
    sent = []
    for _ in range(24):
        outputs = peer.running.handle(Received(link, want), peer.now(cluster.now_us))
        sent.append(sum(len(one.data) for one in outputs if hasattr(one, "data")))
    assert link in dict(cluster.links_of(0)), "it may ask"
    assert sent[0] > 1_000_000
    assert sum(sent) <= 2 * cluster.config.serve_bytes_per_s
    assert sent[-1] == 0


def test_a_thousand_questions_get_few_answers() -> None:
    world = World(0)
    world.liar.say(*[GetIds(world.victim.peer_id, (0,))] * 1_000)
    world.cluster.run_for(2)
    answers = world.victim.statistics().gossip.sent_count["Ids"]
    assert 0 < answers <= 3 * world.cluster.config.requests_per_s


def test_a_witness_that_votes_for_everything_fills_no_memory() -> None:
    world = World()
    for message in range(5):
        values = range(message * MAX_VOTES + 1, (message + 1) * MAX_VOTES)
        votes = [
            world.vote(LIAR, value.to_bytes(32, "big"), view=value % 9, ahead=value % 2)
            for value in values
        ]
        world.liar.say(Votes(tuple(votes)))
    world.cluster.run_for(0.5)
    assert world.victim.statistics().gossip.throttled_requests > 0, "nor all of our time"
    tallies = world.witnessing.sealing.votes.values()
    assert 0 < sum(len(tally) for tally in tallies) <= 2 * (MAX_VIEWS_AHEAD + 1)
    world.others_are_unaffected()


def test_large_invented_seals_cost_correct_witnesses_no_link() -> None:
    """Witnesses tell each other all votes and seals they know; a frame has a limit."""
    world = World()
    for view in range(MAX_VIEWS_AHEAD + 1):
        seal = world.seal(range(MAX_LOGS), later_ms=view)
        vote = world.vote(LIAR, seal.id, view=view)
        for other in (0, 1, 2):
            world.liar.say(Votes((vote,), (seal.encode(),)), to=other)
    world.cluster.run_for(0.5)
    assert len(world.witnessing.sealing.seals) == MAX_VIEWS_AHEAD + 1
    world.others_are_unaffected()


def test_an_invented_seal_is_not_talked_about_for_long() -> None:
    world = World()
    world.liar.say(Votes((world.vote(LIAR, b"v" * 32),)))
    world.cluster.run_for(5)
    sent: list[gb.sim.SentMessage] = []
    world.cluster.on_message(sent.append)
    world.cluster.run_for(5)
    kinds = [message.kind for message in sent if message.sender == 0]
    assert kinds, "peers talk about other things"
    about_seals = [kind for kind in kinds if kind in ("Votes", "Seals", "GetSeals")]
    assert len(about_seals) <= 8, "with each comparison, all known votes are told"


# ==================================================================== the ledger


def test_a_second_upgrade_seal_is_never_final() -> None:
    world = World()
    liar = FalseUpgrades(world.cluster, LIAR, interval_s=0.3)
    liar.begin()
    for _ in range(4):  # the witnesses lead in turn
        world.victim.place(limit())
    assert liar.lies > 0
    upgrades = [seal for seal, _ in world.victim.final_seals if isinstance(seal, UpgradeSeal)]
    assert [seal.number for seal in upgrades] == [1]


def test_false_blocks_neither_enter_a_ledger_nor_block_its_backfill() -> None:
    genesis = gb.Genesis("blocks", [gb.Market("ONE")], checkpoint_every=3)
    cluster = gb.sim.Cluster(genesis, peers=3, witnesses=1)
    cluster.run_for(0.5)
    for price in range(1, 13):
        cluster.peers[0].place([limit("sell", price), limit("buy", price)])
    liars = [FalseBlocks(cluster, index) for index in (1, 2)]
    for liar in liars:
        liar.begin()
    newcomer = cluster.peers[cluster.join()]
    cluster.run_for(15)
    assert all(liar.lies for liar in liars)
    assert newcomer.store.blocks == cluster.peers[0].store.blocks
    assert [trade.price for trade in newcomer.ledger("ONE")] == [*range(1, 13)]
