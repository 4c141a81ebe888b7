// Fills that an own order got after the page had first seen it. They stay on the page until the user
// dismisses them.
//
// Such a fill may come from a peer that was apart, and be minutes old, or undo a cancellation. The
// browser stores each order as it was last seen, with its trades. So a fill is also found if it
// happened while the page was closed or disconnected.

import { add, compare, isZero, subtract } from "./decimals.js";
import { isOpen } from "./market_view.js";
import { recallList, rememberList } from "./memory.js";
import { includes } from "./rollbacks.js";

export class NewFills {
  #state;

  constructor(state) {
    this.#state = state;
  }

  // Each is { id, price, quantity, order, isAfterCancel }. The price is null if it is not known.
  get fills() {
    return recallList(this.#state.peer, "new fills");
  }

  // The markets in which an own order may still trade, those of the open and the newest ones first.
  marketsAtRisk() {
    const orders = [...this.#loadSeen().values()].reverse();
    const tentative = orders.filter(({ final }) => !final);
    return [...orders.filter(isOpen), ...tentative].map(({ market }) => market);
  }

  lastSeen(orderId) {
    return this.#loadSeen().get(orderId);
  }

  // Apply a snapshot or change of any market.
  follow({ orders = [], trades = [], busted = [] }) {
    if (!orders.length) return;
    const seen = this.#loadSeen();
    const own = trades.filter((trade) => trade.own_side);
    const stands = (trade) => !busted.includes(trade.id) || includes(own, trade);
    const fills = this.fills.filter(stands);
    for (const order of orders.filter(({ filled }) => filled)) {
      const before = seen.get(order.id);
      const known = before?.trades ?? [];
      const added = own
        .filter((trade) => [trade.taker, trade.maker].includes(order.id) && !includes(known, trade))
        .map(({ id, price, quantity }) => ({ id, price, quantity }));
      if (before) fills.push(...fillsBetween(before, order, added));
      seen.set(order.id, { ...order, trades: [...known.filter(stands), ...added] });
    }
    this.#saveSeen(seen);
    rememberList(this.#state.peer, "new fills", fills);
  }

  // Watch open orders that were fetched, since they may fill before the stream follows their market.
  watch(orders) {
    const seen = this.#loadSeen();
    const unseen = orders.filter(({ id }) => !seen.has(id));
    for (const order of unseen) seen.set(order.id, { ...order, trades: [], isFetched: true });
    if (unseen.length) this.#saveSeen(seen);
  }

  dismiss(fills) {
    const keys = new Set(fills.map(keyOf));
    const kept = this.fills.filter((fill) => !keys.has(keyOf(fill)));
    rememberList(this.#state.peer, "new fills", kept);
  }

  #loadSeen() {
    return new Map(recallList(this.#state.peer, "orders").map((order) => [order.id, order]));
  }

  // Open orders come last, because a full list loses its first items.
  #saveSeen(seen) {
    const orders = [...seen.values()];
    const closed = orders.filter((order) => !isOpen(order));
    rememberList(this.#state.peer, "orders", [...closed, ...orders.filter(isOpen)]);
  }
}

export function keyOf({ id, order, price, quantity }) {
  return `${order.id} ${id} ${price} ${quantity}`;
}

// Return an order's fills since it was last seen, given those of its trades that the page lacked.
function fillsBetween(before, order, added) {
  // Of an order that was only fetched, the page lacks the earlier trades too.
  const trades = before.isFetched && !isZero(before.filled) ? [] : [...added];
  const explained = trades.map(({ quantity }) => quantity).reduce(add, before.filled);
  const listed = [...before.trades, ...added].map(({ quantity }) => quantity).reduce(add, "0");
  // A snapshot has only the newest trades.
  if (compare(order.filled, explained) > 0 && compare(order.filled, listed) > 0)
    trades.push({ id: order.filled, price: null, quantity: subtract(order.filled, explained) });
  const wasCancelled = before.state === "cancelled" && before.reason === "requested";
  const isAfterCancel = wasCancelled && compare(order.filled, before.filled) > 0;
  const { id, number, market, side } = order;
  const about = { order: { id, number, market, side }, isAfterCancel };
  return trades.map((trade) => ({ ...trade, ...about }));
}
