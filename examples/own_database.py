"""A peer that keeps a SQLite table equal to its trades, through rollbacks and restarts.

    python examples/own_database.py NAME ADDRESS [ADDRESS_OF_ANOTHER_PEER ...]

It joins the market of typed_market.py, and writes NAME.sqlite. See docs/guides/equal_peers.md.
"""

import sqlite3
import sys
from contextlib import closing, suppress

import trio

import gossipbook as gb

TABLE = """
CREATE TABLE IF NOT EXISTS trades (
    id TEXT PRIMARY KEY, market TEXT, time TEXT, buyer TEXT, seller TEXT, price TEXT, quantity TEXT
)
"""


async def main(name: str, address: str, others: list[str]) -> None:
    async with gb.open_peer(
        gb.Genesis("exchange", [gb.Market("TEA", tick_size="0.01", lot_size="0.1")]),
        f"{name}.key",
        store=f"{name}.db",
        name=name,
        transport=gb.TlsTransport(address),
        bootstrap=others,
    ) as peer:
        await peer.wait_until_caught_up()  # a lost or old store must not empty the table
        with closing(sqlite3.connect(f"{name}.sqlite")) as database:
            database.execute("PRAGMA journal_mode = WAL")  # so that no reader blocks our writes
            database.execute(TABLE)
            await keep_in_step(peer, database)


async def keep_in_step(peer: gb.Peer, database: sqlite3.Connection) -> None:
    if peer.genesis.witnesses:  # its first update would lack the pruned trades
        raise gb.UsageError("this network has witnesses; copy its trades from peer.ledger instead")
    while True:
        with suppress(gb.SubscriberLagged):  # after falling too far behind, subscribe again
            return await follow_trades(peer, database)


async def follow_trades(peer: gb.Peer, database: sqlite3.Connection) -> None:
    seen_markets = set()
    async with peer.subscribe() as updates:
        async for update in updates:
            with database:  # one transaction
                if update.market not in seen_markets:  # this update is the whole history
                    seen_markets.add(update.market)
                    database.execute("DELETE FROM trades WHERE market = ?", [update.market])
                for event in update.undone:
                    if isinstance(event, gb.Trade):
                        database.execute("DELETE FROM trades WHERE id = ?", [event.id])
                for event in update.events:
                    if isinstance(event, gb.Trade):
                        database.execute("INSERT INTO trades VALUES (?,?,?,?,?,?,?)", row(event))


def row(trade: gb.Trade) -> tuple[str, ...]:
    keys = trade.buyer.hex(), trade.seller.hex()
    amounts = f"{trade.price:f}", f"{trade.quantity:f}"  # as text, which keeps them exact
    return trade.id, trade.market, trade.time.isoformat(), *keys, *amounts


if __name__ == "__main__":
    try:
        trio.run(main, sys.argv[1], sys.argv[2], sys.argv[3:])
    except KeyboardInterrupt:
        pass
    except gb.GossipbookError as error:  # such as a port that is in use
        sys.exit(str(error))
