// An order and its state in words.

import { add, compare, grouped, isZero, multiply } from "./decimals.js";
import { moment } from "./elements.js";
import { averagePrice } from "./position.js";

export const REASONS = {
  "already-filled": "it was filled already",
  "already-cancelled": "it was cancelled already",
  "unknown-order": "there is no such order",
  "fok-unfillable": "the book does not hold all of it at this price",
  "post-only-would-trade": "it would have traded at once",
  "ioc-remainder": "nobody else trades at this price now",
  "market-remainder": "the book offers no more",
  "self-trade": "it met an order of your own",
  "reduced-to-zero": "reduced to nothing",
  "out-of-range": "it is too large for the market's finer units",
  "insufficient-funds": "it needs more funds than are available",
  "market-closed": "the market was not open",
  expired: "its time was over",
};

export function numberOf({ number }) {
  return number ? `#${number}` : "";
}

export function whatOf({ side, quantity, price }) {
  if (!side) return "";
  return `${side} ${grouped(quantity)} ${price ? `at ${grouped(price)}` : "at any price"}`;
}

export function stateOf(order, fills) {
  const { state, final } = order;
  if (state === "waiting") return "signed, not in the book yet";
  if (state === "unknown") return "not known any more";
  const parts = [outcomeOf(order), averageOf(order, fills), final ? "" : "may still change"];
  return parts.filter(Boolean).join(" · ");
}

// Empty unless the page knows all fills of the order.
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
