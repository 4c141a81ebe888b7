"""Witnesses go on voting, whatever was lost between them."""

import pytest
from support.scenario import cluster_of, trade

import gossipbook as gb
from gossipbook.consensus.messages import MAX_VOTES
from gossipbook.log.entry import encode_run, sign_entry
from gossipbook.protocol.messages import KINDS, News, YourHead, encode_message

FIRST_WORD = KINDS.index(YourHead)


def test_a_witness_that_missed_the_first_words_asks_and_votes_although_it_trades_nothing() -> None:
    cluster = cluster_of(4, witnesses=4)
    trade(cluster, 4, at=[0, 3])
    cluster.run_for(1)
    cluster.crash(2)
    cluster.crash(3)
    for peer in cluster.peers:
        peer.outgoing = lambda frame: frame[1] != FIRST_WORD
    cluster.restart(3)  # three are needed
    cluster.run_for(0.2)
    assert len(cluster.peers[3].running.linked_peers) == 2
    for peer in cluster.peers:
        peer.outgoing = None
    cluster.run_for(3)
    trade(cluster, 4, at=[0, 1])
    cluster.run_for(2)
    assert [peer.replica.oldest_unsealed_ms() for peer in cluster.correct_peers] == [None] * 3


@pytest.mark.parametrize("seed", [2, 20])
def test_witnesses_link_to_all_witnesses_although_fewer_links_would_do(seed: int) -> None:
    # Who learnt the last address when it had links enough never dialled it (seed 2). Two whom
    # nobody had to dial were told to nobody (seed 20).
    link = gb.sim.Link(latency=(0.05, 0.05))
    genesis = gb.Genesis("ten", [gb.Market("ONE")])
    cluster = gb.sim.Cluster(genesis, peers=10, seed=seed, link=link, witnesses=10)
    cluster.run_for(5)
    assert [len(peer.peers()) for peer in cluster.peers] == [9] * 10


def test_an_answer_to_what_nobody_has_waits_and_is_not_asked_for_with_every_order() -> None:
    cluster = cluster_of(5, witnesses=4, seed=1)
    trade(cluster, 20, at=[0, 1, 2, 3, 4])
    cheat = cluster.peers[4]
    cheat.correct = False
    head = cheat.replica.head(cheat.peer_id)
    entry = sign_entry(
        cheat.keypair,
        network_id=cluster.genesis.network_id,
        seq=head.length,
        prev=head.head_id,
        hlc=cheat.replica.clock.next(cheat.running.local_ms),
        payload=b"",
        names=((cluster.peers[0].peer_id, 1 << 40),),
    )
    for link, _ in cluster.links_of(4):
        cluster.send_raw(4, link, encode_message(News((encode_run([entry]),))))
    trade(cluster, 100, at=[0, 1, 2, 3])
    cluster.run_for(8)  # a liar is waited for, but not for ever
    for peer in cluster.correct_peers:
        assert peer.replica.held_count == 1 and peer.caught_up
        assert peer.replica.oldest_unsealed_ms() is None, "all else is final"
        assert peer.statistics().gossip.sent_count.get("GetEntries", 0) < 10


def test_who_forgot_its_votes_knows_that_after_one_more_restart() -> None:
    """Its store held the entries of others by then, and looked like any other."""
    cluster = cluster_of(4, witnesses=4)
    trade(cluster, 10, at=[0, 1, 2, 3])
    cluster.run_for(1)
    cluster.crash(2)
    cluster.crash(3)
    cluster.restart(3, store="lost")
    cluster.run_for(1)
    cluster.crash(3)
    cluster.restart(3)
    cluster.run_for(1)
    before = cluster.peers[0].replica.sealed.number
    trade(cluster, 10, at=[0, 1])
    cluster.run_for(2)
    assert cluster.peers[0].replica.sealed.number == before, "two of the others know how it voted"
    cluster.restart(2)
    cluster.run_for(2)
    assert cluster.peers[0].replica.oldest_unsealed_ms() is None


@pytest.mark.long
def test_a_witness_that_returns_after_a_thousand_votes_on_one_seal_is_told_them_all() -> None:
    """They were told from the oldest on, as many as fit a frame: it never came to the latest."""
    cluster = cluster_of(4, witnesses=4)
    trade(cluster, 10, at=[0, 1, 2, 3])
    cluster.run_for(1)
    cluster.crash(3)
    liar = cluster.peers[2]
    liar.correct = False
    liar.running.witnessing.sealing._proposal = lambda: None  # type: ignore[method-assign]
    trade(cluster, 5, at=[0, 1])
    cluster.run_for(800)
    sealing = cluster.peers[0].running.witnessing.sealing
    assert sum(map(len, sealing.votes[sealing.number].values())) > MAX_VOTES
    before = cluster.counters.message_bytes
    cluster.run_for(60)
    told_bytes = cluster.counters.message_bytes - before
    assert told_bytes < 60 * 20_000, "they are not told again and again"
    cluster.restart(3)
    cluster.run_for(10)
    assert [peer.replica.oldest_unsealed_ms() for peer in cluster.correct_peers] == [None] * 3
