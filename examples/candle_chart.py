"""A candle chart in the terminal: one line per minute, redrawn if late orders change that minute.

    python examples/candle_chart.py

Three simulated peers trade for six minutes, and one of them is partitioned for a while. When the
partition heals, its orders arrive late, and the affected candles are printed again. On a live peer,
``peer.subscribe("TEA", aggregate=Candles(...))`` streams the same changes.
"""

import random
from datetime import timedelta

import gossipbook as gb
from gossipbook.market_data import Candle, Candles

TEA = gb.Market("TEA", tick_size="0.05")


def draw(candle: Candle, note: str = "") -> None:
    """Print a candle: a thin line from its low to its high, and a thick one from open to close."""
    line = "(all trades were busted)"
    if candle.volume:
        prices = candle.low, *sorted([candle.open, candle.close]), candle.high
        low, start, end, high = (round(20 * (price - 9)) for price in prices)
        line = " " * low + "-" * (start - low) + "#" * (end - start + 1) + "-" * (high - end)
    print(f"minute {candle.ms // 60_000 % 60}: {line:<36}{candle.volume:4.0f} {note}".rstrip())


def main() -> None:
    cluster = gb.sim.Cluster(
        gb.Genesis("candles", [TEA]), peers=3, seed=1, witnesses=1, watched=True
    )
    rng, candles, newest, read = random.Random(1), Candles(timedelta(minutes=1)), None, 0
    for second in range(0, 360, 3):
        if second == 120:
            cluster.partition({2})
        if second == 270:
            cluster.heal()
        side, price = rng.choice(["buy", "sell"]), TEA.round_price(rng.gauss(10, 0.2), "buy")
        order = gb.LimitOrder("TEA", side, price=price, quantity=rng.randint(1, 9))
        cluster.submit(rng.randrange(3), order)
        cluster.run_for(3)
        updates = cluster.peers[0].updates[read:]
        read += len(updates)
        for candle in [candle for update in updates for candle in candles.feed(update) or []]:
            if newest and candle.ms < newest.ms:
                draw(candle, "corrected")
                continue
            if newest and candle.ms > newest.ms:
                draw(newest)
            newest = candle


if __name__ == "__main__":
    main()
