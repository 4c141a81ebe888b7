"""The experiment of races.toml: peer 0 places sell orders, and two bots race to fill each one."""

from typing import Any

import gossipbook as gb
from bench.worlds import Measures
from gossipbook.randomness import SeededRandom

OFFERS = 30


def play(cluster: Any, random: SeededRandom) -> Measures:
    """Run the experiment. Return the number of tentative fills that the bots see, and the share of
    these fills that is rolled back.
    """
    seen = []
    for _ in range(OFFERS):
        cluster.submit(0, gb.LimitOrder("BTC-USD", "sell", price=100, quantity=1))
        cluster.run_for(1)
        for bot in random.sample([cluster.peers[1], cluster.peers[2]], 2):
            cluster.run_for(random.below(2_001) / 1_000_000)
            order = gb.LimitOrder("BTC-USD", "buy", price=100, quantity=1, time_in_force="ioc")
            order_id = cluster.submit(bot.index, order).order_id
            if bot.order(order_id).state == "filled":
                seen.append((bot, order_id))
        cluster.run_for(1)
    lost = sum(bot.order(order_id).state != "filled" for bot, order_id in seen)
    return {"fills_seen": len(seen), "fills_taken_back": lost / len(seen) if seen else None}
