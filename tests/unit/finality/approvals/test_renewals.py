"""Overlapping changes of one market all take effect, unless they change the same term."""

from datetime import UTC, datetime
from decimal import Decimal

import pytest
from support.geneses import with_witness_terms
from support.repetition import repeated, soak_except
from support.scenario import limit
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.gossip.framework.interface import Submit
from gossipbook.randomness import SeededRandom
from gossipbook.sim import Cluster
from gossipbook.sim.checkers import check_equal

START, RAISED = gb.Funds(5, 500), gb.Funds(5, 900)
KEYS = [keypair(number).peer_id for number in range(1, 7)]
LATER = datetime(2100, 1, 1, tzinfo=UTC)
HALT = gb.ListMarket(gb.Market("TEA", closes=gb.HALTED))
REOPEN = gb.ListMarket(gb.Market("TEA"), clear="closes")


def cluster_of(witnesses, *, every=1_000, seed=1, loss=0):
    """Return a network of witnesses and one more member, after its first seal."""
    markets = [gb.Market("TEA", funds=dict.fromkeys(KEYS, START)), gb.Market("ONE")]
    genesis = with_witness_terms(gb.Genesis("class", markets), checkpoint_every=every)
    link = gb.sim.Link(latency=(0.01, 0.04), loss=loss)
    cluster = Cluster(genesis, peers=witnesses + 1, witnesses=witnesses, seed=seed, link=link)
    cluster.peers[-1].place(limit())
    cluster.run_for(1)
    return cluster


def listing(*sizes, symbol="TEA", clear=(), **terms):
    return gb.ListMarket(gb.Market(symbol, *sizes, **terms), clear=clear)


def funding(index, funds=RAISED, symbol="TEA"):
    return listing(symbol=symbol, funds={KEYS[index]: funds})


def approve(cluster, witnesses, *changes):
    for change in changes:
        for index in witnesses:
            cluster.approve(index, change)


def tea(cluster, symbol="TEA"):
    (market,) = {peer.genesis.market(symbol) for peer in cluster.peers if peer.alive}
    return market


def raised(market):
    return [index for index, key in enumerate(KEYS) if market.funds.get(key) == RAISED]


def overruled(peer):
    return [event.reason for event in peer.events if isinstance(event, gb.ListingOverruled)]


def own_log(peer):
    return peer.replica.logs[peer.peer_id]


def pass_checkpoints(cluster, count=4):
    for _ in range(count):
        cluster.peers[-1].place([gb.MarketOrder("ONE", "buy", quantity=1)] * 5)
        cluster.run_for(0.5)


@pytest.mark.parametrize("witnesses", repeated([1, 4]))
def test_changes_in_a_row_all_take_effect(witnesses):
    cluster = cluster_of(witnesses)
    finer = listing("0.5", "1", "cancel-both")
    approve(cluster, range(witnesses), *map(funding, range(4)), finer, HALT)
    cluster.run_for(4)
    market = tea(cluster)
    assert (raised(market), market.closes) == ([0, 1, 2, 3], gb.HALTED)
    assert (market.tick_size, market.self_trade) == (Decimal("0.5"), "cancel-both")
    assert not any(peer.listings or overruled(peer) for peer in cluster.peers)


@pytest.mark.long
def test_witnesses_that_approve_in_different_orders_converge():
    cluster, changes = cluster_of(3), [funding(0), funding(1), HALT]
    for index in range(3):
        approve(cluster, [index], *changes[index:], *changes[:index])
    cluster.run_for(3)
    assert (raised(tea(cluster)), tea(cluster).closes) == ([0, 1], gb.HALTED)


@pytest.mark.parametrize("witnesses", repeated([1, 3]))
def test_new_market_can_be_revised_before_it_is_listed(witnesses):
    cluster = cluster_of(witnesses)
    jam = listing("0.1", symbol="JAM", funds={KEYS[0]: START})
    changes = funding(1, symbol="JAM"), listing(symbol="JAM", closes=LATER)
    approve(cluster, [0], jam, *changes)
    approve(cluster, range(1, witnesses), jam)
    cluster.run_for(1)
    approve(cluster, range(1, witnesses), *reversed(changes))
    cluster.run_for(2)
    funds = {KEYS[0]: START, KEYS[1]: RAISED}
    assert tea(cluster, "JAM") == gb.Market("JAM", "0.1", funds=funds, closes=LATER)
    assert not any(peer.listings or overruled(peer) for peer in cluster.peers)


# ---------------------------------------------------------------- the same term


@pytest.mark.long
def test_witness_whose_change_loses_is_told_and_does_not_renew_it():
    cluster = cluster_of(4)
    approve(cluster, [0], funding(1, gb.Funds(5, 700)))
    approve(cluster, [1, 2, 3], funding(1))
    cluster.run_for(1)
    reason = f"another listing has changed the funds of {KEYS[1].hex()[:8]}"
    assert [overruled(peer) for peer in cluster.peers] == [[reason], [], [], [], []]
    approve(cluster, [1, 2, 3], HALT)
    cluster.run_for(1)
    assert own_log(cluster.peers[0]).length == 1


@pytest.mark.parametrize(
    ("winner", "loser", "reason"),
    [
        (listing(clear="funds"), funding(1), "has changed the funds of"),
        (funding(1), listing(clear="funds"), "has changed `funds`"),
        (HALT, listing(opens=LATER), "is not after opens"),
    ],
)
def test_changes_that_cannot_be_combined_conflict(winner, loser, reason):
    cluster = cluster_of(4)
    expected = winner.applied_to(cluster.genesis)
    approve(cluster, [0], loser)
    approve(cluster, [1, 2, 3], winner)
    cluster.run_for(2)
    (told,) = overruled(cluster.peers[0])
    assert reason in told and tea(cluster) == expected


def test_halt_follows_a_change_of_the_opening_time():
    cluster = cluster_of(1)
    approve(cluster, [0], listing(opens=LATER), HALT)
    cluster.run_for(2)
    assert (tea(cluster).opens, tea(cluster).closes) == (None, gb.HALTED)


@pytest.mark.long
def test_pending_halt_is_renewed_once_after_a_change_of_the_opening_time():
    cluster = cluster_of(4)
    approve(cluster, [0], HALT)
    approve(cluster, [1, 2, 3], listing(opens=LATER))
    cluster.run_for(2)
    assert own_log(cluster.peers[0]).length == 2
    approve(cluster, [1, 2], HALT)
    cluster.run_for(1)
    assert (tea(cluster).opens, tea(cluster).closes) == (None, gb.HALTED)


@pytest.mark.parametrize("witnesses", soak_except([1, 4], 4))
@pytest.mark.parametrize("position", range(3))
@pytest.mark.long
def test_later_change_of_a_term_by_the_same_witness_ends_up_in_force(witnesses, position):
    cluster, changes = cluster_of(witnesses), [HALT, listing(closes=LATER)]
    changes.insert(position, funding(0))
    approve(cluster, range(witnesses), *changes)
    cluster.run_for(3)
    assert (raised(tea(cluster)), tea(cluster).closes) == ([0], LATER)
    assert not any(map(overruled, cluster.peers))


def test_own_earlier_change_that_takes_effect_does_not_overrule_the_later_one():
    cluster = cluster_of(3)
    approve(cluster, [0], HALT, listing(closes=LATER))
    approve(cluster, [1, 2], HALT)
    cluster.run_for(1)
    approve(cluster, range(3), funding(0))
    cluster.run_for(1)
    approve(cluster, [1, 2], listing(closes=LATER))
    cluster.run_for(1)
    assert (raised(tea(cluster)), tea(cluster).closes) == ([0], LATER)


@pytest.mark.parametrize(
    ("first", "second", "message"),
    [
        (HALT, REOPEN, "which changes `closes`"),
        (HALT, listing(funds={KEYS[0]: RAISED}, clear="closes"), "which changes `closes`"),
        (funding(0), listing(funds={KEYS[0]: START, KEYS[1]: RAISED}), "changes the funds of"),
        (listing("0.1"), listing("0.5"), "a size that divides this"),
    ],
)
def test_change_that_cannot_follow_a_pending_one_is_refused(first, second, message):
    cluster = cluster_of(2)
    approve(cluster, [0], first)
    for _ in ("unsealed", "sealed"):
        with pytest.raises(gb.UsageError, match=message):
            approve(cluster, [0], second)
        cluster.run_for(1)


def test_pending_listings_of_others_can_be_approved_as_they_are():
    cluster = cluster_of(2)
    approve(cluster, [0], funding(0), funding(1))
    cluster.run_for(1)
    approve(cluster, [1], *[gb.ListMarket(market) for market, _, _ in cluster.peers[1].listings])
    cluster.run_for(2)
    assert raised(tea(cluster)) == [0, 1]


@pytest.mark.long
def test_lone_approval_is_renewed_until_its_witness_approves_another_value():
    cluster, far = cluster_of(4), listing(closes=LATER)
    approve(cluster, [0], HALT)
    for change, closes in ((funding(0), gb.HALTED), (funding(1), LATER)):
        approve(cluster, [1, 2, 3], change)
        cluster.run_for(1)
        (pending,) = cluster.peers[4].listings
        assert (pending.market.funds, pending.market.closes) == (tea(cluster).funds, closes)
        approve(cluster, [0], far)


def test_approval_that_force_has_withdrawn_is_not_renewed():
    cluster = cluster_of(2)
    approve(cluster, [0], HALT)
    for number in range(64):
        cluster.approve(0, listing(symbol=f"M{number}"), force=True)
    cluster.run_for(2)
    for index in range(2):
        cluster.approve(index, funding(0), force=True)
    cluster.run_for(2)
    assert raised(tea(cluster)) == [0]
    assert "TEA" not in [market.symbol for market, _, _ in cluster.peers[2].listings]


# ---------------------------------------------------------------- restarts and pruning


@pytest.mark.parametrize("delay_s", repeated([0, 0.02, 0.05, 0.1]))
def test_sole_witness_completes_its_changes_after_a_crash(delay_s):
    cluster = cluster_of(1, every=5)
    approve(cluster, [0], *map(funding, range(5)), HALT)
    cluster.run_for(delay_s)
    cluster.crash(0)
    cluster.restart(0)
    cluster.run_for(8)
    assert (raised(tea(cluster)), tea(cluster).closes) == ([0, 1, 2, 3, 4], gb.HALTED)


@pytest.mark.long
def test_change_that_awaits_renewal_behind_a_busy_store_survives_a_crash():
    cluster = cluster_of(1, every=2)
    witness = cluster.peers[0]
    first, halt, last = [
        witness._approval(change, force=False) for change in (funding(0), HALT, funding(1))
    ]
    queue = [first, halt, *[b"filler"] * 150, last, *[b"filler"] * 400]
    for token, approval in enumerate(queue, 1_000):
        cluster._driver.give(witness, Submit(-token, (), approval))
    while witness.replica.head(witness.peer_id).length < len(queue) - 10:
        cluster.step()
    cluster.crash(0)
    cluster.restart(0)
    cluster.run_for(4)
    assert (raised(tea(cluster)), tea(cluster).closes) == ([0, 1], gb.HALTED)
    pass_checkpoints(cluster)
    assert own_log(cluster.peers[0]).entries == [], "pruning resumes"


@pytest.mark.long
def test_renewal_is_signed_once_a_full_disk_has_room():
    cluster = cluster_of(4)
    approve(cluster, [0], HALT)
    cluster.run_for(1)
    cluster.set_store_failing(0, True)
    approve(cluster, [1, 2, 3], funding(0))
    cluster.run_for(4)
    approve(cluster, [1, 2], HALT)
    cluster.run_for(4)
    assert (raised(tea(cluster)), tea(cluster).closes) == ([0], None)
    cluster.set_store_failing(0, False)
    cluster.run_for(5)
    assert tea(cluster).closes == gb.HALTED


@pytest.mark.long
def test_renewal_does_not_supersede_a_later_change_that_is_still_queued():
    cluster = cluster_of(4)
    witness = cluster.peers[0]
    approve(cluster, [0], HALT)
    cluster.run_for(1)
    later = witness._approval(listing(closes=LATER), force=False)
    approve(cluster, [1, 2, 3], funding(0))
    for token in range(1_000, 1_200):  # these keep the store busy until the revision has arrived
        cluster._driver.give(witness, Submit(-token, (), b"filler"))
    cluster._driver.give(witness, Submit(-2_000, (), later))
    cluster.run_for(10)
    assert [market.closes for market, _, _ in witness.listings] == [LATER]


def test_superseded_change_causes_no_renewal():
    cluster = cluster_of(4)
    witness = cluster.peers[0]
    approve(cluster, [0], HALT)
    cluster.run_for(1)
    cluster.set_store_failing(0, True)
    approve(cluster, [1, 2, 3], funding(0))
    cluster.run_for(2.5)
    cluster.set_store_failing(0, False)
    approve(cluster, [0], listing(closes=LATER))
    cluster.run_for(3)
    assert own_log(witness).length == 2


@pytest.mark.long
def test_approval_whose_entry_was_pruned_is_renewed_after_a_restart():
    cluster = cluster_of(4, every=5)
    approve(cluster, [0], HALT)
    pass_checkpoints(cluster)
    assert own_log(cluster.peers[0]).entries == []
    cluster.crash(0)
    approve(cluster, [1, 2, 3], funding(0))
    pass_checkpoints(cluster)
    cluster.restart(0)
    approve(cluster, [1, 2], HALT)
    cluster.run_for(8)
    assert (raised(tea(cluster)), tea(cluster).closes) == ([0], gb.HALTED)


@pytest.mark.long
def test_halt_does_not_come_back_through_a_witness_that_missed_it():
    cluster = cluster_of(4, every=5)
    approve(cluster, [0], HALT)
    cluster.run_for(1)
    cluster.crash(0)
    for change in (funding(0), HALT, REOPEN):
        approve(cluster, [1, 2, 3], change)
        cluster.run_for(3)
    for _ in range(2):
        cluster.restart(0)
        cluster.run_for(5)
        pass_checkpoints(cluster)
        witness = cluster.peers[0]
        assert (witness.listings, overruled(witness), tea(cluster).closes) == ([], [], None)
        cluster.crash(0)


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(6), in_ci=1))
def test_changes_in_any_order_take_effect_despite_loss_and_crashes(seed):
    random = SeededRandom(seed)
    witnesses, loss = random.choice([1, 3, 4, 4]), random.choice([0, 0.1, 0.2])
    cluster = cluster_of(witnesses, every=random.choice([5, 500]), seed=seed, loss=loss)
    changes = [*map(funding, range(4)), HALT]
    todo = [(index, change) for index in range(witnesses) for change in changes]
    while todo:
        index, change = todo.pop(random.below(len(todo)))
        while not cluster.peers[index].can_submit:
            cluster.run_for(0.1)
        cluster.settle(index)  # a seal that has just arrived may hold the change
        genesis = cluster.peers[index].genesis
        if change.applied_to(genesis) not in genesis.markets:
            cluster.approve(index, change)
        cluster.run_for(random.choice([0, 0, 0.03, 0.2]))
        if random.below(5) == 0:
            cluster.crash(index := random.below(witnesses))
            cluster.run_for(random.choice([0, 1]))
            cluster.restart(index)
    cluster.run_for(40)
    assert (raised(tea(cluster)), tea(cluster).closes) == ([0, 1, 2, 3], gb.HALTED)
    assert not any(peer.listings or overruled(peer) for peer in cluster.peers)
    check_equal(cluster)
