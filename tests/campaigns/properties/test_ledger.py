"""Under faults and market changes, every peer's ledger and positions equal an independent replay.

``campaigns/simulated/ledger.py`` has the schedules.
"""

from collections import Counter

import pytest
from campaigns.simulated.ledger import play_ledger_scenario
from oracles.against_reference import check_own_orders
from oracles.exemptions import LATE_ACTIVATION
from oracles.judge import judge
from support.edits import Edit, plant
from support.geneses import with_witness_terms
from support.late_activation import RollingUpgrade
from support.library_bugs import (
    PRUNES_UNWRITTEN_BLOCKS,
    UNCONVERTED_ORDERS,
    UNCOUNTED_MISSED_FILLS,
    UNVERIFIED_BLOCKS,
)
from support.repetition import release_except
from support.scenario import limit

import gossipbook as gb
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, Placement
from gossipbook.finality.consensus.activation import NO_TOTALS
from gossipbook.log.seal import LEVEL, UpgradeSeal
from gossipbook.sim.adversaries import Adversary, FalseUpgrades


@pytest.mark.long
@pytest.mark.soak
def test_ledger_and_positions_agree_with_a_replay_of_the_logs() -> None:
    assert play_ledger_scenario(1039)["trades"] > 0


@pytest.mark.long
@pytest.mark.release
def test_patient_markets_agree_with_a_replay_of_the_logs() -> None:
    tallies = map(play_ledger_scenario, range(2, 60, 3))
    assert any(tally["patient trades"] and tally["patient halts"] for tally in tallies)


@pytest.mark.long
@pytest.mark.release
def test_ledger_and_positions_agree_with_a_log_replay_under_all_faults() -> None:
    tally: Counter[str] = Counter()
    expected = (
        "new symbols", "revisions", "commands in older units", "late activations", "state syncs",
        "blocks served", "Remove", "Replace", "lost stores", "memory corruptions",
        "acts of FalseUpgrades", "acts of FalseBlocks", "acts of RevisionGuesser",
    )  # fmt: skip
    for seed in range(24):
        if not all(tally[kind] for kind in expected):
            tally += play_ledger_scenario(seed)
    assert [kind for kind in expected if not tally[kind]] == []


def test_history_is_not_pruned_while_the_ledger_cannot_be_written() -> None:
    genesis = with_witness_terms(gb.Genesis("alone", [gb.Market("ONE")]), checkpoint_every=4)
    cluster = RollingUpgrade(genesis, peers=1, witnesses=1)
    cluster.failing_ledgers.add(0)
    for price in range(1, 9):
        cluster.peers[0].place([limit("sell", price), limit("buy", price)])
    cluster.run_for(1)
    cluster.crash(0)
    cluster.restart(0)
    assert cluster.tally["failed ledger writes"] > 0
    assert [trade.price for trade in cluster.peers[0].ledger("ONE")] == [*range(1, 9)]


def test_new_market_ignores_an_unsealed_order_from_a_removed_author() -> None:
    cluster = gb.sim.Cluster(gb.Genesis("race", [gb.Market("ONE")]), peers=2, witnesses=1)
    cluster.run_for(1)
    witness, author = cluster.peers
    cluster.approve(0, gb.ListMarket(gb.Market("NEW")))
    cluster.approve(0, gb.Remove(author.peer_id))
    cluster.run_for(0.01)
    guesser = Adversary(cluster, 1)
    entry = guesser._write(
        guesser._now_hlc(), [Placement(1, BUY, price=5, quantity=1, order_type=GTC)]
    )
    witness.replica.add([entry], local_ms=witness.running.local_ms)
    cluster.run_for(2)
    assert witness.replica.is_closed(author.peer_id)
    assert witness.commands("NEW") == []
    judge(cluster)


def approve_before_any_seal() -> RollingUpgrade:
    """The last witness approves a market. Its store has no seal, so it looks like that of a new
    network, whose first seal drops no approval. But the others will make seals of level 0.
    """
    genesis = with_witness_terms(gb.Genesis("young", [gb.Market("ONE")]), checkpoint_every=4)
    cluster = RollingUpgrade(genesis, peers=4, witnesses=4)
    cluster.begin_outdated()
    cluster.run_for(1)
    cluster.partition({0, 3})
    cluster.approve(3, gb.ListMarket(gb.Market("NEW")))
    cluster.run_for(0.5)
    assert cluster.peers[3].finality.seal == 0
    return cluster


def pass_checkpoints(cluster: RollingUpgrade, count: int) -> None:
    cluster.heal()
    for _ in range(count):
        cluster.peers[0].place([limit("sell", 1), limit("buy", 1)] * 2)
    cluster.run_for(1)


def check_approval_counts_after_activation(cluster: RollingUpgrade) -> None:
    cluster.run_for(15)
    trader, *_, approver = cluster.peers
    assert trader.replica.is_upgraded
    assert list(trader.listings) == [(gb.Market("NEW"), (approver.peer_id,), 2)]


@pytest.mark.long
@pytest.mark.parametrize("checkpoint_count", [1, 4], ids=["replay", "state sync"])
def test_approval_is_repeated_by_a_witness_that_missed_every_seal_of_level_0(
    checkpoint_count: int,
) -> None:
    cluster = approve_before_any_seal()
    cluster.leave(3)
    pass_checkpoints(cluster, checkpoint_count)
    assert not cluster.peers[0].listings
    for index in range(4):
        cluster.upgrade(index)
    cluster.restart(3)
    check_approval_counts_after_activation(cluster)


@pytest.mark.long
def test_approval_is_repeated_by_a_running_witness_whose_first_seal_is_of_level_0() -> None:
    cluster = approve_before_any_seal()
    pass_checkpoints(cluster, 4)
    for index in range(4):
        cluster.upgrade(index)
    check_approval_counts_after_activation(cluster)


SABOTAGES = {
    "commands are not converted": (
        Edit("payload.in_finer_units", "isinstance(instruction, Cancellation)", "True"),
        2,
    ),
    "oversized commands are capped": (
        Edit(
            "payload.in_finer_units",
            "instruction.price * ticks, instruction.quantity * lots",
            "min(instruction.price * ticks, MAX_INTEGER),"
            " min(instruction.quantity * lots, MAX_INTEGER)",
        ),
        10,
    ),
    "resting orders are not converted": (UNCONVERTED_ORDERS, 0),
    "positions are not converted": (
        Edit("TradeTotals.revised", ..., "return self.plus([{}] * len(new))"),
        0,
    ),
    "an unknown revision voids only its command": (
        Edit(
            "ListedMarkets._resolve",
            "return ()",
            "decoded = tuple(pair for pair in decoded if pair[0] < len(self._indexes))",
        ),
        8,
    ),
    "a block's hash is not checked": (UNVERIFIED_BLOCKS, 8),
    "dropped approvals are not repeated": (Edit("LegacyApprovals.to_sign", ..., "return []"), 4),
    "there is no backfill": (Edit("Backfill.after_step", ..., "pass"), 2),
}
"""Each bug with a seed that detects it. If a change of the protocol makes that seed miss it, the
following seeds are tried.
"""


@pytest.mark.long
@pytest.mark.parametrize("name", release_except(SABOTAGES, "resting orders are not converted"))
def test_schedules_detect_each_injected_bug(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    bug, first = SABOTAGES[name]
    plant(bug, monkeypatch)
    with pytest.raises((AssertionError, gb.NotConverged)):
        for seed in range(first, first + 100):
            play_ledger_scenario(seed)
    monkeypatch.undo()
    play_ledger_scenario(seed)  # or the failure was not the bug's


def upgrade_under_a_lying_leader() -> None:
    cluster = RollingUpgrade(gb.Genesis("upgrades", [gb.Market("ONE")]), peers=4, witnesses=4)
    cluster.begin_outdated()
    leader_id = cluster.peers[0].running.finality.consensus.voting.leader(0)
    [leader] = [peer for peer in cluster.peers if peer.peer_id == leader_id]
    FalseUpgrades(cluster, leader.index, interval_s=0.05).begin()
    for peer in cluster.correct_peers:
        cluster.upgrade(peer.index)
    cluster.run_for(2)
    cluster.correct_peers[0].place([limit("sell", 1), limit("buy", 1)])
    judge(cluster, LATE_ACTIVATION)


@pytest.mark.long
@pytest.mark.release
def test_unchecked_digest_of_an_upgrade_seal_stops_finality(monkeypatch) -> None:
    upgrade_under_a_lying_leader()
    plant(Edit("Activation.accepts", ..., "return not self._replica.is_upgraded"), monkeypatch)
    with pytest.raises(gb.NotConverged, match="not final"):
        upgrade_under_a_lying_leader()


def upgrade_again() -> None:
    """One witness turns each of its proposals into an upgrade seal that has no other flaw."""
    genesis = gb.Genesis("upgrades", [gb.Market("ONE")])
    cluster = gb.sim.Cluster(genesis, peers=4, witnesses=4)
    trader, *_, liar = cluster.peers
    trader.place(limit())
    proposals = []

    def upgraded(seal, _view):
        proposals.append(UpgradeSeal.of(seal, cluster.genesis.network_id, *NO_TOTALS, LEVEL))
        return proposals[-1]

    liar.running.finality.activation.upgraded = upgraded
    liar.running.finality.activation.accepts = lambda *_: True
    for _ in range(4):  # the witnesses lead in turn
        trader.place(limit())
    assert proposals
    upgrades = [seal.number for seal, _ in trader.final_seals if isinstance(seal, UpgradeSeal)]
    assert upgrades == [1], "a second upgrade seal is final"


@pytest.mark.long
def test_accepted_second_upgrade_seal_is_found(monkeypatch) -> None:
    upgrade_again()
    plant(Edit("Activation.accepts", "is_current or ", ""), monkeypatch)
    with pytest.raises(AssertionError, match="a second upgrade seal is final"):
        upgrade_again()


def fill_an_order_in_history_that_its_author_skips() -> None:
    genesis = with_witness_terms(gb.Genesis("absence", [gb.Market("ONE")]), checkpoint_every=4)
    cluster = gb.sim.Cluster(genesis, peers=2, witnesses=1)
    witness, author = cluster.peers
    author.place(limit("sell", 1))
    cluster.leave(author.index)
    witness.place(limit("buy", 1))
    for price in range(1, 13):
        witness.place([limit("sell", price), limit("buy", price)])
    cluster.run_for(15)
    cluster.restart(author.index)
    cluster.run_for(15)
    check_own_orders(author, judge(cluster).of(witness), known_from=0)


@pytest.mark.long
@pytest.mark.release
def test_missed_order_without_its_fill_is_found(monkeypatch) -> None:
    fill_an_order_in_history_that_its_author_skips()
    plant(UNCOUNTED_MISSED_FILLS, monkeypatch)
    with pytest.raises(AssertionError, match=r"reports sell 1 .* cancelled, expected .* filled"):
        fill_an_order_in_history_that_its_author_skips()


def test_pruning_before_the_ledger_is_written_loses_trades(monkeypatch: pytest.MonkeyPatch) -> None:
    plant(PRUNES_UNWRITTEN_BLOCKS, monkeypatch)
    with pytest.raises(gb.HistoryForgotten, match="lacks trades"):
        test_history_is_not_pruned_while_the_ledger_cannot_be_written()
