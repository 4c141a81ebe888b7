"""A property test of your own invariants and bot, under random orders, partitions and crashes.

    python examples/own_invariant.py            (needs: pip install -e '.[testing]')

``ClusterMachine`` is a state machine that Hypothesis drives: peers in simulated time trade, lose
messages, are partitioned, crash and restart. Subclass it, and assert your invariants in
``must_hold``. Hypothesis searches for a run that violates one, and reports the shortest that it
finds. To see a failure, begin ``bot_turn`` with ``self.ordered = self.spent()``, which makes the
bot ignore its open orders.
"""

from decimal import Decimal

from hypothesis import settings
from hypothesis.stateful import run_state_machine_as_test

import gossipbook as gb
from gossipbook.sim.strategies import ClusterMachine

BUDGET = 200


class Exchange(ClusterMachine):
    genesis = gb.Genesis("own invariant", [gb.Market("TEA", tick_size="0.5"), gb.Market("JAM")])
    link = gb.Link(loss=0.2)
    bot_peers = (0,)  # Hypothesis' orders come from peers 1 and 2
    witnesses = 1  # the first peer, which never crashes

    runs = trades = 0  # totals over all runs, to show that the test did some work

    def __init__(self) -> None:
        super().__init__()
        self.bot = self.cluster.peers[0]
        self.ordered = Decimal(0)

    def bot_turn(self) -> None:
        """Bid for one unit of TEA at the best bid price, while the bot's budget lasts."""
        bid = self.bot.book("TEA").best_bid
        if bid is not None and self.ordered + bid.price <= BUDGET:
            self.cluster.submit(0, gb.LimitOrder("TEA", "buy", price=bid.price, quantity=1))
            self.ordered += bid.price

    def spent(self) -> Decimal:
        return self.bot.position("TEA").spent

    def must_hold(self) -> None:
        assert self.spent() <= BUDGET, f"the bot spent {self.spent()}"
        for peer in self.cluster.peers:
            if peer.alive:
                for market in self.genesis.markets:
                    book = peer.book(market.symbol)
                    if book.best_bid and book.best_ask:
                        assert book.best_bid.price < book.best_ask.price, f"crossed:\n{book}"

    def teardown(self) -> None:
        super().teardown()  # ends all faults, waits for convergence, and checks again
        Exchange.runs += 1
        Exchange.trades += sum(len(self.bot.trades(name)) for name in ("TEA", "JAM"))


TestExchange = Exchange.TestCase  # this line is all that pytest needs


if __name__ == "__main__":
    run_state_machine_as_test(
        Exchange,
        settings=settings(
            max_examples=20, stateful_step_count=30, deadline=None, database=None, derandomize=True
        ),
    )
    print(f"{Exchange.runs} runs with {Exchange.trades} trades: both invariants held")
