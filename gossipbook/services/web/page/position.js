// The member's position in the chosen market, over all its keys, tentative trades included.
// Where peers keep no account, the sum of its final fills takes its place.

import { SHOWN_FILLS } from "./account.js";
import { UNKNOWN } from "./api.js";
import { add, compare, digitsOf, divide, grouped, isZero, multiply, subtract } from "./decimals.js";
import { $, write } from "./elements.js";
import { hasPosition } from "./families.js";

const NO_ACCOUNT = "Peers keep no account in this market";

export function drawPosition(state) {
  const { market } = state;
  const { totals, note = "" } = market ? positionOf(state) : {};
  const missing = note ? "unknown" : "…";
  $("#traded").hidden = !!market?.family && !market.every_s;
  write($("#position"), totals ? difference(totals.bought, totals.sold) : missing);
  write($("#net-cash"), totals ? difference(totals.received, totals.spent) : missing);
  write($("#bought"), totals ? traded(totals.bought, totals.spent, market) : missing);
  write($("#sold"), totals ? traded(totals.sold, totals.received, market) : missing);
  write($("#holdings .hint"), note);
}

// Return the `totals`, if they are known, and a `note` that qualifies them or says why they are not.
function positionOf(state) {
  const { peer, market, account } = state;
  const { value, error } = account.position;
  if (market.family && !market.every_s) return { note: "Each symbol has a position of its own." };
  if (!hasPosition(market, peer) || (market.parent && error?.status === 410)) return billOf(state);
  if (error) return { note: error.message };
  if (lacksPosition(state)) return { note: UNKNOWN };
  return { totals: value?.market === market.market ? value : null };
}

// Return the totals of the final fills in a family's market, if the page has all of the family's.
// To ask for that market's alone would make the peer read the family's whole ledger.
function billOf({ market, account }) {
  const { value, error } = account.fills;
  if (error) return { note: `${NO_ACCOUNT}, and your final fills are not known yet.` };
  if (value?.market !== market.parent.market) return {};
  if (account.mayBeIncomplete && !value.fills.length) return { note: UNKNOWN };
  if (value.fills.length >= SHOWN_FILLS || value.missing_before || value.unresolved)
    return { note: `${NO_ACCOUNT}. To add up your final fills, use Download CSV.` };
  const sums = (side) => {
    const own = value.fills.filter((fill) => fill.market === market.market && fill.side === side);
    const values = own.map(({ quantity, price }) => multiply(quantity, price));
    return [own.map(({ quantity }) => quantity).reduce(add, "0"), values.reduce(add, "0")];
  };
  const [[bought, spent], [sold, received]] = ["buy", "sell"].map(sums);
  return { totals: { bought, spent, sold, received }, note: `${NO_ACCOUNT}, so only final fills count.` };
}

// Return whether the position may be empty only because the peer lacks the history of its key.
export function lacksPosition({ account }) {
  const { value, error } = account.position;
  if (error?.isUnknown) return true;
  return !!value && isZero(value.bought) && isZero(value.sold) && account.mayBeIncomplete;
}

// Format value / quantity with up to two more decimals than `price` has.
export function averagePrice(value, quantity, price) {
  const average = divide(value, quantity, digitsOf(price) + 2);
  return grouped(average.replace(/0{1,2}$/, "").replace(/\.$/, ""));
}

function traded(quantity, value, { tick_size }) {
  if (isZero(quantity)) return "0";
  return `${grouped(quantity)} at ${averagePrice(value, quantity, tick_size)}`;
}

function difference(first, second) {
  const order = compare(first, second);
  if (!order) return "0";
  return order > 0 ? `+${grouped(subtract(first, second))}` : `−${grouped(subtract(second, first))}`;
}
