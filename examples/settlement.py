"""Settlement: a treasurer who is often offline turns each final trade into exactly one payment.

    python examples/settlement.py

She reads the ledger page by page, and commits a page's payments together with its ``next`` cursor,
so a crash neither loses nor repeats a trade. While she is offline, JAM is listed and the trades
that she misses are pruned from the logs; her peer fetches them from the others' ledgers.
"""

import sqlite3
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import trio

import gossipbook as gb

KEYS = {name: gb.Keypair.generate() for name in ("alice", "bob", "treasurer")}
MEMBERS = {name: key.peer_id for name, key in KEYS.items()}
TEA, JAM = gb.Market("TEA", tick_size="0.05"), gb.Market("JAM", tick_size="0.05")
GENESIS = gb.Genesis("co-op", [TEA], MEMBERS, witnesses=[MEMBERS["alice"]], checkpoint_every=64)
NETWORK = gb.MemoryNetwork()

TABLES = """
CREATE TABLE IF NOT EXISTS cursors (market TEXT PRIMARY KEY, next INTEGER);
CREATE TABLE IF NOT EXISTS payments (trade TEXT PRIMARY KEY, buyer TEXT, seller TEXT, amount TEXT);
"""


async def settle(peer: gb.Peer, books: sqlite3.Connection) -> None:
    """Record a payment for each final trade that has no payment yet."""
    cursors = dict(books.execute("SELECT market, next FROM cursors"))
    for market in [market.symbol for market in peer.genesis.markets]:  # including new listings
        while page := await next_page(peer, market, cursors.get(market)):
            payments = (payment(peer, trade) for trade in page)
            with books:  # one transaction
                books.executemany("INSERT INTO payments VALUES (?, ?, ?, ?)", payments)
                books.execute("REPLACE INTO cursors VALUES (?, ?)", (market, page.next))
            cursors[market] = page.next
            print(f"  {market}: {len(page)} settled, the next trade is number {page.next}")


async def next_page(peer: gb.Peer, market: str, cursor: int | None) -> gb.LedgerPage | None:
    try:
        return await peer.ledger(market, cursor, limit=1_000)
    except gb.HistoryUnavailable as error:  # as in a long partition
        print(f"  {market} is left for the next visit: {error}")
        return None


def payment(peer: gb.Peer, trade: gb.Trade) -> tuple[str, str, str, str]:
    keys = {fill.side: fill.order_id.author for fill in trade.fills}
    names = {side: peer.all_names.get(key, key.hex()) for side, key in keys.items()}
    return trade.id, names["buy"], names["sell"], f"{trade.price * trade.quantity:f}"


async def visit(folder: Path, witness: gb.Peer) -> None:
    """Run the treasurer's program once. Only its peer store and payments database persist between
    runs.
    """
    print("the treasurer comes online")
    at, store = NETWORK.transport("treasurer"), folder / "treasurer.db"
    async with gb.open_peer(
        GENESIS, KEYS["treasurer"], transport=at, bootstrap=["alice"], store=store
    ) as peer:
        await gb.wait_until_equal([peer, witness])  # across machines: peer.wait_until_caught_up()
        with closing(sqlite3.connect(folder / "books.db")) as books:
            books.executescript(TABLES)
            await settle(peer, books)
            for buyer, seller, amount in books.execute(
                "SELECT buyer, seller, amount FROM payments"
            ):
                print(f"  {buyer} owes {seller} {amount}")


async def trade(buyer: gb.Peer, seller: gb.Peer, market: str, price: str, quantity: int) -> None:
    await seller.place(gb.LimitOrder(market, "sell", price=price, quantity=quantity))
    await buyer.place(gb.LimitOrder(market, "buy", price=price, quantity=quantity))


async def main(folder: Path) -> None:
    at_alice, at_bob = NETWORK.transport("alice"), NETWORK.transport("bob")
    async with (
        gb.open_peer(GENESIS, KEYS["alice"], transport=at_alice) as alice,
        gb.open_peer(GENESIS, KEYS["bob"], transport=at_bob, bootstrap=["alice"]) as bob,
    ):
        await trade(bob, alice, "TEA", "9.50", 4)
        await visit(folder, alice)
        await alice.approve(gb.ListMarket(JAM))
        await trade(bob, alice, "TEA", "9.55", 2)
        await trade(alice, bob, "JAM", "3.20", 5)
        for _ in range(3):  # orders that find no seller, until those trades are pruned
            await alice.place([gb.MarketOrder("TEA", "buy", quantity=1)] * 64)
        print(f"alice has {len(alice.trades('TEA') + alice.trades('JAM'))} recent trades left")
        await visit(folder, alice)


if __name__ == "__main__":
    with TemporaryDirectory() as folder:
        trio.run(main, Path(folder))
