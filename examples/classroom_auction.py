"""A classroom double auction in two rounds, with endowments and trading hours.

    python examples/classroom_auction.py

Buyers get cash and a private value per mug. Sellers get mugs and a private cost per mug.
The teacher is the only witness: she opens and closes the rounds, and raises the funds for the
second. Bots play the students. Sid also tries to sell mugs that he does not have, and to sell after
the close. Every peer rejects that, so the settlement from the ledger overdraws nobody.
"""

from collections import Counter
from datetime import UTC, datetime, timedelta

import trio

import gossipbook as gb

VALUES = {"bea": 10, "ben": 8}  # private: neither values nor costs are sent to the network
COSTS = {"sam": 4, "sid": 6}
KEYS = {name: gb.Keypair.generate() for name in ("teacher", *VALUES, *COSTS)}
IDS = {name: key.peer_id for name, key in KEYS.items()}
ROUND = timedelta(minutes=5)

MUG = gb.Market("MUG", closes=gb.HALTED)  # closed until the first round
GENESIS = gb.Genesis("class", [MUG], members=IDS, witnesses=[IDS["teacher"]])


def endowments(round_number: int) -> dict[gb.PeerId, gb.Funds]:
    """Return the cumulative funds: each round adds 15 in cash per buyer, and 2 mugs per seller."""
    buyers = {IDS[name]: gb.Funds(cash=15 * round_number) for name in VALUES}
    sellers = {IDS[name]: gb.Funds(quantity=2 * round_number) for name in COSTS}
    return buyers | sellers


async def change_terms(peers: dict[str, gb.Peer], terms: gb.Market) -> None:
    """Approve new terms as the teacher, and wait until every peer has applied them."""
    await peers["teacher"].approve(gb.ListMarket(terms))
    while any(peer.genesis.market("MUG").closes != terms.closes for peer in peers.values()):
        await trio.sleep(0.01)


async def quote(name: str, peer: gb.Peer, margin: int) -> None:
    """Replace a bot's order with a new order for one mug, if the bot's funds allow. A buyer bids
    ``margin`` below its private value, and a seller asks ``margin`` above its cost.
    """
    await peer.cancel_orders("MUG")
    left = peer.available("MUG")
    if name in VALUES and left.cash >= VALUES[name] - margin:
        await peer.place(gb.LimitOrder("MUG", "buy", price=VALUES[name] - margin, quantity=1))
    elif name in COSTS and left.quantity >= 1:
        await peer.place(gb.LimitOrder("MUG", "sell", price=COSTS[name] + margin, quantity=1))


async def play_round(peers: dict[str, gb.Peer], number: int) -> None:
    print(f"round {number}")
    closes = datetime.now(UTC) + ROUND
    await change_terms(peers, gb.Market("MUG", funds=endowments(number), closes=closes))
    oversold = await peers["sid"].place(gb.LimitOrder("MUG", "sell", price=7, quantity=1_000))
    print(f"  sid oversells: {oversold}")

    for margin in (3, 2, 1):  # the bots take turns, and concede a little each time
        for name in (*VALUES, *COSTS):
            await quote(name, peers[name], margin)
            await gb.wait_until_equal(peers.values())

    # The round would end by itself at `closes`. The bots are done, so the teacher ends it now.
    await change_terms(peers, gb.Market("MUG", closes=gb.HALTED))
    late = await peers["sid"].place(gb.LimitOrder("MUG", "sell", price=1, quantity=1))
    print(f"  sid is late: {late}")


async def settle(peer: gb.Peer) -> None:
    """Print the final trades and each member's totals. Any peer gives the same result."""
    mugs, cash = Counter(), Counter()
    print("ledger")
    for trade in await peer.ledger("MUG"):
        names = {fill.side: GENESIS.names[fill.order_id.author] for fill in trade.fills}
        print(f"  {names['sell']} sells {trade.quantity} to {names['buy']} at {trade.price}")
        for side, sign in (("buy", 1), ("sell", -1)):
            mugs[names[side]] += sign * trade.quantity
            cash[names[side]] -= sign * trade.quantity * trade.price

    print("settlement")
    for name, limit in (VALUES | COSTS).items():
        given = peer.genesis.market("MUG").funds[IDS[name]]
        left = gb.Funds(given.quantity + mugs[name], given.cash + cash[name])
        assert left == peer.available("MUG", IDS[name])  # the close has released all reserves
        print(
            f"  {name}: mugs {mugs[name]:+} ({left.quantity} now), cash {cash[name]:+} "
            f"({left.cash} now), profit {mugs[name] * limit + cash[name]}"
        )


async def main() -> None:
    async with gb.open_peers(GENESIS, len(KEYS), keypairs=list(KEYS.values())) as running:
        peers = dict(zip(KEYS, running, strict=True))
        for number in (1, 2):
            await play_round(peers, number)
        await settle(peers["teacher"])


if __name__ == "__main__":
    trio.run(main)
