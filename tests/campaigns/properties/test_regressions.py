"""Regression tests: minimized fault schedules that once failed. Comments describe the failure."""

import pytest
from campaigns.simulated.schedules import check_run
from oracles.judge import judge
from support.scenario import cluster_of, limit

import gossipbook as gb
from gossipbook.finality.messages import decode_message
from gossipbook.gossip.fetching import GetEntries
from gossipbook.sim import adversaries
from gossipbook.sim.strategies import (
    Begin,
    CancelNth,
    ClockOffset,
    Corrupt,
    Crash,
    End,
    Equivocate,
    Join,
    Leave,
    Partition,
    RunFor,
    Schedule,
    ScheduleRun,
    Step,
    Submit,
    make_genesis,
)

GENESIS = make_genesis(2)
TEA = gb.LimitOrder("MARKET-0", "buy", price=100, quantity=1)
LINK = gb.sim.Link(latency=(0.001, 0.002))


def played(
    *steps: Step, peers: int = 3, link: gb.sim.Link = LINK, seed: int = 0, witnesses: int = 0
) -> ScheduleRun:
    """Run a schedule with fast disks to its end, and return the run."""
    schedule = Schedule(peers, link, (0.0005, 0.002), (0.0, 0.0), steps)
    run = ScheduleRun(schedule, GENESIS, seed, witnesses=witnesses)
    run.play()
    return run


def test_forked_peer_still_refuses_to_sign_after_a_restart() -> None:
    # It signed an entry at a void seq, and failed an assertion once that was persisted.
    cluster = gb.sim.Cluster(GENESIS, peers=3, seed=1, witnesses=3)
    cluster.run_for(1.0)
    cluster.submit(0, TEA)
    cluster.equivocate(0)
    cluster.run_for(3.0)
    for index in range(3):
        cluster.crash(index)
    cluster.restart(0)  # with no peer to ask, the double-sign check passes at once
    with pytest.raises(gb.IdentityForked):
        cluster.submit(0, TEA)


@pytest.mark.long
def test_memory_corruption_is_detected_after_the_clock_steps_back() -> None:
    # Cuts dated ahead of the clock blocked root comparisons until the clock had caught up.
    cluster = gb.sim.Cluster(GENESIS, peers=3, seed=1)
    cluster.set_clock_offset(0, 150)
    cluster.run_for(2.0)
    cluster.submit(1, TEA)
    cluster.run_for(200.0)
    cluster.set_clock_offset(0, 0)
    cluster.run_for(5.0)
    assert cluster.corrupt(0, "MARKET-0", "book")
    cluster.run_for(15.0)
    statuses = [
        event.status for event in cluster.peers[0].events if isinstance(event, gb.Divergence)
    ]
    assert statuses == ["claimed", "healed"]


@pytest.mark.long
def test_only_correct_peer_among_equivocators_repairs_its_corrupt_book() -> None:
    # With no second correct peer, the final checks ran before any roots were compared.
    steps = (
        *(Submit(0, (TEA,)) for _ in range(10)),
        Begin(Equivocate(1, 2), optional=True),
        Begin(Leave(1)),
        *(Submit(0, (TEA,)) for _ in range(10)),
        RunFor(2_000),
        Begin(Corrupt(0, "MARKET-0", "book")),
        *(Submit(0, (TEA,)) for _ in range(10)),
        Begin(Equivocate(2, 2), optional=True),
    )
    for seed in range(5):
        run = played(*steps, seed=seed)
        judge(run.cluster)  # ``check_run`` tolerates undetectable corruption
        check_run(run)


def test_entries_received_before_their_ancestors_are_not_refetched_in_a_loop() -> None:
    # While the request for the ancestors was lost, the rest was refetched at link speed.
    cluster = gb.sim.Cluster(GENESIS, peers=2, seed=1, link=LINK)
    cluster.run_for(2.0)
    cluster.submit(0, TEA)
    cluster.run_for(0.1)
    cluster.partition({0}, one_way=True)
    for _ in range(3):
        cluster.submit(0, TEA)
        cluster.run_for(0.05)
    cluster.heal()
    requests: list[int] = []

    def drop_first_request(data: bytes) -> bool:
        if isinstance(decode_message(data, max_size=len(data)), GetEntries):
            requests.append(cluster.now_us)
            return len(requests) > 1
        return True

    cluster.peers[1].outgoing = drop_first_request
    for _ in range(3):
        cluster.submit(0, TEA)
        cluster.run_for(0.05)
    cluster.run_until_converged(10.0)
    assert 1 <= len(requests) <= 4


def test_peer_with_a_stale_store_ignores_a_far_future_timestamp() -> None:
    cluster = gb.sim.Cluster(GENESIS, peers=3, seed=1)
    cluster.run_for(1.0)
    adversaries.FarFuture(cluster, 0).begin()
    cluster.run_for(3.0)
    cluster.submit(1, TEA)
    for stale in range(2):
        cluster.crash(2)
        cluster.restart(2, store="stale")
        cluster.run_for(1.0 + stale)
    cluster.run_until_converged()
    assert cluster.peers[2].replica.delivery.held_count == 3
    cluster.submit(2, TEA)


def test_cancelling_a_corrupt_order_leaves_books_and_trades_correct() -> None:
    # Cancelling a corrupt order reports a wrong quantity, which no digest covers.
    run = played(
        RunFor(1_000),
        Submit(0, (TEA,)),
        RunFor(100),
        Begin(Corrupt(1, "MARKET-0", "book")),
        Submit(0, (CancelNth(0),)),
        Begin(Crash(2)),
        RunFor(500),
    )
    assert run.cluster.peers[1].corrupted
    check_run(run)


def test_held_back_entries_are_applied_once_a_false_clock_sample_expires() -> None:
    # The only correct peer joins late, and an adversary pulls its clock back by 15 s. The others'
    # new entries are held back until later pings have corrected the clock.
    run = played(
        *[Submit(0, (TEA,)) for _ in range(4)],
        RunFor(100),
        Submit(0, (CancelNth(0),)),
        Submit(0, (TEA,)),
        Begin(Equivocate(0, 2), optional=True),
        Begin(Equivocate(1, 2), optional=True),
        Begin(Partition((0, 2))),
        Begin(Join()),
        *[Submit(0, (TEA,)) for _ in range(4)],
        RunFor(200),
        *[Submit(0, (TEA,)) for _ in range(3)],
        Begin(ClockOffset(1, -30)),
        Submit(0, (TEA,)),
        Begin(Equivocate(2, 2), optional=True),
        RunFor(1_200),
        Submit(0, (TEA,)),
        link=gb.Link(latency=(0.005, 0.05)),
    )
    (correct,) = run.cluster.correct_peers
    assert correct.index == 3
    check_run(run)
    assert correct.replica.delivery.held_count == 0 and correct.commands("MARKET-0")


def test_future_dated_entry_becomes_final_on_an_idle_network() -> None:
    # Witnesses checked for sealable entries only on arrival, not when a held entry became due.
    cluster = gb.sim.Cluster(GENESIS, peers=5, witnesses=4, seed=1)
    cluster.run_for(1.0)
    cluster.set_clock_offset(4, 1.0)
    cluster.submit(4, TEA)
    cluster.run_for(0.3)
    assert cluster.peers[0].replica.delivery.held_count == 1
    cluster.run_for(3.0)
    assert [peer.replica.oldest_unsealed_ms() for peer in cluster.peers] == [None] * 5


def test_checker_tolerates_corruption_of_the_last_correct_peer() -> None:
    # The checker required correct books of a corrupted peer with only adversaries to compare with.
    bid = gb.LimitOrder("MARKET-1", "buy", price=97, quantity=1)
    offer = gb.LimitOrder("MARKET-1", "sell", price=97, quantity=1)
    run = played(
        Begin(Equivocate(1), optional=True),
        Submit(0, (bid,)),
        Begin(Corrupt(0, "MARKET-1", "book")),
        Begin(Equivocate(2), optional=True),
        Submit(0, (offer, gb.MarketOrder("MARKET-0", "buy", quantity=1))),
        link=gb.sim.Link(latency=(0.005, 0.05)),
    )
    assert [peer.corrupted for peer in run.cluster.correct_peers] == [True]
    check_run(run)


def test_seal_numbers_are_reused_if_all_witnesses_lose_their_stores_at_once() -> None:
    # The checker required a seal that no longer existed on any disk or in any memory.
    cluster = cluster_of(3, seed=1, witnesses=3)
    first = _trade_until_sealed(cluster)
    for index in range(3):
        cluster.crash(index)
    for index in range(3):
        cluster.restart(index, "lost")
    assert _trade_until_sealed(cluster) != first


def test_checker_detects_a_conflicting_seal_if_one_witness_kept_its_votes() -> None:
    cluster = cluster_of(3, seed=1, witnesses=3)
    _trade_until_sealed(cluster)
    votes = list(cluster.peers[0].store.votes)
    for index in range(3):
        cluster.crash(index)
    for index in range(3):
        cluster.restart(index, "lost")
    cluster.peers[0].store.votes += votes
    with pytest.raises(AssertionError, match="has another seal 1"):
        _trade_until_sealed(cluster)


def test_entry_is_held_back_if_all_copies_of_its_causal_dependency_are_lost() -> None:
    # The checker required the outcome of an order whose dependency no peer had any more.
    run = played(
        RunFor(1000),
        Begin(Partition((0, 2))),
        Submit(0, (TEA,)),
        RunFor(200),
        Begin(Crash(0, "lost")),
        End(0),
        Submit(2, (TEA,)),
        RunFor(60),
        Begin(Crash(2, "lost")),
        peers=4,
        link=gb.sim.Link(latency=(0.05, 0.05)),
        witnesses=4,
    )
    check_run(run)
    cluster = run.cluster
    assert [peer.replica.delivery.held_count for peer in cluster.peers] == [1] * 4
    cluster.run_for(5.0)  # until its links from before the crash have timed out
    cluster.submit(0, TEA)  # the lost log regains its length
    cluster.run_for(1.0)
    assert [peer.replica.delivery.held_count for peer in cluster.peers] == [0] * 4


def _trade_until_sealed(cluster: gb.sim.Cluster) -> bytes:
    """Submit an order, wait for it to be sealed, and return the id of the first seal."""
    cluster.run_for(1)
    cluster.submit(0, limit())
    cluster.run_for(2)
    return cluster.peers[0].final_seals[0].seal.id
