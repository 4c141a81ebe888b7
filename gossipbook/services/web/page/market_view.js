// The state of one market or family, built from the stream: a snapshot replaces everything, changes
// are numbered consecutively, and quantities are absolute.

import { digitsOf, isZero, toUnits } from "./decimals.js";
import { byTime } from "./elements.js";

const TRADES = 200; // kept, newest first; the page shows fewer
const OWN_TRADES = 2000; // for the average price of an order that sweeps the book
const CANDLES = 1000;
const CLOSED_ORDERS = 20;
const ROLLED_BACK_MS = 5000; // a trade of others is struck through for this long

export class MarketView {
  constructor(snapshot) {
    this.market = snapshot.market;
    this.length = snapshot.candles_of;
    this.number = snapshot.number;
    this.bids = new Map();
    this.asks = new Map();
    this.trades = new Map();
    this.ownTrades = new Map();
    this.rolledBack = new Map();
    this.candles = new Map();
    this.orders = new Map();
    this.available = snapshot.available; // null in a market without funds
    this.#apply(snapshot);
  }

  // Apply a change. Return false after a gap in the sequence, which needs a new snapshot.
  follow(change) {
    if (change.number !== this.number + 1) return false;
    this.number = change.number;
    if ("available" in change) this.available = change.available;
    this.#apply(change);
    return true;
  }

  #apply({
    bids = [],
    asks = [],
    busted = [],
    trades = [],
    final = [],
    candles = [],
    orders = [],
  }) {
    for (const [side, levels] of [
      [this.bids, bids],
      [this.asks, asks],
    ])
      for (const [price, quantity] of levels)
        isZero(quantity) ? side.delete(price) : side.set(price, quantity);
    for (const id of busted) this.#rollBack(id);
    for (const trade of trades) {
      this.trades.set(trade.id, trade);
      if (trade.own_side) this.ownTrades.set(trade.id, trade);
      this.rolledBack.delete(trade.id);
    }
    for (const id of final) {
      const trade = this.trades.get(id) ?? this.ownTrades.get(id);
      if (trade) trade.final = true;
    }
    for (const candle of candles)
      candle[5] ? this.candles.set(candle[0], candle) : this.candles.delete(candle[0]);
    for (const order of orders) this.orders.set(order.id, order);
    this.#prune();
  }

  #rollBack(id) {
    const trade = this.trades.get(id);
    this.trades.delete(id);
    this.ownTrades.delete(id);
    if (trade && !trade.own_side)
      this.rolledBack.set(id, { ...trade, until: Date.now() + ROLLED_BACK_MS });
  }

  #prune() {
    for (const trade of this.newestTrades().slice(TRADES)) this.trades.delete(trade.id);
    for (const id of [...this.ownTrades.keys()].slice(0, -OWN_TRADES)) this.ownTrades.delete(id);
    for (const [time] of this.sortedCandles().slice(0, -CANDLES)) this.candles.delete(time);
    const closed = this.newestOrders().filter((order) => !isOpen(order));
    for (const order of closed.slice(CLOSED_ORDERS)) this.orders.delete(order.id);
  }

  // The best prices of "bids" or "asks", best first, as [price, quantity].
  best(side, count) {
    const levels = [...this[side]];
    const digits = Math.max(0, ...levels.map(([price]) => digitsOf(price)));
    const sign = side === "bids" ? -1 : 1;
    return levels
      .map((level) => [toUnits(level[0], digits), level])
      .sort(([first], [second]) => (first < second ? -sign : first > second ? sign : 0))
      .slice(0, count)
      .map(([, level]) => level);
  }

  newestTrades() {
    return [...this.trades.values()].reverse().sort(byTime);
  }

  // Return the recently rolled-back trades of other members.
  justRolledBack() {
    const now = Date.now();
    for (const [id, { until }] of this.rolledBack) if (until <= now) this.rolledBack.delete(id);
    return [...this.rolledBack.values()];
  }

  sortedCandles() {
    return [...this.candles.values()].sort(([first], [second]) => first - second);
  }

  // Return own orders, newest first, with open orders before closed ones.
  newestOrders() {
    const orders = [...this.orders.values()].reverse().sort(byTime);
    return [...orders.filter(isOpen), ...orders.filter((order) => !isOpen(order))];
  }
}

export function isOpen({ state }) {
  return state === "open" || state === "waiting";
}
