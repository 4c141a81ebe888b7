// The member's position in the chosen market, over all its keys, tentative trades included.

import { digitsOf, divide, grouped, isZero } from "./decimals.js";
import { $, write } from "./elements.js";
import { hasPosition } from "./families.js";
import { mayLackOwnOrders } from "./standing.js";

export function drawPosition(state) {
  const { peer, market, account } = state;
  $("#traded").hidden = !!market && !hasPosition(market, peer);
  const { value, error } = account.position;
  const isUnknown = !!error || lacksPosition(state);
  const position = !isUnknown && value?.market === market?.market ? value : null;
  const missing = isUnknown ? "unknown" : "…";
  write($("#position"), position ? signed(position.quantity) : missing);
  write($("#net-cash"), position ? signed(position.cash) : missing);
  write($("#bought"), position ? traded(position.bought, position.spent, market) : missing);
  write($("#sold"), position ? traded(position.sold, position.received, market) : missing);
  $("#position").title = error?.message ?? "";
}

// Return whether the position may be empty only because the peer lacks the history of its key.
export function lacksPosition({ peer, account }) {
  const { value } = account.position;
  return !!value && isZero(value.bought) && isZero(value.sold) && mayLackOwnOrders(peer);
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

function signed(number) {
  if (isZero(number)) return "0";
  return number.startsWith("-") ? `−${grouped(number.slice(1))}` : `+${grouped(number)}`;
}
