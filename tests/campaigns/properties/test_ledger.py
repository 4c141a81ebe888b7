"""Under faults and market changes, every peer's ledger and positions equal an independent replay.

``campaigns/simulated/ledger.py`` has the schedules.
"""

from collections import Counter
from collections.abc import Callable
from typing import Any
from unittest.mock import ANY

import pytest
from campaigns.simulated.ledger import play_ledger_scenario
from oracles.judge import judge
from support.geneses import with_witness_terms
from support.late_activation import RollingUpgrade
from support.scenario import limit

import gossipbook as gb
from gossipbook.book.order_types import GTC
from gossipbook.book.payload import BUY, Placement, in_units
from gossipbook.finality.consensus.engine import ConsensusEngine
from gossipbook.finality.replica.history.unwritten_blocks import UnwrittenBlocks
from gossipbook.finality.replica.revisions.market_table import MarketTable
from gossipbook.finality.sync.pruning import Pruning
from gossipbook.log.seal import Seal, UpgradeSeal
from gossipbook.replica.trade_sums import TradeTotals
from gossipbook.sim.adversaries import Adversary


@pytest.mark.long
def test_ledger_and_positions_agree_with_a_replay_of_the_logs() -> None:
    assert play_ledger_scenario(1039)["trades"] > 0


@pytest.mark.long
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


# ==================================================================== mutation tests

MIGHT_PROPOSE, PRUNE, RESOLVE = (
    ConsensusEngine.might_propose,
    Pruning.prune,
    MarketTable._resolve,
)


def accept_second_upgrade(consensus: ConsensusEngine, seal: Seal) -> bool:
    if isinstance(seal, UpgradeSeal) and consensus._replica.is_upgraded:
        return (seal.totals_since, seal.totals_digest) == consensus._activation._totals_digest()
    return MIGHT_PROPOSE(consensus, seal)


def skip_unknown_revisions(table: MarketTable, decoded: Any) -> Any:
    return RESOLVE(
        table, tuple(command for command in decoded if command[0] < len(table.genesis.revisions))
    )


def only_add_markets(totals: TradeTotals, old: Any, new: Any) -> TradeTotals:
    return totals.plus([{}] * len(new))


def do_nothing(*_: object) -> None:
    pass


SABOTAGE: dict[str, tuple[str, Callable[..., Any], int]] = {
    "commands are not converted": (
        "replica.listed_markets.in_finer_units",
        lambda command, market, *_: command._replace(market=market),
        2,
    ),
    "oversized commands are capped": (
        "replica.listed_markets.in_finer_units",
        in_units,
        10,
    ),
    "resting orders are not converted": (
        "finality.replica.revisions.revising.converted",
        lambda part, *_: part,
        0,
    ),
    "positions are not converted": ("replica.trade_sums.TradeTotals.revised", only_add_markets, 0),
    "an unknown revision voids only its command": (
        "replica.listed_markets.ListedMarkets._resolve",
        skip_unknown_revisions,
        8,
    ),
    "a block's hash is not checked": ("finality.sync.block_exchange.block_id", lambda _: ANY, 8),
    "the upgrade seal's digest is not checked": (
        "finality.consensus.activation.Activation.accepts",
        lambda activation, *_: not activation._replica.is_upgraded,
        13,
    ),
    "a second upgrade seal is accepted": (
        "finality.consensus.engine.ConsensusEngine.might_propose",
        accept_second_upgrade,
        8,
    ),
    "dropped approvals are not repeated": (
        "finality.approvals.legacy_approvals.LegacyApprovals.to_sign",
        lambda _: [],
        4,
    ),
    "there is no backfill": ("finality.sync.backfill.Backfill.after_step", do_nothing, 2),
    "missed orders get no fills": (
        "finality.replica.history.missed_orders.MissedOrders._add_fill",
        do_nothing,
        8,
    ),
}
"""For each injected bug: the patch target, its replacement, and a seed that detects the bug. If a
protocol change makes that seed miss it, the following seeds are tried.
"""


@pytest.mark.long
@pytest.mark.soak
@pytest.mark.parametrize("rule", SABOTAGE)
def test_schedules_detect_each_injected_bug(rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    target, replacement, first = SABOTAGE[rule]
    monkeypatch.setattr(f"gossipbook.{target}", replacement)
    with pytest.raises((AssertionError, gb.NotConverged)):
        for seed in range(first, first + 100):
            play_ledger_scenario(seed)


def test_pruning_before_the_ledger_is_written_loses_trades(monkeypatch: pytest.MonkeyPatch) -> None:
    def prune_at_once(pruning: Pruning) -> None:
        with monkeypatch.context() as patch:
            patch.setattr(UnwrittenBlocks, "until", lambda *_: [])
            PRUNE(pruning)

    monkeypatch.setattr(Pruning, "prune", prune_at_once)
    with pytest.raises(gb.HistoryForgotten, match="lacks trades"):
        test_history_is_not_pruned_while_the_ledger_cannot_be_written()
