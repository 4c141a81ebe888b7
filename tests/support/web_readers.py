"""A reference client of the web stream, which follows the four rules in docs/reference/http_api.md.

``WebReaders`` runs one for each peer and market of a cluster. At every check, the client's prices,
trades, candles and open orders must equal the peer's.
"""

import json
from datetime import timedelta
from decimal import Decimal
from typing import Any

from support.readers import AtEachPeer

from gossipbook.book.events import Trade
from gossipbook.genesis import EPOCH, Funds
from gossipbook.services.web.feed import CLOSED_ORDERS, LEVELS, NEWEST_TRADES, MarketFeed
from gossipbook.sim import Cluster
from gossipbook.sim.simulated_peer import SimulatedPeer

CANDLE = timedelta(seconds=1)


class WebReader:
    """A stream client that implements the four rules of docs/reference/http_api.md."""

    def __init__(self) -> None:
        self.number = -1
        self.sides: dict[str, dict[str, str]] = {}
        self.trades: dict[str, Any] = {}
        self.candles: dict[int, Any] = {}
        self.orders: dict[str, Any] = {}
        self.available: dict[str, str] | None = None

    def read(self, text: str) -> None:
        message = json.loads(text)
        if message["type"] == "snapshot":
            self.__init__()
            self.sides = {"bids": {}, "asks": {}}
        else:
            assert message["number"] == self.number + 1, "gap in the message numbers"
        self.number = message["number"]
        for side, quantities in self.sides.items():
            quantities.update(message.get(side, []))
            for price in [price for price, quantity in quantities.items() if quantity == "0"]:
                del quantities[price]
        for trade_id in message.get("busted", []):
            self.trades.pop(trade_id, None)
        self.trades.update({trade["id"]: trade for trade in message.get("trades", [])})
        for trade_id in message.get("final", []):
            if trade_id in self.trades:
                self.trades[trade_id]["final"] = True
        self.candles.update({candle[0]: candle for candle in message.get("candles", [])})
        self.candles = {ms: candle for ms, candle in self.candles.items() if candle[5]}
        self.orders.update({order["id"]: order for order in message.get("orders", [])})
        self.available = message.get("available", self.available)


class WebReaders(AtEachPeer):
    """A reader of the stream at each correct peer, for each market."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        super().__init__(cluster, seed)
        self.seen = dict.fromkeys(("busted", "final", "changes", "gaps"), 0)
        self._final: dict[str, dict[int, Trade]] = {}  # by market and number, from all peers
        self._following: dict[tuple[int, int, str], tuple[MarketFeed, WebReader, int]] = {}

    def read(self, peer: SimulatedPeer, market: str) -> None:
        if not peer.genesis.lists(market):
            return  # the listing has not reached this peer
        peer.depth(market, 1)  # emits pending updates
        key = peer.index, peer.incarnation, market
        if key not in self._following or self._random.chance(1_000):  # connect or reconnect
            feed, reader = MarketFeed(peer, market, "1s"), WebReader()
            reader.read(json.dumps(feed.snapshot()))
            done = len(peer.updates)
        else:
            feed, reader, done = self._following[key]
            for update in peer.updates[done:]:
                if update.market == market:
                    feed.note(update)
            done = len(peer.updates)
            if (changes := feed.changes()) is not None:
                reader.read(json.dumps(changes))
                self.seen["changes" if changes["type"] == "change" else "gaps"] += 1
                self.seen["busted"] += len(changes.get("busted", []))
                self.seen["final"] += len(changes.get("final", []))
        self._following[key] = feed, reader, done
        if not peer.replica.market(market).order.has_changed:  # skip while a replay is deferred
            compare(peer, market, reader, self._pruned_trades(peer, market))

    def _pruned_trades(self, peer: SimulatedPeer, market: str) -> list[Trade] | None:
        """Return the trades that the peer has pruned, or None if some were never observed."""
        if not peer.genesis.witnesses:
            return []
        final, trades = self._final.setdefault(market, {}), peer.trades(market, final=True)
        count = peer.replica.market(market).final_trade_count - len(trades)
        final.update(enumerate(trades, count))
        pruned = [final[number] for number in range(count) if number in final]
        return pruned if len(pruned) == count else None


def compare(
    peer: SimulatedPeer, market: str, reader: WebReader, pruned: list[Trade] | None = None
) -> None:
    """Assert that the reader's state equals the peer's. Given the ``pruned`` trades, also assert
    that its candles are complete, and that none is missing unless trades were pruned.
    """
    bids, asks = (
        {f"{level.price:f}": f"{level.quantity:f}" for level in side}
        for side in peer.depth(market, LEVELS)
    )
    assert reader.sides == {"bids": bids, "asks": asks}, f"prices in {market}"
    funds = reader.available and Funds(**reader.available)
    assert funds == peer.available(market), f"available funds in {market}"
    trades = peer.trades(market)
    known = {trade.id: (trade.price, trade.quantity, trade.final) for trade in trades}
    received = {
        trade["id"]: (Decimal(trade["price"]), Decimal(trade["quantity"]), trade["final"])
        for trade in reader.trades.values()
    }
    newest = {trade.id for trade in trades[-NEWEST_TRADES:]}
    assert newest <= received.keys(), "recent trades are missing from the stream"
    for trade_id, trade in received.items():
        assert known.get(trade_id, (*trade[:2], True)) == trade, (
            "a streamed trade differs from the peer's"
        )
    if pruned is not None:
        whole = candles_of(pruned + trades)
        assert reader.candles.items() <= whole.items(), "an incomplete candle"
        if not pruned:
            assert reader.candles == whole, "a missing candle"
    open_prices = {str(order.order_id): f"{order.price:f}" for order in peer.orders(market)}
    assert open_prices == {
        order["id"]: order["price"] for order in reader.orders.values() if order["state"] == "open"
    }
    for order in peer.orders(market) + peer.orders(market, closed=True, last=CLOSED_ORDERS):
        shown = reader.orders[str(order.order_id)]
        assert (shown["state"], shown["final"]) == (order.state, order.final)
        assert Decimal(shown["remaining"]) == order.remaining
        assert Decimal(shown["filled"]) == order.filled


def candles_of(trades: list[Trade]) -> dict[int, Any]:
    """Compute one-second candles independently, from trades in merge order."""
    windows: dict[int, list[Trade]] = {}
    for trade in trades:
        windows.setdefault((trade.time - EPOCH) // CANDLE * 1_000, []).append(trade)
    candles = {}
    for ms, inside in windows.items():
        prices = [float(trade.price) for trade in inside]
        volume = float(sum(trade.quantity for trade in inside))
        candles[ms] = [ms, prices[0], max(prices), min(prices), prices[-1], volume]
    return candles
