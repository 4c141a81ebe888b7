// Our own orders in this market: open ones first, then those that ended lately.

import { grouped, isZero } from "./decimals.js";
import { $, fill, make, moment, write } from "./elements.js";
import { isOpen } from "./market_view.js";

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

// `cancel` gets the id of an order.
export function drawOrders({ view, mayTrade }, cancel) {
  const orders = view?.newestOrders() ?? [];
  const createOrder = ({ id }) => {
    const button = make("button", { onclick: () => cancel(id) }, "Cancel");
    return make(
      "li",
      {},
      ...["name", "what", "state"].map((name) => make("span", { className: name })),
      button,
    );
  };
  fill($("#orders ul"), orders, {
    key: ({ id }) => id,
    create: createOrder,
    show: (item, order) => {
      const [name, what, state, button] = item.children;
      item.className = isOpen(order) ? "open" : "";
      what.className = `what ${order.side ?? ""}`;
      write(name, numberOf(order));
      write(what, whatOf(order));
      write(state, stateOf(order));
      button.hidden = !mayTrade || !isOpen(order);
      button.ariaLabel = `Cancel ${numberOf(order)}`;
    },
  });
  write($("#orders h2"), mayTrade ? "Your orders" : "Orders of this peer");
  $("#orders .empty").hidden = !view || orders.length > 0;
  $("#cancel-all").hidden = !mayTrade || orders.filter(isOpen).length < 2;
}

export function numberOf({ number }) {
  return number ? `#${number}` : "";
}

export function whatOf({ side, quantity, price }) {
  if (!side) return "";
  return `${side} ${grouped(quantity)} ${price ? `at ${grouped(price)}` : "at any price"}`;
}

export function stateOf(order) {
  const { state, final } = order;
  if (state === "waiting") return "signed, not in the book yet";
  if (state === "unknown") return "not known any more";
  return `${outcomeOf(order)}${final ? "" : " · may still change"}`;
}

function outcomeOf({ state, quantity, filled, reason, expires }) {
  const why = REASONS[reason] ? `: ${REASONS[reason]}` : "";
  const some = isZero(filled) ? "" : grouped(filled);
  const until = expires ? `, until ${moment(expires)}` : "";
  if (state === "open") return (some ? `${some} of ${grouped(quantity)} filled` : "open") + until;
  if (state === "cancelled" && some) return `${some} filled, the rest cancelled${why}`;
  return `${state}${why}`;
}
