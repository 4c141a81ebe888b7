// Formats an order and its state for display.

import { add, compare, grouped, isZero, multiply } from "./decimals.js";
import { moment } from "./elements.js";
import { averagePrice } from "./position.js";

export const REASONS = {
  "already-filled": "it was already filled",
  "already-cancelled": "it was already cancelled",
  "unknown-order": "there is no such order",
  "fok-unfillable": "it cannot be filled completely at this price",
  "post-only-would-trade": "it would have traded at once",
  "ioc-remainder": "no more liquidity at this price",
  "market-remainder": "no more liquidity in the book",
  "self-trade": "it would have traded with your own order",
  "reduced-to-zero": "reduced to zero",
  "out-of-range": "it is too large for the market's finer units",
  "insufficient-funds": "it needs more funds than are available",
  "too-many-orders": "you have as many open orders as the market allows",
  "market-closed": "the market was not open",
  repeated: "it repeats an earlier request with the same client id",
  expired: "it expired",
};

const logsByNumber = new Map(); // of the own orders that this page has seen

export function noteNumbers(orders) {
  for (const { number, id } of orders)
    logsByNumber.set(number, (logsByNumber.get(number) ?? new Set()).add(logDigitsOf(id)));
}

// Two logs of a key can have the same number, as after a lost store. The log then tells them apart,
// as at the prompt: #1-da87.
export function numberOf({ number, id }) {
  if (!number) return "";
  return logsByNumber.get(number)?.size > 1 ? `#${number}-${logDigitsOf(id)}` : `#${number}`;
}

// Return the first four hex digits of the id of an order's log. By the wire format, a first log's id
// is the key. A further log's begins with its tag, which is the entry's number without 18 bits.
function logDigitsOf(orderId) {
  const [key, number] = orderId.split("/").slice(-3);
  if (BigInt(number) < 2n ** 62n) return key.slice(0, 4);
  const tag = (BigInt(number) >> 18n).toString(16);
  return tag.slice(-2) + tag.slice(-4, -2); // little-endian
}

export function whatOf({ side, quantity, price }) {
  if (!side) return "";
  return `${side} ${grouped(quantity)} ${price ? `at ${grouped(price)}` : "at market"}`;
}

export function stateOf(order, { peer, fills }) {
  const { state, final } = order;
  if (state === "waiting") return "signed, not in the book yet";
  if (state === "unknown") return "no longer known to this peer";
  const caveat = peer.finality ? "may still change" : "tentative";
  const parts = [outcomeOf(order), averageOf(order, fills), final ? "" : caveat];
  return parts.filter(Boolean).join(" · ");
}

// Return the average price as text; empty unless the page has all fills of the order.
function averageOf(order, fills) {
  if (isZero(order.filled)) return "";
  const own = fills.filter(({ order_id }) => order_id === order.id);
  const quantity = own.map((fill) => fill.quantity).reduce(add, "0");
  if (compare(quantity, order.filled) !== 0) return "";
  const value = own.map((fill) => multiply(fill.quantity, fill.price)).reduce(add);
  return `average price ${averagePrice(value, quantity, own[0].price)}`;
}

function outcomeOf({ state, quantity, filled, reason, expires }) {
  const why = REASONS[reason] ? `: ${REASONS[reason]}` : "";
  const some = isZero(filled) ? "" : grouped(filled);
  const until = expires ? `, until ${moment(expires)}` : "";
  if (state === "open") return (some ? `${some} of ${grouped(quantity)} filled` : "open") + until;
  if (state === "cancelled" && some) return `${some} filled, the rest cancelled${why}`;
  return `${state}${why}`;
}
