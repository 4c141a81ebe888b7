// The check against mistyped prices: what an order would trade, and whether that is far from the
// best price. The book may change before the order arrives, so this is an estimate.

import { get } from "./api.js";
import { add, compare, grouped, isZero, multiply, subtract } from "./decimals.js";
import { averagePrice } from "./position.js";

const LIMITS = { buy: "1.05", sell: "0.95" }; // times the best price
const MAX_LEVELS = 1000; // the API's limit

// Match an order against the opposite side's levels, best first. Return the quantity and value that
// would trade, the worst price among them, and the quantity that is left.
export function sweep({ side, price: limit, quantity }, levels) {
  const result = { quantity: "0", value: "0", worst: null, left: quantity };
  for (const [price, offered] of levels) {
    if (isZero(result.left) || (limit && isWorse(side, price, limit))) break;
    const taken = compare(offered, result.left) < 0 ? offered : result.left;
    result.quantity = add(result.quantity, taken);
    result.value = add(result.value, multiply(taken, price));
    result.left = subtract(result.left, taken);
    result.worst = price;
  }
  return result;
}

// Return the warnings that the user has to confirm. The book is requested, since the page's copy may
// be stale, or of another market.
export async function priceWarnings(order, { market, tick_size }) {
  const { side, price } = order;
  const { bids, asks } = await get("book", { market, levels: MAX_LEVELS });
  const [own, opposite] = side === "buy" ? [bids, asks] : [asks, bids];
  const best = (opposite[0] ?? own[0])?.[0];
  const { quantity, value, worst, left } = sweep(order, opposite);
  if (!best || (order.post_only && worst)) return []; // a post-only order that crosses is rejected

  const isFar = (other) => other && isWorse(side, other, multiply(best, LIMITS[side]));
  const far = `more than 5\u202f% ${side === "buy" ? "above" : "below"} the best price, ${grouped(best)}`;
  const warnings = [];
  if (isFar(worst))
    warnings.push(
      `It would trade at prices ${side === "buy" ? "up" : "down"} to ${grouped(worst)}: ${far}.`,
      `${grouped(quantity)} would trade at once for ${grouped(value)}, at an average price of ` +
        `${averagePrice(value, quantity, tick_size)}.`,
    );
  if (isZero(left)) return warnings;
  if (opposite.length === MAX_LEVELS && worst === opposite.at(-1)[0] && (!price || isFar(price)))
    warnings.push(`It would take more than ${MAX_LEVELS} price levels, and may trade ${far}.`);
  else if (!order.time_in_force && isFar(price))
    warnings.push(`${grouped(left)} would rest in the book at ${grouped(price)}: ${far}.`);
  return warnings;
}

function isWorse(side, price, than) {
  return compare(price, than) === (side === "buy" ? 1 : -1);
}
