"""Reuse of client ids after pruning: every retry is accepted, and a request that provably differs
from the original is refused.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, replace
from datetime import timedelta

import pytest
from oracles.exemptions import (
    UNCONVERGED,
)
from oracles.judge import judge
from support.geneses import with_witness_terms
from support.repetition import repeated

import gossipbook as gb
from gossipbook.peer.inspection import held_orders
from gossipbook.randomness import SeededRandom
from gossipbook.sim import Cluster

WITNESS, BOT = 0, 1
MARKETS = "ONE", "TWO"
STEPS = (
    *["call"] * 5,
    *["amend", "trade", "prune"] * 2,
    *("list_finer_units", "sign_again", "restart", "lose_store"),
)


@dataclass
class Call:
    client_id: int
    commands: list[gb.Command]
    receipts: list[gb.Receipt]


class Scenario:
    """A bot that submits orders with client ids, and a witness that trades with it."""

    def __init__(self, seed: int) -> None:
        self.random = SeededRandom(seed)
        markets = [gb.Market("ONE"), gb.Market("TWO", self_trade="cancel-both")]
        genesis = with_witness_terms(gb.Genesis("reused ids", markets), checkpoint_every=6)
        self.cluster = Cluster(genesis, peers=2, seed=seed, witnesses=1)
        self.cluster.run_until_converged()
        self.bot = self.cluster.peers[BOT]
        self.calls: list[Call] = []
        self.tally: Counter[str] = Counter()

    def run(self, steps: int) -> None:
        for _ in range(steps):
            getattr(self, self.random.choice(STEPS))()
            self.cluster.run_for(self.random.choice((0.01, 0.5)))
            for call in self.calls:
                self.check(call)
        judge(self.cluster, UNCONVERGED)

    # ---------------------------------------------------------------- steps

    def call(self) -> None:
        commands = [self.draw_command() for _ in range(self.random.choice((1, 1, 3)))]
        client_id = len(self.calls) + 1
        self.calls.append(Call(client_id, commands, self.cluster.submit(BOT, commands, client_id)))

    def amend(self) -> None:
        if held_orders(self.bot):
            self.cluster.submit(BOT, self.draw_amendment())

    def trade(self) -> None:
        self.cluster.submit(WITNESS, [self.draw_order() for _ in range(3)])

    def prune(self) -> None:
        for _ in range(3):
            self.cluster.submit(WITNESS, [gb.MarketOrder("ONE", "buy", quantity=1)] * 2)
            idle = gb.LimitOrder("ONE", "buy", price=1, quantity=1, time_in_force="ioc")
            self.cluster.submit(WITNESS, [idle] * 12)
            self.cluster.run_for(0.5)

    def list_finer_units(self) -> None:
        market = self.cluster.genesis.markets[0]
        finer = gb.Market("ONE", market.tick_size / 2, market.lot_size / 2)
        self.cluster.approve(WITNESS, gb.ListMarket(finer))
        self.cluster.run_for(4)
        if self.bot.network != self.cluster.genesis:  # it has missed the end of the network
            self.cluster.heal()
            self.restart()

    def sign_again(self) -> None:
        """Submit while partitioned, and change the market's units before the entry is sealed, so
        that the bot must sign its commands again.
        """
        self.cluster.run_until_converged()
        self.cluster.partition({BOT})
        self.call()
        self.list_finer_units()

    def restart(self, store: str = "kept") -> None:
        self.cluster.crash(BOT)
        self.cluster.run_for(4)
        self.cluster.restart(BOT, store, network=self.cluster.genesis)
        self.cluster.run_for(4)

    def lose_store(self) -> None:
        self.cluster.run_until_converged()
        self.restart("lost")

    def draw_command(self) -> gb.Command:
        if held_orders(self.bot) and self.random.below(4) == 0:
            return self.draw_amendment()
        return self.draw_order()

    def draw_order(self) -> gb.Command:
        random = self.random
        market, side = random.choice(MARKETS), random.choice(("buy", "sell"))
        price, quantity = random.between(98, 102), random.between(1, 9)
        order = gb.LimitOrder(market, side, price=price, quantity=quantity)
        return random.choice(
            (
                order,
                replace(order, expires=timedelta(seconds=1)),
                replace(order, expires=timedelta(hours=1)),
                replace(order, post_only=True),
                replace(order, time_in_force="ioc"),
                replace(order, time_in_force="fok"),
                gb.MarketOrder(market, side, quantity=quantity),
            )
        )

    def draw_amendment(self) -> gb.Command:
        random = self.random
        order_id = random.choice(held_orders(self.bot)).order_id
        return random.choice(
            (
                gb.CancelOrder(order_id),
                gb.ReplaceOrder(order_id, price=random.between(98, 102)),
                gb.ReplaceOrder(order_id, quantity=random.between(1, 9)),
                gb.ReplaceOrder(order_id, reduce_by=random.between(1, 5)),
                gb.ReplaceOrder(order_id, expires=timedelta(seconds=random.choice((1, 600)))),
            )
        )

    # ---------------------------------------------------------------- the two properties

    def check(self, call: Call) -> None:
        try:
            receipts = self.cluster.submit(BOT, call.commands, call.client_id)
        except gb.ClientIdTooOld:
            return
        assert [receipt.command_id for receipt in receipts] == [
            receipt.command_id for receipt in call.receipts
        ]
        index = self.random.below(len(call.commands))
        for other in self.provably_different(call.commands[index], call.receipts[index]):
            commands = [*call.commands[:index], other, *call.commands[index + 1 :]]
            with pytest.raises(gb.UsageError, match="was already used for different commands"):
                self.cluster.submit(BOT, commands, call.client_id)

    def provably_different(self, command: gb.Command, receipt: gb.Receipt) -> Iterator[gb.Command]:
        """Yield commands that must be refused if they reuse the client id of ``command``, according
        to the rules in finality/signing/pruned_orders.py.
        """
        log, seq = self.bot.replica.logs[self.bot.peer_id], receipt.command_id.seq
        is_pruned = seq < log.first
        if isinstance(command, gb.CancelOrder | gb.ReplaceOrder):
            if not is_pruned:
                yield gb.ReplaceOrder(command.order_id, price=500)
            return
        order = self.bot.order(receipt.order_id)
        if order is None:
            return
        self.tally[order.state] += is_pruned
        yield replace(command, side="sell" if command.side == "buy" else "buy")
        yield replace(command, market="TWO" if command.market == "ONE" else "ONE")
        yield gb.CancelOrder(receipt.order_id)
        if isinstance(command, gb.MarketOrder):
            yield replace(command, quantity=50)
            yield gb.LimitOrder(command.market, command.side, price=100, quantity=command.quantity)
            return
        yield gb.MarketOrder(command.market, command.side, quantity=command.quantity)
        if order.state == "open":
            yield replace(command, post_only=not command.post_only)
        never_rested = command.time_in_force != "gtc" or order.state == "rejected"
        is_certain = order.state == "open" or order.final
        if never_rested or not is_pruned or (seq + 1 == log.first and is_certain):
            yield replace(command, price=500)
            yield replace(command, quantity=50)


@pytest.mark.long
@pytest.mark.parametrize("seed", repeated(range(15), in_ci=1))
def test_client_id_is_accepted_for_a_retry_but_not_for_a_different_call(seed: int) -> None:
    Scenario(seed).run(steps=50)


@pytest.mark.long
@pytest.mark.release
def test_scenarios_reach_pruned_orders_in_every_state() -> None:
    tally = Counter[str]()
    for seed in range(5):
        scenario = Scenario(seed)
        scenario.run(steps=50)
        tally += scenario.tally
    assert tally.keys() == {"open", "filled", "cancelled", "rejected"}
