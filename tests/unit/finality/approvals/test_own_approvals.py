"""A witness knows the same about its own approvals before and after a restart."""

from contextlib import suppress
from datetime import UTC, datetime

import pytest
from support.geneses import with_witness_terms
from support.repetition import repeated
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.finality.approvals.own_approvals import OwnApprovals
from gossipbook.randomness import SeededRandom
from gossipbook.replica.approval_payload import SignedListing, decode_approvals
from gossipbook.sim import Cluster

KEY = keypair(9).peer_id
LATER = datetime(2100, 1, 1, tzinfo=UTC)


def listing(symbol="TEA", clear=(), **terms):
    return gb.ListMarket(gb.Market(symbol, **terms), clear=clear)


HALT = listing(closes=gb.HALTED)
CHANGES = [
    *(HALT, listing(closes=LATER), listing(clear="closes"), listing("JAM")),
    *[listing(max_open_orders=cap) for cap in (5, 6, 7)],
    *[listing(funds={KEY: gb.Funds(1, cash)}) for cash in (5, 6)],
    *(gb.Name(KEY, "kim"), gb.Remove(KEY)),
]


def cluster_of(witnesses, *, every=1_000, seed=1):
    genesis = with_witness_terms(
        gb.Genesis("club", [gb.Market("TEA"), gb.Market("ONE")]), checkpoint_every=every
    )
    cluster = Cluster(genesis, peers=witnesses, witnesses=witnesses, seed=seed)
    cluster.run_for(1)
    trade(cluster)
    return cluster


def trade(cluster):
    cluster.peers[-1].place([gb.MarketOrder("ONE", "buy", quantity=1)] * 8)
    cluster.run_for(0.5)


def approve(cluster, witnesses, change):
    for index in witnesses:
        cluster.approve(index, change, force=True)
    cluster.run_for(0.5)


def restart(cluster):
    cluster.crash(0)
    cluster.restart(0)
    cluster.run_for(3)


def answers(approvals):
    return (
        [approvals.expected(symbol) for symbol in ("TEA", "JAM")],
        {known.change for known in approvals.listings.open_changes("TEA")},
        approvals.member_changes(),
        approvals.proposals_to_repeat(),
        [withdrawn.approval.entry.seq for withdrawn in approvals.withdrawn()],
        approvals.pending_markets(),
    )


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(30), in_ci=1))
def test_answers_are_the_same_after_a_restart(seed):
    random = SeededRandom(seed)
    cluster = cluster_of(4, every=random.choice([8, 30, 1_000]), seed=seed)
    own_id = cluster.peers[0].peer_id
    for step in range(30):
        witness = cluster.peers[0]
        with suppress(gb.UsageError):
            match random.below(10):
                case 0 | 1 | 2 | 3:
                    approve(cluster, [0], random.choice(CHANGES))
                case 4 | 5 | 6:
                    approve(cluster, [1, 2, 3], random.choice(CHANGES))
                case 7:
                    cluster.withdraw_approvals(0, random.choice(["TEA", "JAM", KEY]))
                case 8:
                    trade(cluster)
                case 9:
                    approve(cluster, [1, 2, 3], gb.Demote(own_id))
                    with suppress(gb.UsageError):
                        approve(cluster, [1, 2, 3], random.choice(CHANGES))
                    approve(cluster, [1, 2, 3], gb.Admit(own_id, witness=True))
        cluster.run_for(0.5)
        before = answers(witness.running.finality.own_approvals)
        assert answers(OwnApprovals(witness.replica, own_id, list)) == before, step
    restart(cluster)
    assert answers(cluster.peers[0].running.finality.own_approvals)[:4] == before[:4]


@pytest.mark.long
@pytest.mark.parametrize("is_revised_first", [False, True])
def test_approval_that_a_demotion_has_ended_is_not_renewed_after_a_restart(is_revised_first):
    cluster = cluster_of(4)
    own_id = cluster.peers[0].peer_id
    approve(cluster, [0], HALT)
    changes = [gb.Demote(own_id), listing(max_open_orders=5)]
    cluster.crash(0)
    for change in reversed(changes) if is_revised_first else changes:
        approve(cluster, [1, 2, 3], change)
        cluster.run_for(3)
    approve(cluster, [1, 2, 3], gb.Admit(own_id, witness=True))
    cluster.restart(0)
    cluster.run_for(5)
    assert own_id in cluster.peers[0].membership.witnesses and not cluster.peers[0].listings
    approve(cluster, [0], listing(closes=LATER))
    restart(cluster)
    approve(cluster, [1, 2, 3], listing(max_open_orders=6))
    cluster.run_for(1)
    ((market, _, _),) = cluster.peers[0].listings
    assert (market.closes, market.max_open_orders) == (LATER, 6)


@pytest.mark.long
def test_approval_that_has_made_room_for_others_is_not_renewed_after_a_restart(monkeypatch):
    monkeypatch.setattr("gossipbook.finality.replica.revisions.market_table.MAX_PENDING", 1)
    cluster = cluster_of(4)
    approve(cluster, [0], HALT)
    approve(cluster, [0], listing("JAM"))
    approve(cluster, [1, 2, 3], listing(max_open_orders=5))
    restart(cluster)
    assert [market.symbol for market, _, _ in cluster.peers[0].listings] == ["JAM"]


def test_approval_that_is_signed_again_is_no_longer_withdrawn():
    cluster = cluster_of(2)
    approvals = cluster.peers[0].running.finality.own_approvals
    approve(cluster, [0], HALT)
    cluster.withdraw_approvals(0, "TEA")
    cluster.run_for(0.5)
    assert len(approvals.withdrawn()) == 1
    approve(cluster, [0], HALT)
    assert approvals.withdrawn() == []


def test_queued_listing_is_expected_of_its_own_market_only():
    witness = cluster_of(2).peers[0]
    halted = gb.Market("TEA", closes=gb.HALTED)
    queue = [SignedListing.of(halted, witness.replica.genesis)]
    listings = witness.running.finality.own_approvals.listings
    assert listings.expected("TEA", queue) == halted
    assert listings.expected("ONE", queue) == gb.Market("ONE")


@pytest.mark.long
def test_pruning_forgets_exactly_the_approvals_before_the_retained_log():
    cluster = cluster_of(2, every=8)
    witness = cluster.peers[0]
    approvals = witness.running.finality.own_approvals
    for cap in range(5, 25):
        approve(cluster, [0], listing(max_open_orders=cap))
        trade(cluster)
        log = witness.replica.logs[witness.peer_id]
        retained = decode_approvals(log.between(log.first, log.length))
        assert approvals.signed_since(0) == [payload for _, payload in retained]
    assert log.first > 1


def test_change_that_was_made_excuses_no_later_revision_after_a_restart():
    cluster = cluster_of(4)
    witness = cluster.peers[0]
    approve(cluster, [0, 1, 2], listing(max_open_orders=5))
    approve(cluster, [1, 2, 3], listing(max_open_orders=6))
    approve(cluster, [0], listing(max_open_orders=7))
    approve(cluster, [1, 2, 3], listing(max_open_orders=5))
    restarted = OwnApprovals(witness.replica, witness.peer_id, list)
    assert restarted.expected("TEA").max_open_orders == 5


@pytest.mark.parametrize(("is_volunteer", "cap"), [(False, 2), (True, 3)])
def test_restarted_volunteer_renews_no_listing_that_it_may_only_have_seconded(is_volunteer, cap):
    cluster = cluster_of(4)
    witness = cluster.peers[0]
    approve(cluster, [0], listing(max_open_orders=3))
    approve(cluster, [0], listing(max_open_orders=2))
    cluster.crash(0)
    approve(cluster, [1, 2, 3], listing(max_open_orders=3))
    replica = cluster.peers[1].replica
    restarted = OwnApprovals(replica, witness.peer_id, list, lambda: is_volunteer)
    assert restarted.expected("TEA").max_open_orders == cap
