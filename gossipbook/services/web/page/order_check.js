// The checks against slips in a new or amended order: a far price, a huge quantity, and a match with
// one's own order. The market may change before the order arrives, so they are estimates. Also
// the amounts behind a rejection for funds.

import { get } from "./api.js";
import { compare, grouped, multiply, subtract } from "./decimals.js";
import { numberOf, whatOf } from "./order_text.js";
import { isWorse, MAX_LEVELS, priceWarnings, sweep } from "./price_check.js";
import { predecessorOf } from "./rounds.js";

const RECENT = 100; // trades, and closed own orders, that show what is usual
const LEDGER_WAIT_MS = 2000; // the order waits meanwhile
const MAX_GROWTH = "10"; // times the largest usual quantity
const MAX_FIRST = "1000"; // units or lots, whichever is more, if nothing shows what is usual

// Return the warnings that the user has to confirm. `change` is what an amendment changes. The market
// is requested, since the page's copy may be stale, or of another market.
export async function orderWarnings(order, market, { peer, view }, change = order) {
  if (change !== order && !change.price && !change.quantity) return [];
  const query = { market: market.market };
  const [{ bids, asks }, retained, open, closed] = await Promise.all([
    get("book", { ...query, levels: MAX_LEVELS }),
    get("trades", { ...query, last: RECENT }),
    get("orders", query).catch(noneIfUnknown),
    get("orders", { ...query, closed: true, last: RECENT }).catch(noneIfUnknown),
  ]);
  // The stream's trades outlast pruning.
  const isPruned = !retained.length && view?.market === market.market;
  const trades = isPruned ? view.newestTrades().reverse() : retained;
  const earlier = trades.length ? [] : await earlierTrades(market, peer);
  const [own, opposite] = order.side === "buy" ? [bids, asks] : [asks, bids];
  const warnings = [];
  if (change.quantity) {
    const accepted = [...open, ...closed].filter(({ state }) => state !== "rejected");
    const recent = [...accepted, ...trades].map(({ quantity }) => quantity).filter(Boolean);
    const offered = [...bids, ...asks].map(([, quantity]) => quantity);
    const usual = recent.length ? recent : [...offered, ...earlier.map(({ quantity }) => quantity)];
    warnings.push(...quantityWarnings(order, usual, market, opposite));
  }
  if (change === order || change.price) {
    const last = trades.at(-1) ?? earlier.at(-1);
    warnings.push(...priceWarnings(order, { own, opposite, last }, market));
    warnings.push(...ownMatchWarnings(order, open, opposite));
  }
  return warnings;
}

// Return a sentence with the amounts if the `reason` of a rejection is a lack of funds, or else "".
// An amendment needs only what exceeds the reserve of the order that it `replaces`.
export async function describeShortfall(reason, order, replaces) {
  if (reason !== "insufficient-funds") return "";
  const { market, side, quantity, price } = order;
  const [funds, book] = await Promise.all([
    get("available", { market }),
    get("book", { market, levels: MAX_LEVELS }),
  ]).catch(() => []);
  if (!funds?.cash) return "";
  const isBuy = side === "buy";
  const cost = (amount, limit) => (isBuy ? multiply(amount, limit) : amount);
  const whole = isBuy && !price ? sweep(order, book.asks).value : cost(quantity, price);
  const reserved = replaces ? cost(replaces.remaining, replaces.price) : "0";
  if (compare(whole, reserved) <= 0) return ""; // the order or the book has changed since
  const needed = `${grouped(subtract(whole, reserved))}${replaces ? " more" : ""}`;
  const kind = isBuy ? "cash" : "quantity";
  return `Needed ${kind}: ${needed}. Available: ${grouped(funds[kind])}.`;
}

// Every slot and every round starts empty, so those before it show what is usual.
async function earlierTrades(market, { markets, finality }) {
  const query = { market: predecessorOf(markets, market)?.market, last: RECENT };
  if (!query.market) return [];
  const retained = await get("trades", query);
  if (retained.length || !finality) return retained;
  const page = await get("ledger", query, LEDGER_WAIT_MS).catch(() => null);
  return page?.trades ?? [];
}

// A peer may be allowed to sign before it knows its earlier orders.
function noneIfUnknown(error) {
  if (!error.isUnknown) throw error;
  return [];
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
