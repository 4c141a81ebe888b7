"""Random scenarios in which witnesses list markets under crashes and partitions, and the network is
then continued from a new genesis, as in disaster recovery. A third of them have patient markets.
"""

from collections import Counter
from contextlib import suppress
from datetime import timedelta
from decimal import Decimal

from campaigns.simulated.witnesses import FaultScenario
from oracles.judge import judge
from support.geneses import with_witness_terms

import gossipbook as gb
from gossipbook.genesis import time_at
from gossipbook.sim import Cluster, SimulatedPeer
from gossipbook.testing import peer_key

STEPS = 10, 30
PENDING = gb.Market("PENDING")


def play_listing_scenario(seed: int) -> Counter[str]:
    """Run one scenario, and return event counts. Before and after the continuation, check that each
    acknowledged order rests once, with its id and terms, and that each trade is in the ledger.
    """
    scenario = PatientScenario(seed) if seed % 3 == 2 else ListingScenario(seed)
    scenario.run_steps(*STEPS)
    scenario.recover()
    scenario.check()
    scenario.continue_network()
    scenario.check()
    return scenario.tally


class ListingScenario(FaultScenario):
    """A cluster with random listings and faults. Its last peer is never a witness."""

    GENESIS = gb.Genesis("listing", [gb.Market("ONE")])

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        random = self.random
        witnesses = random.choice([1, 3, 4, 4])
        link = gb.sim.Link(latency=(0.005, 0.05), loss=random.choice([0, 0, 0.1, 0.3]))
        genesis = with_witness_terms(self.GENESIS, checkpoint_every=random.choice([5, 500]))
        self.cluster = Cluster(
            genesis, peers=witnesses + 1, seed=seed, witnesses=witnesses, link=link
        )
        self.cluster.run_for(0.5)
        self.honest = list(range(witnesses + 1))
        self.resting: dict[gb.OrderId, tuple[Decimal, Decimal]] = {}
        self.traded: dict[gb.OrderId, Decimal] = {}  # the quantity, by taker
        self.wanted: gb.Market | None = None
        self.approved: set[int] = set()
        self.ends_with_sole_witness = witnesses > 1 and seed % 2 == 1

    def step(self) -> None:
        random, cluster = self.random, self.cluster
        if self.wanted is None and random.below(4) == 0:
            new = gb.Market(f"M{len(cluster.genesis.markets)}")
            self.wanted = random.choice([new, self._finer()])
        self._approve()
        super().step()

    def _place(self, peer: SimulatedPeer) -> None:
        """Place an ask that stays in the book, and two orders that trade with each other."""
        market = peer.genesis.market("ONE")
        price, quantity = self.random.between(100, 120) + market.tick_size, 1 + market.lot_size
        orders = [
            gb.LimitOrder("ONE", side, price=limit, quantity=quantity)
            for side, limit in (("sell", price), ("buy", 7), ("sell", 7))
        ]
        with suppress(gb.OwnHeadUnconfirmed):
            rests, _, taker = self.cluster.submit(peer.index, orders)
            self.resting[rests.order_id] = price, quantity
            self.traded[taker.order_id] = quantity

    def _finer(self) -> gb.Market:
        market = self.cluster.genesis.market("ONE")
        return gb.Market("ONE", market.tick_size / 2, market.lot_size / 2, patient=market.patient)

    def _approve(self) -> bool:
        """Have each running witness approve the pending listing once. Return whether it took
        effect.
        """
        if self.wanted in self.cluster.genesis.markets:
            self.tally["listed"] += 1
            self.wanted = None
            self.approved.clear()
        for peer in self.cluster.peers[:-1] if self.wanted is not None else ():
            if peer.alive and peer.index not in self.approved:
                with suppress(gb.OwnHeadUnconfirmed, gb.UsageError):  # or it was just listed
                    self.cluster.approve(peer.index, gb.ListMarket(self.wanted))
                    self.approved.add(peer.index)
        return self.wanted is None

    def recover(self) -> None:
        """End all faults, and complete the pending listing."""
        self._end_faults()
        self._wait(self._approve, "a market is not listed")

    def continue_network(self) -> None:
        """Continue the network with a pending listing, and with unsealed orders signed in older
        units. In some runs the first witness, which creates the new genesis, has received those
        orders. In some it becomes the sole witness, and seals before their author follows.
        """
        cluster, (maker, *others, late) = self.cluster, self.cluster.peers
        has_pending_listing = bool(others) and not self.ends_with_sole_witness
        # After a restart, a sole witness may need the late peer to confirm its log.
        self._wait(lambda: maker.can_submit, "the maker cannot sign")
        cluster.partition({late.index})
        self._place(late)
        self.wanted = self._finer()
        self._wait(self._approve, "the units are not revised")
        if has_pending_listing:
            cluster.approve(maker.index, gb.ListMarket(PENDING))
        self._place(maker)
        self._wait(lambda: maker.finality.complete, "the maker's entries are not final")
        ledger, markets, listings = maker.ledger("ONE"), maker.genesis.markets, maker.listings
        for peer in others:
            cluster.leave(peer.index)
        if self.random.below(2):
            cluster.heal()
            length = late.replica.head(late.peer_id).length
            self._wait(
                lambda: maker.replica.head(late.peer_id).length == length,
                "the late orders did not arrive",
            )
            self.tally["late orders seen"] += 1
        else:
            self.tally["late orders unseen"] += 1
        cluster.leave(maker.index)
        cluster.leave(late.index)
        terms = None
        if self.ends_with_sole_witness:
            keys = [peer.peer_id for peer in cluster.peers]
            terms = gb.Genesis("listing", markets, keys, witnesses=[maker.peer_id])
        words = [cluster.last_word(peer.index) for peer in others]
        network = cluster.continue_network(0, terms, words)
        cluster.heal()
        for peer in maker, *others:
            cluster.restart(peer.index, network=network)
        if self.ends_with_sole_witness:
            self._wait(lambda: maker.can_submit, "the sole witness cannot sign")
            cluster.run_for(2)
            self.tally["late follower of a sole witness"] += 1
        cluster.restart(late.index, network=network)
        self._wait(lambda: all(peer.can_submit for peer in cluster.peers), "a peer cannot sign")
        for peer in cluster.peers:
            assert (peer.genesis.markets, peer.listings) == (markets, listings)
            assert peer.ledger("ONE")[: len(ledger)] == ledger, f"{peer} lost its ledger"
            self._place(peer)
        if has_pending_listing:  # three witnesses need the approval from the old network
            self.wanted, self.approved = PENDING, {maker.index}
            self._wait(self._approve, "the pending market is not listed")

    def check(self) -> None:
        cluster = self.cluster

        def is_final() -> bool:
            cluster.run_until_converged(60)
            seals = {peer.finality.seal for peer in cluster.peers}
            return len(seals) == 1 and all(peer.finality.complete for peer in cluster.peers)

        self._wait(is_final, "some entries are not final")
        for peer in cluster.peers:
            book, ledger = peer.book("ONE").orders, peer.ledger("ONE")
            assert {
                order.order_id: (order.price, order.quantity) for order in book
            } == self.resting, peer
            assert {trade.taker: trade.quantity for trade in ledger} == self.traded, peer
            assert (len(book), len(ledger)) == (len(self.resting), len(self.traded))
        cluster.run_until_converged(60)  # reading takes time, in which a peer may sign a no-op
        judge(cluster)


class PatientScenario(ListingScenario):
    """ONE is patient, and so is WEEK, which closes during the faults and is halted after them. An
    order in WEEK must count if and only if it was signed before the close.
    """

    GENESIS = gb.Genesis("listing", [gb.Market("ONE", patient=True)], witnesses=[peer_key(0)])

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        now = time_at(self.cluster.peers[0].running.local_ms)
        self.closes = now + timedelta(seconds=self.random.between(2, 10))
        self.in_time: set[gb.OrderId] = set()  # the takers
        self._list(gb.Market("WEEK", closes=self.closes, patient=True))

    def _list(self, market: gb.Market) -> None:
        self.wanted, peers = market, self.cluster.peers
        self._wait(self._approve, f"{market} is not listed")
        self._wait(lambda: all(market in peer.genesis.markets for peer in peers), "a peer lacks it")

    def _place(self, peer: SimulatedPeer) -> None:
        super()._place(peer)
        orders = [gb.LimitOrder("WEEK", side, price=7, quantity=1) for side in ("buy", "sell")]
        with suppress(gb.OwnHeadUnconfirmed):
            _, taker = self.cluster.submit(peer.index, orders)
            log = peer.replica.log_of(peer.peer_id)
            if time_at(log.begin_at(log.length).hlc >> 16) < self.closes:
                self.in_time.add(taker.order_id)
            self.tally["patient orders"] += 1

    def continue_network(self) -> None:
        self._list(gb.Market("WEEK", closes=gb.HALTED, patient=True))
        self.closes = gb.HALTED
        super().continue_network()

    def check(self) -> None:
        super().check()
        for peer in self.cluster.peers:
            assert {trade.taker for trade in peer.ledger("WEEK")} == self.in_time, peer
        self.tally["patient trades"] = len(self.in_time)
