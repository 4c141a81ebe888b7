// The checks against slips in a new or amended order: a far price, a huge quantity, and a match with
// one's own order. The market may change before the order arrives, so they are estimates.

import { get } from "./api.js";
import { compare, grouped, multiply } from "./decimals.js";
import { numberOf, whatOf } from "./order_text.js";
import { isWorse, MAX_LEVELS, priceWarnings, sweep } from "./price_check.js";

const RECENT = 100; // trades, and closed own orders, that show what is usual
const MAX_GROWTH = "10"; // times the largest usual quantity
const MAX_FIRST = "1000"; // units or lots, whichever is more, if nothing shows what is usual

// Return the warnings that the user has to confirm. `change` is what an amendment changes. The market
// is requested, since the page's copy may be stale, or of another market.
export async function orderWarnings(order, market, change = order) {
  if (change !== order && !change.price && !change.quantity) return [];
  const query = { market: market.market };
  const [{ bids, asks }, trades, open, closed] = await Promise.all([
    get("book", { ...query, levels: MAX_LEVELS }),
    get("trades", { ...query, last: RECENT }),
    get("orders", query),
    get("orders", { ...query, closed: true, last: RECENT }),
  ]);
  const [own, opposite] = order.side === "buy" ? [bids, asks] : [asks, bids];
  const warnings = [];
  if (change.quantity) {
    const accepted = [...open, ...closed].filter(({ state }) => state !== "rejected");
    const recent = [...accepted, ...trades].map(({ quantity }) => quantity).filter(Boolean);
    const usual = recent.length ? recent : [...bids, ...asks].map(([, quantity]) => quantity);
    warnings.push(...quantityWarnings(order, usual, market, opposite));
  }
  if (change === order || change.price) {
    const last = trades.at(-1)?.price;
    warnings.push(...priceWarnings(order, { own, opposite, last }, market));
    warnings.push(...ownMatchWarnings(order, open, opposite));
  }
  return warnings;
}

function quantityWarnings(order, usual, { lot_size }, opposite) {
  const { quantity, price } = order;
  const limit = usual.length
    ? multiply(largestOf(usual), MAX_GROWTH)
    : multiply(largestOf(["1", lot_size]), MAX_FIRST);
  if (compare(quantity, limit) <= 0) return [];
  const size = usual.length
    ? `more than ${MAX_GROWTH} times the largest recent one, ${grouped(largestOf(usual))}`
    : "large for the first order of a market";
  const value = price
    ? `The order's value is ${grouped(multiply(quantity, price))}.`
    : `It would trade at once for ${grouped(sweep(order, opposite).value)}.`;
  return [`The quantity ${grouped(quantity)} is ${size}. ${value}`];
}

// Whether the two orders then trade, or one is cancelled, depends on the market's policy.
function ownMatchWarnings(order, open, opposite) {
  const { worst } = sweep(order, opposite);
  if (!worst || order.post_only) return [];
  const met = open.find(
    ({ side, price }) => price && side !== order.side && !isWorse(order.side, price, worst),
  );
  return met ? [`It may match your own order ${numberOf(met)}, ${whatOf(met)}.`] : [];
}

function largestOf(numbers) {
  return numbers.reduce((most, number) => (compare(number, most) > 0 ? number : most));
}
