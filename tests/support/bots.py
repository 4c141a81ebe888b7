"""Three realistic client programs: a market maker, a recorder and an arbitrage bot.

Each has its own peer and database, from which it resumes after being killed at any point. The same
tea is traded in two markets. ``closing`` is set at the end of the trading day.
"""

import math
import pickle
import sqlite3
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

import trio

import gossipbook as gb
from gossipbook.market_data import Aggregate, Candle, Candles, Position, Positions

ROME, OSLO = gb.Market("ROME", tick_size="0.05"), gb.Market("OSLO", tick_size="0.05")
MARKETS = [ROME, OSLO]
WINDOW = timedelta(seconds=30)
CANDLE_RETENTION = timedelta(hours=1)
"""How long the recorder keeps candles in memory. Older ones no longer change, because no order is
in flight for this long.
"""

# ---------------------------------------------------------------- the market maker


async def make_markets(
    peer: gb.Peer, database: sqlite3.Connection, closing: trio.Event, *, pause_s: float
) -> None:
    """Quote both sides around the fair value, skewing the quotes against the inventory."""
    database.execute("CREATE TABLE IF NOT EXISTS held (market PRIMARY KEY, quantity, position)")
    await peer.wait_until_caught_up()
    while not closing.is_set():
        quotes: list[gb.Command] = [gb.CancelOrder(order.order_id) for order in peer.orders()]
        for market in MARKETS:
            count_fills(peer, database, market.symbol)
            value = fair_value(market) - 0.01 * float(peer.position(market.symbol).quantity)
            quotes += [quote(market, "buy", value - 0.1), quote(market, "sell", value + 0.1)]
        await peer.submit(quotes)
        with trio.move_on_after(pause_s):
            await closing.wait()
    for receipt in await peer.cancel_orders():
        await peer.wait_until_final(receipt)
    for market in MARKETS:
        count_fills(peer, database, market.symbol)


def fair_value(market: gb.Market) -> float:
    """Return the fair value of tea, which oscillates with a different period in each market."""
    return 10 + 0.6 * math.sin(trio.current_time() / (40 if market is ROME else 55))


def quote(market: gb.Market, side: gb.Side, value: float) -> gb.LimitOrder:
    return gb.LimitOrder(
        market.symbol,
        side,
        price=market.round_price(value, side),
        quantity=10,
        post_only=True,
        expires=timedelta(seconds=30),
    )


def count_fills(peer: gb.Peer, database: sqlite3.Connection, market: str) -> None:
    """Add the fills finalized since the last call to the maker's stored inventory."""
    known = database.execute("SELECT quantity, position FROM held WHERE market = ?", [market])
    held, since = known.fetchone() or (0, 0)
    position = peer.history(market).final_position
    try:
        for fill in peer.fills(market, since=since, final=True):
            held += int(fill.quantity) if fill.side == "buy" else -int(fill.quantity)
    except gb.HistoryForgotten:
        held = int(peer.position(market, final=True).quantity)
    with database:
        database.execute("INSERT OR REPLACE INTO held VALUES (?, ?, ?)", [market, held, position])


# ---------------------------------------------------------------- the recorder


async def record(peer: gb.Peer, database: sqlite3.Connection, closing: trio.Event) -> None:
    """Maintain tables of candles and positions from the final trades."""
    database.executescript(
        """
        CREATE TABLE IF NOT EXISTS candles
            (market, ms, open, high, low, close, volume, PRIMARY KEY (market, ms));
        CREATE TABLE IF NOT EXISTS positions
            (market, author, bought, sold, spent, received, PRIMARY KEY (market, author));
        CREATE TABLE IF NOT EXISTS saved (name PRIMARY KEY, aggregate, position);
        """
    )
    async with trio.open_nursery() as nursery:
        for market in MARKETS:
            nursery.start_soon(record_candles, peer, database, market.symbol)
            nursery.start_soon(record_positions, peer, database, market.symbol)
        await closing.wait()
        nursery.cancel_scope.cancel()


async def record_candles(peer: gb.Peer, database: sqlite3.Connection, market: str) -> None:
    def write(changed: list[Candle]) -> None:
        rows = [(market, *candle) for candle in changed]
        database.executemany("INSERT OR REPLACE INTO candles VALUES (?, ?, ?, ?, ?, ?, ?)", rows)
        candles.forget(datetime.fromtimestamp(rows[-1][1] / 1000, UTC) - CANDLE_RETENTION)

    name = f"candles {market}"
    candles, since = saved(database, name) or (Candles(WINDOW), None)
    try:
        await follow(peer, database, market, name, candles, since, write)
    except gb.HistoryForgotten:
        with database:  # the newest candle may lack trades
            database.execute("DELETE FROM saved WHERE name = ?", [name])
            database.execute(
                "DELETE FROM candles WHERE (market, ms) = "
                "(SELECT market, max(ms) FROM candles WHERE market = ?)",
                [market],
            )
        candles = Candles(WINDOW)
        await follow(peer, database, market, name, candles, None, write)


async def record_positions(peer: gb.Peer, database: sqlite3.Connection, market: str) -> None:
    def write(changed: dict[gb.PeerId, Position]) -> None:
        rows = [(market, author, *map(str, position)) for author, position in changed.items()]
        database.executemany("INSERT OR REPLACE INTO positions VALUES (?, ?, ?, ?, ?, ?)", rows)

    name = f"positions {market}"
    positions, since = saved(database, name) or (Positions(), None)
    try:
        await follow(peer, database, market, name, positions, since, write)
    except gb.HistoryForgotten:
        await follow(peer, database, market, name, Positions(), None, write)


def saved(database: sqlite3.Connection, name: str) -> tuple[Any, int] | None:
    """Return a saved aggregate and its stream position, or None if none was saved."""
    row = database.execute("SELECT aggregate, position FROM saved WHERE name = ?", [name])
    found = row.fetchone()
    return None if found is None else (pickle.loads(found[0]), found[1])


async def follow(
    peer: gb.Peer,
    database: sqlite3.Connection,
    market: str,
    name: str,
    aggregate: Aggregate[Any],
    since: int | None,
    write: Callable[[Any], None],
) -> None:
    """Follow an aggregate of a market: pass each change to ``write``, and save the aggregate in the
    same database transaction.
    """
    async with peer.subscribe(market, aggregate=aggregate, final=True, since=since) as changes:
        async for changed in changes:
            with database:
                write(changed)
                row = name, pickle.dumps(aggregate), changes.final_position
                database.execute("INSERT OR REPLACE INTO saved VALUES (?, ?, ?)", row)


# ---------------------------------------------------------------- the arbitrage bot


class Leg(NamedTuple):
    """An order of the arbitrage bot. ``traded`` is None until the outcome is known."""

    client_id: int
    market: str
    side: gb.Side
    price: str
    quantity: int
    traded: int | None = None


class Journal:
    """The arbitrage bot's persistent record of its orders and their known outcomes."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database
        database.execute(
            "CREATE TABLE IF NOT EXISTS legs "
            "(client_id PRIMARY KEY, market, side, price, quantity, traded)"
        )

    def write(self, leg: Leg) -> None:
        with self._database:
            self._database.execute("INSERT OR REPLACE INTO legs VALUES (?, ?, ?, ?, ?, ?)", leg)

    def open_legs(self) -> list[Leg]:
        rows = self._database.execute("SELECT * FROM legs WHERE traded IS NULL")
        return [Leg(*row) for row in rows]

    def next_id(self) -> int:
        ((latest,),) = self._database.execute("SELECT max(client_id) FROM legs")
        return max((latest or 0) + 1, round(trio.current_time() * 1e6))

    def traded(self, market: str, side: str) -> int:
        query = "SELECT total(traded) FROM legs WHERE market = ? AND side = ?"
        ((total,),) = self._database.execute(query, [market, side])
        return int(total)

    def held(self) -> int:
        """Return the net position across both markets."""
        symbols = [market.symbol for market in MARKETS]
        return sum(self.traded(symbol, "buy") - self.traded(symbol, "sell") for symbol in symbols)


async def arbitrage(peer: gb.Peer, database: sqlite3.Connection, closing: trio.Event) -> None:
    """Buy tea in one market when its ask is below the other's bid, and sell it there."""
    journal = Journal(database)
    await peer.wait_until_caught_up()
    for leg in journal.open_legs():
        if await was_placed(peer, leg):
            await place(peer, journal, leg)
        else:  # it was never placed, and its price is stale by now
            journal.write(leg._replace(traded=0))
    while journal.held() or not closing.is_set():
        leg = next_leg(peer, journal, closing)
        if leg is None:
            await trio.sleep(1)
        else:
            journal.write(leg)
            await place(peer, journal, leg)


async def was_placed(peer: gb.Peer, leg: Leg) -> bool:
    try:
        return await peer.receipts(leg.client_id) != []
    except gb.ClientIdTooOld:
        return True


def next_leg(peer: gb.Peer, journal: Journal, closing: trio.Event) -> Leg | None:
    """Return the next order to place, or None if there is no opportunity."""
    best = [(market.symbol, *peer.depth(market.symbol, 1)) for market in MARKETS]
    bids = [(bids[0].price, symbol) for symbol, bids, _ in best if bids]
    asks = [(asks[0].price, symbol) for symbol, _, asks in best if asks]
    held = journal.held()
    if held > 0 and bids:
        price, symbol = max(bids)
        return Leg(journal.next_id(), symbol, "sell", str(price), held)
    if held < 0 and asks:
        price, symbol = min(asks)
        return Leg(journal.next_id(), symbol, "buy", str(price), -held)
    if held == 0 and bids and asks and min(asks) < max(bids) and not closing.is_set():
        price, symbol = min(asks)
        return Leg(journal.next_id(), symbol, "buy", str(price), 5)
    return None


async def place(peer: gb.Peer, journal: Journal, leg: Leg) -> None:
    """Place the order idempotently, and record its filled quantity in the journal."""
    order = gb.LimitOrder(
        leg.market, leg.side, price=leg.price, quantity=leg.quantity, time_in_force="ioc"
    )
    try:
        result = await peer.place(order, client_id=leg.client_id)
        traded = int(result.filled)
    except gb.HistoryForgotten:  # the fills are pruned, but the position includes them
        position = peer.position(leg.market, final=True)
        total = position.bought if leg.side == "buy" else position.sold
        traded = int(total) - journal.traded(leg.market, leg.side)
    journal.write(leg._replace(traded=traded))
