"""Simulated power loss, old backups, full disks and clock skew."""

from contextlib import nullcontext

import pytest
from oracles.judge import judge
from support.repetition import repeated
from support.scenario import cluster_of, events_of, limit, trade
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.finality.consensus.messages import Seals
from gossipbook.finality.messages import encode_message
from gossipbook.log.ids import count_before
from gossipbook.log.seal import FINAL, NO_SEAL, Seal, SealedLog, Vote, pack_votes
from gossipbook.sim.checkers import check_no_false_forks

# ------------------------------------------------------------------ disks


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(5), in_ci=1))
def test_log_resumes_without_gap_or_fork_after_power_loss(seed: int) -> None:
    cluster = cluster_of(4, seed=seed, store_delay=(0.001, 0.02))
    trade(cluster, 12, at=[0, 1, 2, 3])
    lost = 0
    for _ in range(5):
        cluster.submit(2, limit())
        pending = cluster.submit_nowait(2, limit("sell", 110))
        cluster.run_for(0.0005)
        cluster.crash(2)
        lost += not pending.done
        trade(cluster, 6, at=[0, 1])
        cluster.restart(2)
        cluster.run_for(1.5)
        cluster.submit(2, limit())
    assert lost and cluster.counters.unpersisted_entries_lost >= lost
    cluster.run_until_converged(20)
    entry_count = cluster.peers[0].replica.key_logs.entry_count(cluster.peers[2].peer_id)
    assert entry_count == 3 + 5 * 2 + (5 - lost), "what was lost left no gap and no fork"
    judge(cluster)


@pytest.mark.parametrize("store", ["stale", "lost"])
def test_peer_with_stale_or_lost_store_confirms_its_log_head_before_signing(store: str) -> None:
    cluster = cluster_of(4)
    trade(cluster, 40, at=[0, 1, 2, 3])
    cluster.run_until_converged(5)
    cluster.crash(3)
    cluster.restart(3, store)
    own = cluster.peers[3].peer_id
    assert cluster.peers[3].replica.head(own).length < 10
    with pytest.raises(gb.OwnHeadUnconfirmed, match=r"no answer yet from|wait up to 10 s"):
        cluster.submit(3, limit())
    cluster.run_for(3)
    assert cluster.peers[3].replica.head(own).length == 10, "its own log was recovered"
    receipt = cluster.submit(3, limit())
    assert count_before(receipt.command_id.seq) == 10
    cluster.run_until_converged(10)
    judge(cluster)
    for peer in cluster.peers:
        assert peer.proofs() == []


WAN = gb.sim.Link(latency=(0.05, 0.15))
LOSSY = gb.sim.Link(latency=(0.05, 0.15), loss=0.3)


@pytest.mark.long
@pytest.mark.parametrize(("peers", "link"), repeated([(2, LOSSY), (3, LOSSY), (2, WAN)], in_ci=1))
@pytest.mark.parametrize("seed", repeated(range(4), in_ci=1))
def test_lost_store_never_forks_the_log(peers: int, link: gb.sim.Link, seed: int) -> None:
    cluster = cluster_of(peers, seed=seed, link=link, settled_s=1)
    own = cluster.peers[0].peer_id
    while cluster.peers[0].replica.head(own).length < 300:
        for _ in range(20):
            cluster.submit_nowait(0, limit())
        cluster.run_for(0.05)
    cluster.run_until_converged(60)  # unreplicated entries could not be recovered
    length = cluster.peers[0].replica.head(own).length
    cluster.crash(0)
    cluster.run_for(0.3)
    cluster.restart(0, "lost")
    for _ in range(10):  # submit as early as possible
        pending = cluster.submit_nowait(0, limit())
        while not pending.done:
            cluster.run_for(0.05)
        if pending.error is None:
            break
    assert pending.error is None
    cluster.run_for(3)
    assert [proof for peer in cluster.peers for proof in peer.proofs()] == []
    assert cluster.peers[0].replica.key_logs.entry_count(own) == length + 1


def test_peer_restarted_in_a_partition_signs_nothing_until_a_peer_replies() -> None:
    cluster = cluster_of(3, witnesses=1)
    trade(cluster, 12, at=[0, 1, 2])
    cluster.crash(2)
    cluster.partition({2})
    cluster.restart(2, "stale")
    pending = cluster.submit_nowait(2, limit())
    cluster.run_for(10)
    assert isinstance(pending.error, gb.OwnHeadUnconfirmed)
    cluster.heal()
    cluster.run_for(40)
    cluster.submit(2, limit())
    cluster.run_until_converged(10)
    assert all(peer.proofs() == [] for peer in cluster.peers)
    judge(cluster)


def test_false_log_head_claim_cannot_keep_a_restarted_peer_from_signing() -> None:
    cluster = cluster_of(4)
    trade(cluster, 16, at=[0, 1, 2, 3])
    gb.sim.adversaries.HeadLiar(cluster, 3).begin()
    cluster.crash(0)
    cluster.restart(0)
    cluster.run_for(6)  # the others must detect that the previous process is dead
    assert count_before(cluster.submit(0, limit()).command_id.seq) == 4
    cluster.run_until_converged(10)
    judge(cluster)


@pytest.mark.long
def test_empty_peer_that_confirms_a_wrong_log_head_forks_only_a_key_with_one_log(witnesses) -> None:
    cluster = cluster_of(4)
    trade(cluster, 16, at=[0, 1, 2, 3])
    cluster.run_until_converged(5)
    cluster.crash(3)
    # A new peer without any entries confirms the empty store.
    newcomer = cluster.join()
    cluster.partition({3, newcomer})
    cluster.crash(newcomer)
    cluster.restart(newcomer, "lost")
    cluster.restart(3, "lost")
    cluster.run_for(40)
    cluster.submit(3, limit())
    cluster.heal()
    cluster.run_for(40)
    with pytest.raises(gb.IdentityForked) if witnesses else nullcontext():
        cluster.submit(3, limit())
    cluster.run_until_converged(20)
    forked = [cluster.peers[3].peer_id] if witnesses else []
    for peer in cluster.peers:
        assert [proof.author for proof in peer.proofs()] == forked
    judge(cluster)


def test_full_disk_refuses_submissions_without_using_up_a_sequence_number() -> None:
    cluster = cluster_of(3)
    first = cluster.submit(1, limit())
    cluster.set_store_failing(1, True)
    for _ in range(3):
        with pytest.raises(gb.GossipbookError, match="nothing was sent: the disk is full"):
            cluster.submit(1, limit())
        cluster.run_for(0.5)
    trade(cluster, 10, at=[0, 2])
    assert cluster.peers[1].replica.head(cluster.peers[1].peer_id).length == 1
    cluster.set_store_failing(1, False)
    again = cluster.submit(1, limit())
    assert again.command_id.seq == first.command_id.seq + 1
    cluster.run_until_converged(10)
    assert cluster.counters.writes_failed >= 3
    judge(cluster)


def test_entries_not_persisted_on_a_full_disk_are_refetched_after_restart() -> None:
    cluster = cluster_of(3)
    cluster.set_store_failing(1, True)
    trade(cluster, 20, at=[0, 2])
    cluster.run_for(1)
    cluster.set_store_failing(1, False)
    cluster.crash(1)
    cluster.restart(1)
    trade(cluster, 20, at=[0, 2])
    cluster.run_until_converged(20)
    assert cluster.peers[1].entry_count == 40
    judge(cluster)


# ------------------------------------------------------------------ clocks


@pytest.mark.long
def test_clock_offset_within_the_skew_limit_is_corrected() -> None:
    cluster = cluster_of(5)
    cluster.set_clock_offset(1, 20)
    cluster.set_clock_offset(2, -20)
    cluster.run_for(15)
    receipts = trade(cluster, 40, at=[0, 1, 2, 3])
    cluster.run_until_converged(5)
    for peer in cluster.correct_peers:
        assert peer.replica.delivery.held_count == 0
        true_ms = (cluster.epoch_us + cluster.now_us) // 1000
        assert abs(peer.running.local_ms - true_ms) < 300
        assert events_of(cluster, peer.index, gb.ClockSkew) == []
    assert len(receipts) == 40
    judge(cluster)


@pytest.mark.long
def test_peer_with_clock_minutes_ahead_reports_skew_and_signs_nothing() -> None:
    cluster = cluster_of(4)
    cluster.set_clock_offset(1, 300)
    cluster.run_for(15)
    with pytest.raises(gb.ClockError, match="NTP"):
        cluster.submit(1, limit())
    skew = events_of(cluster, 1, gb.ClockSkew)
    assert all(event.beyond_bound for event in skew)
    assert round(skew[-1].offset_us / 1_000_000) == -300
    assert skew[0].offset_us < -60_000_000
    trade(cluster, 20, at=[0, 2, 3])
    cluster.set_clock_offset(1, 0)
    cluster.run_for(15)
    assert not events_of(cluster, 1, gb.ClockSkew)[-1].beyond_bound
    cluster.submit(1, limit())
    cluster.run_until_converged(10)
    judge(cluster)


def test_peer_holds_back_entries_while_its_clock_is_minutes_behind() -> None:
    cluster = cluster_of(4)
    cluster.set_clock_offset(1, -300)
    cluster.run_for(15)
    trade(cluster, 20, at=[0, 2, 3])
    cluster.run_for(5)
    is_sealed = len(cluster.genesis.witnesses) > 0  # sealed entries apply regardless of our clock
    assert cluster.peers[1].replica.delivery.held_count == (0 if is_sealed else 20)
    assert bool(cluster.peers[1].commands("ONE")) == is_sealed
    with pytest.raises(gb.ClockError, match=r"300\.0 s behind the other peers"):
        cluster.submit(1, limit())
    cluster.set_clock_offset(1, 0)
    cluster.run_for(15)
    cluster.submit(1, limit())
    cluster.run_until_converged(10)
    assert cluster.peers[1].replica.delivery.held_count == 0
    judge(cluster)


@pytest.mark.parametrize(
    ("peers", "offset_s", "is_refused"),
    [(3, -61, True), (3, -59, False), (2, -61, True), (2, -59, False)],
)
def test_peer_refuses_to_sign_if_its_clock_is_far_behind_the_majority(
    peers: int, offset_s: int, is_refused: bool
) -> None:
    """Of only two clocks, the later counts as the majority, except at a witness."""
    cluster = cluster_of(peers)
    if peers == 2 and cluster.peers[1].peer_id in cluster.genesis.witnesses:
        is_refused = False
    cluster.set_clock_offset(1, offset_s)
    cluster.run_for(15)
    pending = cluster.submit_nowait(1, limit())
    cluster.run_for(0.01)
    assert pending.done and isinstance(pending.error, gb.ClockError) == is_refused
    assert cluster.peers[1].can_submit != is_refused


def test_future_dated_entries_are_held_back_until_their_timestamp() -> None:
    cluster = cluster_of(3)
    cluster.partition({2})
    cluster.run_for(10)  # the links time out, and their clock samples are discarded
    cluster.set_clock_offset(2, 58)
    dated_s = cluster.now + 58
    receipt = cluster.submit(2, limit())
    cluster.set_clock_offset(2, 0)
    cluster.heal()
    cluster.run_for(40)
    for peer in cluster.peers[:2]:
        assert peer.replica.entry_count == 1, "the entry is in the log"
        assert peer.entry_count == 0
        assert peer.replica.delivery.held_count == 1
        assert peer.commands("ONE") == [], "the entry is not applied yet"
    cluster.run_for(dated_s - cluster.now - 0.4)  # 0.25 s is the tolerance
    assert cluster.peers[0].commands("ONE") == []
    cluster.run_for(0.3)
    assert cluster.peers[0].order(receipt.order_id) is not None
    cluster.run_until_converged(5)
    judge(cluster)


@pytest.mark.long
def test_clocks_jumping_back_and_forth_cause_no_fork() -> None:
    cluster = cluster_of(4, seed=2)
    for turn in range(6):
        cluster.set_clock_offset(turn % 4, (-1) ** turn * 45)
        for index in range(4):
            try:
                cluster.submit(index, limit())
            except gb.ClockError:
                continue
        cluster.run_for(3)
    for index in range(4):
        cluster.set_clock_offset(index, 0)
    cluster.run_for(60)
    cluster.run_until_converged(30)
    check_no_false_forks(cluster)
    judge(cluster)


# ------------------------------------------------------------------ witnesses


@pytest.mark.parametrize("seed", repeated(range(4), in_ci=1))
def test_lone_witness_that_lost_its_store_does_not_contradict_its_seals(seed: int) -> None:
    link = gb.sim.Link(latency=(0.01, 0.2))
    cluster = cluster_of(3, seed=seed, witnesses=1, link=link)
    trade(cluster, 4, at=[0, 1, 2])
    cluster.run_for(1)
    final = cluster.peers[1].commands("ONE", final=True)
    number = cluster.peers[1].replica.sealed.number
    cluster.crash(0)
    trade(cluster, 2, at=[1, 2])
    cluster.restart(0, "lost")
    cluster.run_for(23)  # her recovery wait begins with her first own seal or entry
    assert cluster.peers[1].replica.sealed.number > number, "it seals again"
    assert len({peer.replica.sealed.id for peer in cluster.peers}) == 1
    assert final and cluster.peers[0].commands("ONE", final=True)[: len(final)] == final


def test_seal_with_a_wrong_parent_is_ignored() -> None:
    cluster = cluster_of(3, witnesses=1)
    trade(cluster, 4, at=[0, 1, 2])
    cluster.run_for(0.5)
    byzantine, victim = cluster.peers[0], cluster.peers[1]
    network_id, sealed = cluster.genesis.network_id, victim.replica.sealed
    log = victim.replica.logs[byzantine.peer_id]
    seal = Seal.make(
        network_id,
        sealed.number + 1,
        NO_SEAL,
        sealed.time_ms,
        [SealedLog(byzantine.peer_id, log.sealed_length, log.entries[log.sealed_length - 1].id)],
    )
    vote = Vote(seal.number, 0, FINAL, seal.id, byzantine.peer_id).signed_by(
        byzantine.keypair, network_id
    )
    link = next(link for link, other in cluster.links_of(0) if other == 1)
    before = sealed.id
    message = Seals(((seal.encode(), pack_votes([vote])),))
    cluster.send_raw(0, link, encode_message(message))
    cluster.run_for(1)
    assert log.sealed_length and victim.replica.sealed.id == before


@pytest.mark.long
def test_state_sync_keeps_an_order_that_a_fast_clock_has_dated(witnesses: int) -> None:
    seats = max(witnesses, 1)  # without any, there is no state sync
    keys = [keypair(number + 1) for number in range(5)]
    ids = [key.peer_id for key in keys]
    genesis = gb.Genesis("t", [gb.Market("TEA")], ids, witnesses=ids[:seats], checkpoint_every=12)
    cluster = gb.sim.Cluster(genesis, peers=5, keypairs=keys)
    cluster.run_for(2)
    cluster.partition([4])
    cluster.run_for(15)
    for _ in range(8):
        cluster.submit(0, [gb.MarketOrder("TEA", "buy", quantity=1)] * 12)
        cluster.run_for(0.3)
    cluster.set_clock_offset(4, 30)
    cluster.submit(4, gb.LimitOrder("TEA", "buy", price=10, quantity=1))
    cluster.set_clock_offset(4, 0)
    cluster.heal()
    for _ in range(100):
        cluster.run_for(0.2)
        assert len(cluster.peers[4].orders()) == 1
    assert cluster.peers[4].replica.checkpoints[0].number > 0, "it has installed a checkpoint"
