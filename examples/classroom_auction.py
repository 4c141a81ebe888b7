"""A classroom double auction in two rounds, each a market with fresh funds and its own bills.

    python examples/classroom_auction.py

Buyers get cash and a private value per mug. Sellers get mugs and a private cost per mug.
The teacher is the sole witness: she opens and closes the rounds. Bots play the students. Sid also
tries to sell mugs that he does not have, and to sell after the close. Every peer rejects that, so
no bill overdraws anybody. A few hundred rounds are sensible; docs/guides/markets.md has loops that
also survive a restart.
"""

from datetime import timedelta

import trio

import gossipbook as gb

VALUES = {"bea": 10, "ben": 8}  # private: neither values nor costs are sent to the network
COSTS = {"sam": 4, "sid": 6}
KEYS = {name: gb.Keypair.generate() for name in ("teacher", *VALUES, *COSTS)}
IDS = {name: key.peer_id for name, key in KEYS.items()}
ROUND = timedelta(minutes=5)

# A network needs a market from its start.
LOBBY = gb.Market("MUG-0", closes=gb.HALTED, max_open_orders=100)
GENESIS = gb.Genesis("class", [LOBBY], members=IDS, witnesses=[IDS["teacher"]])
FUNDS = {IDS[name]: gb.Funds(cash=15) for name in VALUES}
FUNDS |= {IDS[name]: gb.Funds(quantity=2) for name in COSTS}


async def quote(name: str, peer: gb.Peer, mug: str, margin: int) -> None:
    """Replace a bot's order with a new order for one mug, if the bot's funds allow. A buyer bids
    ``margin`` below its private value, and a seller asks ``margin`` above its cost.
    """
    await peer.cancel_orders(mug)
    left = peer.available(mug)
    if name in VALUES and left.cash >= VALUES[name] - margin:
        bid = gb.LimitOrder(mug, "buy", price=VALUES[name] - margin, quantity=1)
        await peer.place(bid, retry=True)
    elif name in COSTS and left.quantity >= 1:
        offer = gb.LimitOrder(mug, "sell", price=COSTS[name] + margin, quantity=1)
        await peer.place(offer, retry=True)


async def play_round(peers: dict[str, gb.Peer], mug: str) -> None:
    teacher = peers["teacher"]
    market = gb.Market(mug, funds=FUNDS, closes=teacher.now() + ROUND, max_open_orders=100)
    await teacher.approve(gb.ListMarket(market, if_absent=True))
    for peer in peers.values():
        await peer.wait_until_listed(mug)
    oversold = await peers["sid"].place(gb.LimitOrder(mug, "sell", price=7, quantity=1_000))
    print(f"  sid oversells: {oversold}")

    for margin in (3, 2, 1):  # the bots take turns, and concede a little each time
        for name in (*VALUES, *COSTS):
            await quote(name, peers[name], mug, margin)
            await gb.wait_until_equal(peers.values())

    # The round would end by itself. The bots are done, so the teacher ends it now.
    await teacher.approve(gb.ListMarket(gb.Market(mug, closes=gb.HALTED)), wait=True)
    await teacher.wait_until_closed(mug)
    late = await peers["sid"].place(gb.LimitOrder(mug, "sell", price=1, quantity=1))
    print(f"  sid is late: {late}")


async def print_bills(peer: gb.Peer, mug: str) -> None:
    """Print each student's totals for one round. Any peer gives the same, also later."""
    for name, limit in (VALUES | COSTS).items():
        bill, given = await peer.bill(mug, member=name), FUNDS[IDS[name]]
        left = gb.Funds(given.quantity + bill.quantity, given.cash + bill.cash)
        assert left == peer.available(mug, IDS[name])  # the close has released all reserves
        print(
            f"  {name}: mugs {bill.quantity:+} ({left.quantity} left), cash {bill.cash:+} "
            f"({left.cash} left), profit {bill.profit(limit)}"
        )


async def main() -> None:
    async with gb.open_peers(GENESIS, len(KEYS), keypairs=list(KEYS.values())) as running:
        peers = dict(zip(KEYS, running, strict=True))
        for mug in ("MUG-1", "MUG-2"):
            print(f"round {mug}")
            await play_round(peers, mug)
            await print_bills(peers["teacher"], mug)


if __name__ == "__main__":
    trio.run(main)
