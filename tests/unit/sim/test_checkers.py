"""Each checker passes while its property holds, and reports the difference on a violation."""

from collections.abc import Callable

import pytest
from support.geneses import with_witness_terms
from support.scenario import GENESIS, cluster_of, limit, trade

import gossipbook as gb
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, Placement
from gossipbook.gossip.requests import Range
from gossipbook.log.entry import encode_run, sign_entry
from gossipbook.sim.adversaries import _forged_block
from gossipbook.sim.checkers import (
    OwnWordsFirst,
    SealsAgree,
    check_all,
    check_books,
    check_bounds,
    check_equal,
    check_ledger,
    check_no_false_forks,
    check_proofs,
    check_rebuilds,
    check_receipts,
    check_replay,
)


@pytest.fixture
def cluster() -> gb.sim.Cluster:
    cluster = cluster_of(3, seed=4)
    trade(cluster, 30, at=[0, 1, 2])
    cluster.run_until_converged(10)
    check_all(cluster)
    return cluster


def assert_fails(
    check: Callable[[gb.sim.Cluster], None], cluster: gb.sim.Cluster, message: str
) -> None:
    with pytest.raises(AssertionError, match=message):
        check(cluster)


def test_check_equal_detects_different_frontiers(cluster: gb.sim.Cluster) -> None:
    cluster.submit(1, limit())
    assert_fails(check_equal, cluster, "the frontiers of peers 0 and 1 differ")


@pytest.mark.parametrize("what", ["book", "trades"])
def test_checkers_detect_memory_corruption(cluster: gb.sim.Cluster, what: str) -> None:
    assert cluster.corrupt(1, "ONE", what)
    assert_fails(check_equal, cluster, "(trades in|books of|commands in) ONE of peers 0 and 1")
    assert_fails(check_replay, cluster, "peer 1")


def test_seals_agree_excuses_corrupt_books() -> None:
    cluster = cluster_of(3, seed=4, witnesses=1)
    cluster.on_step(SealsAgree())
    trade(cluster, 30, at=[0, 1, 2])
    assert cluster.corrupt(1, "ONE", "trades")
    trade(cluster, 30, at=[0, 1, 2])
    cluster.run_until_converged(30)


@pytest.mark.long
def test_seals_agree_detects_a_second_seal_at_a_repaired_peer() -> None:
    cluster = gb.sim.Cluster(gb.Genesis("club", [gb.Market("TEA")]), peers=3, witnesses=1, seed=1)
    cluster.on_step(SealsAgree())
    cluster.run_for(2)
    cluster.submit(1, gb.LimitOrder("TEA", "sell", price=10, quantity=5))
    cluster.run_for(2)
    assert cluster.corrupt(0, "TEA")
    cluster.run_for(30)
    cluster.crash(2)
    cluster.submit(1, gb.LimitOrder("TEA", "buy", price=10, quantity=1))
    cluster.run_for(2)

    # The sole witness loses its store, and hears only from the peer that lacks its last seal.
    cluster.crash(0)
    cluster.partition({1})
    cluster.restart(2)
    cluster.restart(0, "lost", rejoin=True)
    cluster.run_for(45)
    cluster.crash(2)
    cluster.submit_nowait(0, gb.LimitOrder("TEA", "buy", price=10, quantity=2))
    with pytest.raises(AssertionError, match="peer 0 has another seal"):
        cluster.run_for(5)


def test_check_receipts_detects_a_missing_entry(cluster: gb.sim.Cluster) -> None:
    cluster.submit(1, limit())
    assert_fails(check_receipts, cluster, "peer 0 does not hold the entry of the receipt")
    cluster.run_until_converged(10)
    check_receipts(cluster)


def test_check_receipts_detects_an_unapplied_command(cluster: gb.sim.Cluster) -> None:
    replica = cluster.peers[2].replica
    market = replica.market("ONE")
    market.engine = market.new_engine()
    assert_fails(check_receipts, cluster, "is not among the commands of peer 2")


def test_check_receipts_skips_authors_whose_store_was_lost(cluster: gb.sim.Cluster) -> None:
    cluster.partition({1})
    cluster.submit(1, limit())
    cluster.crash(1)
    cluster.heal()
    cluster.restart(1, "lost")
    cluster.run_for(2)
    cluster.run_until_converged(20)
    check_receipts(cluster)


def test_check_no_false_forks_detects_a_proof_against_a_correct_author(
    cluster: gb.sim.Cluster,
) -> None:
    cluster.equivocate(1)
    cluster.run_for(3)
    check_no_false_forks(cluster)
    cluster.peers[1].correct = True
    assert_fails(check_no_false_forks, cluster, "peer 1 forked at 10")


def test_equivocation_after_a_lost_store_forks_the_latest_log_and_is_not_exempt(
    cluster: gb.sim.Cluster,
) -> None:
    cluster.crash(1)
    cluster.restart(1, "lost")
    cluster.run_for(4)
    cluster.submit(1, limit())
    cluster.equivocate(1)
    cluster.run_for(3)
    cluster.peers[1].correct = True
    assert_fails(check_no_false_forks, cluster, "peer 1 forked at 1$")


def test_check_proofs_detects_a_peer_without_the_fork_proof(cluster: gb.sim.Cluster) -> None:
    cluster.equivocate(1)
    cluster.run_for(3)
    check_proofs(cluster)
    cluster.peers[2].replica.logs[cluster.peers[1].peer_id].proof = None
    assert_fails(check_proofs, cluster, r"None: \[2\]")


def test_persistence_checker_detects_an_entry_missing_from_its_authors_store(
    cluster: gb.sim.Cluster,
) -> None:
    check = OwnWordsFirst()
    check(cluster)
    cluster.submit(1, limit())
    cluster.run_for(1)
    check(cluster)
    store, author = cluster.peers[1].store, cluster.peers[1].peer_id
    store.entries.remove([entry for entry in store.entries if entry.author == author][-1])
    with pytest.raises(AssertionError, match="of peer 1, whose own store holds 10"):
        OwnWordsFirst()(cluster)


def test_persistence_checker_detects_an_entry_delivered_before_it_is_persisted() -> None:
    cluster = cluster_of(2)
    cluster.submit_nowait(0, limit())
    in_flight = cluster.peers[0].running.own.in_flight
    assert in_flight is not None
    cluster.peers[1].replica.add([in_flight.entry], local_ms=1 << 45)
    with pytest.raises(AssertionError, match="peer 1 holds 1 entries of peer 0"):
        cluster.run_for(0.0004)
        OwnWordsFirst()(cluster)


def test_check_books_detects_an_inconsistent_book(cluster: gb.sim.Cluster) -> None:
    engine = cluster.peers[0].replica.market("ONE").engine
    level = next(iter(engine._book.halves[0]))
    next(iter(level)).remaining += 1
    assert_fails(check_books, cluster, "peer 0, ONE: ")


def test_check_replay_detects_a_command_that_is_in_no_log(cluster: gb.sim.Cluster) -> None:
    for peer in cluster.peers:
        engine = peer.replica.market("ONE").engine
        engine.apply((peer.peer_id, 99, 0), Placement(0, BUY, price=1, quantity=1, order_type=GTC))
    assert_fails(check_replay, cluster, "peer 0, ONE: commands differ in number")


def test_check_bounds_detects_exceeded_limits(cluster: gb.sim.Cluster) -> None:
    protocol = cluster.peers[1].running
    author = cluster.peers[0].peer_id
    protocol._fetching._requests.in_flight[author] = [Range(1, 0, 1, 0)] * 5
    assert_fails(check_bounds, cluster, "peer 1: fetches of .*: 5, where at most 4 are allowed")
    del protocol._fetching._requests.in_flight[author]
    link = protocol.links[0]
    protocol._push.verifying_bytes[link] = 1 << 30
    assert_fails(check_bounds, cluster, "bytes being verified")


def test_check_rebuilds_detects_a_rebuild_without_corruption(cluster: gb.sim.Cluster) -> None:
    cluster.peers[1].replica.repairs.count = 1
    assert_fails(check_rebuilds, cluster, "peer 1 rebuilt an engine 1 times")
    cluster.corrupt(1, "ONE")
    check_rebuilds(cluster)


def test_running_checkers_does_not_change_the_simulation_trace(cluster: gb.sim.Cluster) -> None:
    trace, steps = cluster.trace_hash, cluster.counters.steps
    check_all(cluster)
    assert (cluster.trace_hash, cluster.counters.steps) == (trace, steps)


def test_checkers_skip_byzantine_peers() -> None:
    cluster = cluster_of(3)
    byzantine = cluster.peers[2]
    byzantine.correct = False
    entry = sign_entry(
        byzantine.keypair,
        network_id=GENESIS.network_id,
        seq=0,
        prev=bytes(32),
        hlc=byzantine.replica.clock.next(byzantine.running.local_ms),
        payload=b"\x80",
    )
    run = encode_run([entry])
    assert run
    byzantine.replica.add([entry], local_ms=byzantine.running.local_ms)
    check_all(cluster)


@pytest.fixture
def sealed() -> gb.sim.Cluster:
    """Two peers whose ledgers have blocks, and trades after the latest checkpoint."""
    genesis = with_witness_terms(gb.Genesis("sealed", [gb.Market("ONE")]), checkpoint_every=6)
    cluster = gb.sim.Cluster(genesis, peers=2, witnesses=1)
    cluster.run_for(0.5)
    for price in range(1, 8):
        cluster.peers[0].place([limit("sell", price), limit("buy", price)])
    cluster.run_for(2)
    check_all(cluster)
    return cluster


def test_check_ledger_detects_a_forged_block(sealed: gb.sim.Cluster) -> None:
    blocks = sealed.peers[1].store.blocks
    first = next(iter(blocks.values()))
    blocks[first.id] = first._replace(data=_forged_block(first.data))
    assert_fails(check_ledger, sealed, "the ONE ledgers of peers 0 and 1 differ at trade 0")
    sealed.leave(0)
    assert_fails(check_ledger, sealed, "peer 1, ONE: the ledger and the position of")


def test_check_ledger_detects_a_mismatch_with_the_final_trades(sealed: gb.sim.Cluster) -> None:
    blocks = sealed.peers[0].store.blocks
    last = [*blocks.values()][-1]
    blocks[last.id] = last._replace(data=_forged_block(last.data))
    assert_fails(check_ledger, sealed, "peer 0, ONE: the ledger and the final trades differ")


def test_check_ledger_does_not_fetch_missing_blocks(sealed: gb.sim.Cluster) -> None:
    sealed.peers[1].store.blocks.clear()
    trace = sealed.trace_hash
    check_ledger(sealed)
    assert sealed.trace_hash == trace


def test_books_and_replay_are_checked_at_a_peer_that_lacks_a_listing() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=2, witnesses=1)
    cluster.run_for(1)
    cluster.partition([1])
    cluster.approve(0, gb.ListMarket(gb.Market("NEW")))
    cluster.run_for(1)
    assert [peer.genesis.lists("NEW") for peer in cluster.peers] == [True, False]
    check_books(cluster)
    check_replay(cluster)


@pytest.mark.parametrize("what", ["book", "trades"])
def test_convergence_includes_the_repair_of_corrupt_memory(cluster, what):
    assert cluster.corrupt(1, "ONE", what)
    with pytest.raises(gb.NotConverged, match="peer 1 has not repaired its corrupt memory in ONE"):
        cluster.run_until_converged(deadline=0.01)
    cluster.run_until_converged()
    first, repaired = cluster.peers[:2]
    assert repaired.book("ONE").orders == first.book("ONE").orders
    assert repaired.trades("ONE") == first.trades("ONE")
