// The check against mistyped prices: what an order would trade, and whether that or its limit is far
// from the best price or from the last one.

import { add, compare, grouped, isZero, multiply, subtract } from "./decimals.js";
import { averagePrice } from "./position.js";

const LIMITS = { buy: "1.05", sell: "0.95" }; // times the best price
// The best price may be a slip itself. This check is wider, so that it spares an ordinary spread.
const LAST_LIMITS = { buy: "1.25", sell: "0.75" }; // times the last price
// Such an order loses nothing, but a digit is probably missing or doubled.
const PASSIVE_LIMITS = { buy: "0.5", sell: "2" };
export const MAX_LEVELS = 1000; // the API's limit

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

// Return the warnings that the user has to confirm. `own` and `opposite` are the levels of the
// order's side and of the other, and `last` is the latest trade, if there is one. One in an earlier
// slot or round gets only the wide checks, since prices differ between those.
export function priceWarnings(order, { own, opposite, last }, { market, tick_size }) {
  const { side, price } = order;
  const swept = sweep(order, order.post_only ? [] : opposite);
  const [bestOwn, bestOpposite] = [own[0]?.[0], opposite[0]?.[0]];
  const isHere = last?.market === market;
  const isLastNearer = isHere && !bestOpposite && !(bestOwn && isWorse(side, bestOwn, last.price));
  const best = isLastNearer ? last.price : (bestOpposite ?? bestOwn);
  if (!best && !last) return [];

  const theBest = (level) => `the best price, ${grouped(level)}`;
  const theLast = last && `the last price${isHere ? "" : ` in ${last.market}`}, ${grouped(last.price)}`;
  const beyond = (percent, reference) =>
    `more than ${percent}\u202f% ${side === "buy" ? "above" : "below"} ${reference}`;
  const bounds = [];
  if (best)
    bounds.push([multiply(best, LIMITS[side]), beyond(5, isLastNearer ? theLast : theBest(best))]);
  if (last) bounds.push([multiply(last.price, LAST_LIMITS[side]), beyond(25, theLast)]);
  for (const [bound, far] of bounds) {
    const warnings = warningsBeyond(bound, far, { order, swept, opposite, tick_size });
    if (warnings.length) return warnings;
  }

  const usual = last?.price ?? bestOwn ?? bestOpposite;
  const rests = price && !order.time_in_force && !swept.worst;
  if (!rests || !isWorse(side, multiply(usual, PASSIVE_LIMITS[side]), price)) return [];
  const far = side === "buy" ? "less than half" : "more than twice";
  return [`It would rest in the book at ${grouped(price)}: ${far} ${theLast ?? theBest(usual)}.`];
}

// Return the warnings for what lies beyond the price `bound`, which `far` describes. The limit counts
// even if the order would not reach it now: after a rollback, the order meets another book.
function warningsBeyond(bound, far, { order, swept, opposite, tick_size }) {
  const { side, price } = order;
  const { quantity, value, worst, left } = swept;
  const isFar = (other) => other && isWorse(side, other, bound);
  const warnings = [];
  if (isFar(worst))
    warnings.push(
      `It would trade at prices ${side === "buy" ? "up" : "down"} to ${grouped(worst)}: ${far}.`,
      `${grouped(quantity)} would trade at once for ${grouped(value)}, at an average price of ` +
        `${averagePrice(value, quantity, tick_size)}.`,
    );
  if (isFar(price))
    warnings.push(`Its limit is ${grouped(price)}: ${far}. It can end up trading at that price.`);
  const isBeyondLevels = opposite.length === MAX_LEVELS && worst === opposite.at(-1)[0];
  if (!price && !isZero(left) && isBeyondLevels)
    warnings.push(`It would take more than ${MAX_LEVELS} price levels, and may trade ${far}.`);
  return warnings;
}

// Return whether `price` is worse than `than` for an order of this side.
export function isWorse(side, price, than) {
  return compare(price, than) === (side === "buy" ? 1 : -1);
}
