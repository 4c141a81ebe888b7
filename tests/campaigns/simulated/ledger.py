"""Fault schedules for market changes and the ledger, checked against an independent replay.

Witnesses list and revise markets while members change, peers fail or stay offline past pruning, and
some are Byzantine. A third of the networks begin without the upgrade seal. Another third list,
revise and halt patient markets.
"""

from collections import Counter
from contextlib import suppress
from datetime import timedelta
from decimal import Decimal
from typing import Any
from unittest.mock import patch

from campaigns.simulated.witnesses import ChangingScenario
from oracles.against_reference import check_own_orders
from oracles.exemptions import (
    BACKFILLING,
    LATE_ACTIVATION,
    LOST_POSITIONS,
)
from oracles.judge import judge
from oracles.repairs import is_intact
from reference.replay import Replay
from reference.revisions import LARGEST, POLICIES
from support.late_activation import RollingUpgrade
from support.levels import approving_at_level_0

import gossipbook as gb
from gossipbook.genesis import time_at
from gossipbook.sim.adversaries import (
    Adversary,
    Equivocator,
    FalseBlocks,
    FalseStates,
    FalseUpgrades,
    RevisionGuesser,
)
from gossipbook.sim.simulated_peer import SimulatedPeer

STEPS = 8, 20
BACKFILL_S = 60
"""The time allowed for backfill. It covers three retries, in case the peers that are asked first
also lack a block.
"""


def play_ledger_scenario(seed: int) -> Counter[str]:
    """Run one schedule, and return event counts. Raise AssertionError if an invariant fails."""
    scenario = PatientScenario(seed) if seed % 3 == 2 else LedgerScenario(seed)
    with patch("gossipbook.ledger.builder.MAX_ROWS", scenario.random.choice([2, 512])):
        scenario.run_steps(*STEPS)
        scenario.end()
    return scenario.tally


class LedgerScenario(ChangingScenario):
    """A ``ChangingScenario`` with market changes, absences, full disks and corrupted memory."""

    CLUSTER = RollingUpgrade
    WITNESS_COUNTS = (4,) * 18 + (5, 7)
    MAX_PEERS = 6
    MAY_BEGIN_OUTDATED = True
    cluster: RollingUpgrade

    def __init__(self, seed: int) -> None:
        self.adversaries: list[Adversary] = []
        super().__init__(seed)
        self.wanted: dict[gb.Market, set[int]] = {}  # with the peers that have tried to approve it
        self.listing_approvals: list[tuple[int, gb.Market]] = []
        self.pages: list[tuple[str, gb.LedgerPage]] = []  # read during the faults
        if not self.is_closed and self.random.below(2):
            index = self.cluster.join()
            self.faulty.add(index)
            self._begin(RevisionGuesser(self.cluster, index), FalseBlocks(self.cluster, index))
        if self.MAY_BEGIN_OUTDATED and self.random.below(2):
            self.cluster.begin_outdated()
            for _ in range(self.random.between(2, 5)):
                self._trade_burst()

    def _turn_byzantine(self, index: int) -> None:
        cluster, random = self.cluster, self.random
        if random.below(4):
            self._begin(FalseUpgrades(cluster, index, interval_s=0.3))
        if random.below(2):
            self._begin(RevisionGuesser(cluster, index))
        kind = random.choice([FalseBlocks, FalseBlocks, FalseBlocks, FalseStates, Equivocator])
        self._begin(kind(cluster, index, interval_s=0.3))  # the last one filters its frames

    def _begin(self, *adversaries: Adversary) -> None:
        for adversary in adversaries:
            adversary.begin()
            self.adversaries.append(adversary)

    # ---------------------------------------------------------------- steps

    def step(self) -> None:
        random, cluster = self.random, self.cluster
        peer, roll = cluster.peers[random.choice(self.honest)], random.below(100)
        if roll < 20 or not self.wanted:
            self.wanted.setdefault(self._any_listing(), set())
        elif roll < 28:
            self._go_offline(peer)
        elif roll < 31:
            cluster.failing_ledgers.add(peer.index)
        elif roll < 35:
            cluster.set_store_failing(peer.index, True)
            self.tally["full disks"] += 1
        elif roll < 45:
            self._free_disks()
        elif roll < 49 and peer.alive:
            market, kind = random.choice(peer.genesis.markets), random.choice(["book", "trades"])
            self.tally["memory corruptions"] += bool(
                cluster.corrupt(peer.index, market.symbol, kind)
            )
        elif roll < 52 and peer.alive:
            self._read_ledger(peer)
        if cluster.outdated and random.below(3) == 0:
            self._upgrade(cluster.peers[random.choice(sorted(cluster.outdated))])
        self._approve_listings(probability=40_000)
        self._submit_at_some()
        super().step()

    def _upgrade(self, peer: SimulatedPeer) -> None:
        """Upgrade a peer, whose store may hold approvals that it has signed at level 0."""
        self.cluster.outdated.remove(peer.index)
        if peer.alive:
            with approving_at_level_0():
                for market, tried in self.wanted.items():
                    if self._try_to_approve(peer, gb.ListMarket(market)):
                        tried.add(peer.index)
            self.cluster.leave(peer.index)
            self.cluster.restart(peer.index)

    def _go_offline(self, peer: SimulatedPeer) -> None:
        """Stop a peer with orders in flight, while the others pass several checkpoints."""
        if not peer.alive or not self._may_crash(peer.index):
            return
        self._end_benign_faults()
        self._submit(peer, 3)
        self.cluster.run_for(self.random.choice([0.01, 0.1, 0.5]))
        self.cluster.leave(peer.index)
        self.tally["absences"] += 1
        for _ in range(self.random.between(3, 5)):
            self._approve_listings(probability=40_000)
            self._trade_burst()

    def _end_benign_faults(self) -> None:
        self.cluster.heal()
        self._free_disks()
        for index in self.honest:
            if not self.cluster.peers[index].alive:
                self.cluster.restart(index)

    def _free_disks(self) -> None:
        self.cluster.failing_ledgers.clear()
        for peer in self.cluster.peers:
            if peer.store.failing:
                self.cluster.set_store_failing(peer.index, False)

    def _may_crash(self, index: int) -> bool:
        return super()._may_crash(index) and not self.cluster.peers[index].store.failing

    def _read_ledger(self, peer: SimulatedPeer) -> None:
        symbol = self.random.choice(peer.genesis.markets).symbol
        if is_intact(peer):
            with suppress(gb.HistoryForgotten):
                self.pages.append((symbol, peer.ledger(symbol)))

    # ---------------------------------------------------------------- trading

    def _trade_burst(self) -> None:
        for peer in self.random.sample(self._up(), min(2, len(self._up()))):
            self._submit(peer, 6)
        self.cluster.run_for(0.35)

    def _submit_at_some(self) -> None:
        for peer in self.random.sample(self._up(), min(1, len(self._up()))):
            self._submit(peer, self.random.between(1, 4))

    def _submit(self, peer: SimulatedPeer, count: int) -> None:
        self.cluster.submit_nowait(peer.index, [self._order(peer) for _ in range(count)])

    def _order(self, peer: SimulatedPeer) -> gb.Command:
        """Return a random command in the finest units that the peer has seen listed."""
        random, market = self.random, self._market_of(peer)
        price = random.between(99, 101) + random.below(2) * market.tick_size
        quantity = random.between(1, 5) + random.below(2) * market.lot_size
        side, roll = random.choice(["buy", "sell"]), random.below(100)
        if roll < 16 and not peer.corrupted and (resting := peer.orders(market.symbol)):
            order_id = random.choice(resting).order_id
            changes = {"price": price}, {"quantity": quantity}, {"reduce_by": quantity}
            if roll < 7:
                return gb.CancelOrder(order_id)
            return gb.ReplaceOrder(order_id, **random.choice(changes))
        if roll < 20:
            return gb.MarketOrder(market.symbol, side, quantity=quantity)
        if roll == 99 and random.below(3) == 0:  # it blocks finer ticks while it rests
            side, price = "sell", market.ticks_to_price(LARGEST // 3)
        terms: Any = random.choice(_TERMS)
        if market.patient and "expires" in terms:
            terms = {}
        return gb.LimitOrder(market.symbol, side, price=price, quantity=quantity, **terms)

    def _market_of(self, peer: SimulatedPeer) -> gb.Market:
        markets = peer.genesis.markets
        return self.random.choice([markets[0], self.random.choice(markets)])

    # ---------------------------------------------------------------- listings

    def _any_listing(self) -> gb.Market:
        """Return a random listing: a new market, or a revision of an existing one. It may conflict
        with a pending listing.
        """
        random, genesis = self.random, self.cluster.genesis
        if random.below(3) == 0:
            return gb.Market(f"NEW{random.below(3)}", random.choice(["1", "1", "0.5"]))
        old = random.choice([genesis.markets[0], random.choice(genesis.markets)])
        tick, lot = (
            _finer(size, random.choice([1, 2, 5])) for size in (old.tick_size, old.lot_size)
        )
        return gb.Market(old.symbol, tick, lot, random.choice([old.self_trade] * 6 + [*POLICIES]))

    def _approve_listings(self, *, probability: int) -> None:
        for market, tried in self.wanted.items():
            for peer in self._up():
                is_due = peer.index not in tried and self.random.chance(probability)
                if is_due and self._try_to_approve(peer, gb.ListMarket(market)):
                    tried.add(peer.index)

    def _try_to_approve(self, peer: SimulatedPeer, change: gb.ListMarket) -> bool:
        """Return whether the peer has approved the change, or has refused it with a reason."""
        is_able = peer.can_submit and not peer.store.failing
        if not is_able or peer.index in self.cluster.outdated:
            return False
        try:
            self.cluster.approve(peer.index, change)
        except gb.UsageError:
            return not peer.replica.awaits_activation
        except gb.GossipbookError:
            return False
        self.listing_approvals.append((peer.index, change.market))
        return True

    # ---------------------------------------------------------------- final checks

    def _end_faults(self) -> None:
        self._free_disks()
        super()._end_faults()

    def end(self) -> None:
        """End the faults, activate the upgrade, and compare every member with the replay."""
        cluster = self.cluster
        self._end_faults()
        for index in sorted(cluster.outdated):
            cluster.upgrade(index)
        self._activate()
        self._approve_listings(probability=65_536)
        self._trade_burst()
        for adversary in self.adversaries:
            if isinstance(adversary, RevisionGuesser):
                adversary.done = True  # or there would always be an unsealed entry
        self._repair_corruption()
        super().end()

    def _activate(self) -> None:
        def is_active() -> bool:
            return any(peer.replica.is_upgraded for peer in self._up())

        self._trade_burst()
        self._wait(is_active, "the upgrade is not activated", within_s=90)

    def _repair_corruption(self) -> None:
        """Trade until every corrupted peer has passed a checkpoint, which detects corruption."""
        corrupted_peers = [peer for peer in self._members() if peer.corrupted]
        sealed = max(peer.replica.sealed.number for peer in self._up())

        def is_repaired() -> bool:
            if all(peer.running.finality.checkpoints.number > sealed for peer in corrupted_peers):
                return True
            self._trade_burst()
            return False

        self._wait(is_repaired, "no checkpoint is certified at a corrupted peer")

    def _judge(self) -> None:
        cluster, members = self.cluster, self.cluster.correct_peers
        self._await_history()
        self._wait(
            lambda: not any(BACKFILLING.covers(cluster, peer) for peer in members),
            "backfill is incomplete",
            within_s=BACKFILL_S,
        )
        exemptions = [LATE_ACTIVATION]
        if cluster.has_lost_positions:  # they may restart at zero, at all peers alike
            exemptions.append(LOST_POSITIONS)
            self.tally["positions lost before activation"] += 1
            number = members[0].replica.checkpoints[-1].number
            assert len({peer.replica.pruned_history.digest_at(number) for peer in members}) == 1
        replay = judge(cluster, *exemptions).of(members[0])
        for peer in members:
            if not peer.rolled_back:  # this cluster knows which orders each peer has skipped
                check_own_orders(peer, replay, known_from=cluster.unledgered.get(peer.index, 0))
        for symbol, page in self.pages:
            assert page == replay[symbol].all_trades()[page.first : page.next], "a page was wrong"
        self._check_no_approval_is_lost(members, replay)
        self._count(replay)

    def _check_no_approval_is_lost(self, members: list[SimulatedPeer], replay: Replay) -> None:
        """Assert that each witness's approval of a new symbol has taken effect or is pending."""
        pending, witnesses = replay.listings.pending(), members[0].membership.witnesses
        for index, market in self.listing_approvals:
            peer = self.cluster.peers[index]
            if peer.peer_id in witnesses and not peer.rolled_back and market.symbol not in replay:
                assert peer.peer_id in pending.get(market, ()), f"{peer} lost {market}"

    def _count(self, replay: Replay) -> None:
        tally, markets = self.tally, replay.values()
        tally["new symbols"] += len(replay) - len(self.cluster.genesis.origin.markets)
        tally["revisions"] += len(replay.listings.revisions) - len(replay)
        tally["listings left pending"] += len(replay.listings.pending())
        tally["trades"] += sum(market.trades for market in markets)
        tally["commands in older units"] += sum(market.older_unit_count for market in markets)
        tally["commands out of range"] += sum(
            status.reason == "out-of-range"
            for market in markets
            for status in market.all_statuses().values()
        )
        tally["late activations"] += any(market.ledger_first for market in markets)
        tally.update(self.cluster.tally)
        for adversary in self.adversaries:
            acts = getattr(adversary, "lies", adversary.acts)
            tally[f"acts of {type(adversary).__name__}"] += acts


class PatientScenario(LedgerScenario):
    """Half of the listings and orders concern patient markets, once the network has level 2."""

    MAY_BEGIN_OUTDATED = False

    def __init__(self, seed: int) -> None:
        self.week_count = 0
        super().__init__(seed)

    def step(self) -> None:
        is_ready = any(peer.protocol_level >= 2 for peer in self._up())
        if is_ready and (not self.week_count or self.random.below(4) == 0):
            self.wanted.setdefault(self._patient_listing(), set())
            self._approve_listings(probability=65_536)
            self._trade_burst()
        super().step()

    def _patient_listing(self) -> gb.Market:
        """Return a new patient market, or the halt or another close of one, which may be halted."""
        random, genesis = self.random, self.cluster.genesis
        weeks = [market.symbol for market in genesis.markets if market.patient]
        closes = time_at(self._up()[0].running.local_ms + random.between(500, 5_000))
        if weeks and random.below(4):
            return gb.Market(random.choice(weeks), closes=random.choice([closes, gb.HALTED]))
        self.week_count += 1
        return gb.Market(f"WEEK{self.week_count}", closes=closes, patient=True)

    def _market_of(self, peer: SimulatedPeer) -> gb.Market:
        weeks = [market for market in peer.genesis.markets if market.patient]
        return weeks[-1] if weeks and self.random.below(2) else super()._market_of(peer)

    def _count(self, replay: Replay) -> None:
        super()._count(replay)
        weeks = [naive for naive in replay.values() if naive.market.patient]
        self.tally["patient trades"] += sum(naive.trades for naive in weeks)
        self.tally["patient halts"] += sum(naive.market.closes == gb.HALTED for naive in weeks)


_TERMS = (
    *[{}] * 12,
    {"time_in_force": "ioc"},
    {"time_in_force": "fok"},
    {"post_only": True},
    {"expires": timedelta(seconds=1)},
)


def _finer(size: Decimal, divisor: int) -> Decimal:
    return size / divisor if size > Decimal("0.01") else size
