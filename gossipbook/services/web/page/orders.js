// Own orders: the open ones of all markets, then the recently closed ones of the chosen market
// and its family.

import { startAmendment } from "./amendment.js";
import { isConfirmed } from "./confirmation.js";
import { $, byTime, fill, make, makeRef, write, writeLink } from "./elements.js";
import { findMarket, listedOf, listedSymbol } from "./families.js";
import { isOpen } from "./market_view.js";
import { numberOf, REASONS, stateOf, whatOf } from "./order_text.js";
import { cancelOrder, cancelOrders } from "./writes.js";

const HOLD_MS = 1500;
const list = $("#orders ul");

let state, redraw;
let shown = [];
let holdTimer = null; // runs while the pointer is active in the list
let failure = null; // of the latest cancellation: { text }, with the `error` and `id` of a request
const cancelling = new Set();

export function setUpOrders(pageState, redrawPage) {
  [state, redraw] = [pageState, redrawPage];
  list.onpointermove = list.onpointerdown = holdRows;
  $("#cancel-all").onclick = () => attempt(() => cancelOrders(state.market.market));
}

export function drawOrders({ market, whole, account, mayTrade }) {
  shown = holdTimer ? inPlace(currentOrders()) : currentOrders();
  fill(list, shown, { key: ({ id }) => id, create: createRow, show: showRow });
  write($("#orders h2"), mayTrade ? "Your orders" : "Orders of this peer");
  const isSettled = shown.some((order) => order.id === failure?.id && !isOpen(order));
  if (failure?.error?.isOver || isSettled) failure = null; // the list shows what is still open
  write($("#orders .error"), failure?.text ?? "");
  $("#orders .empty").hidden = !whole || shown.length > 0;
  write($("#orders .empty"), account.mayBeIncomplete ? "Not known yet" : "No open orders");
  const here = shown.filter((order) => isOpen(order) && isIn(market, order));
  $("#cancel-all").hidden = !mayTrade || here.length < 2;
  write($("#cancel-all"), `Cancel all in ${market?.market}`);
}

// It asks first, since the key may be part of a word that has missed its field.
export async function cancelNewest() {
  const open = state.view?.newestOrders().filter(isOpen) ?? [];
  const newest = open.find(({ id }) => !cancelling.has(id));
  if (!newest || !state.mayTrade) return;
  const order = `${numberOf(newest)} ${whatOf(newest)} in ${newest.market}`;
  if (await isConfirmed("Cancel your newest order?", [order], "Cancel order")) cancel(newest.id);
}

function currentOrders() {
  const { whole, market, account } = state;
  const streamed = whole?.newestOrders() ?? [];
  const elsewhere = (account.orders.value ?? []).filter((order) => !isIn(listedOf(market), order));
  return [
    ...streamed.filter((order) => isOpen(order) && isIn(market, order)),
    ...streamed.filter((order) => isOpen(order) && !isIn(market, order)),
    ...elsewhere.reverse().sort(byTime),
    ...streamed.filter((order) => !isOpen(order)),
  ];
}

// Return whether an order is in this market or family.
function isIn({ market }, order) {
  return order.market === market || listedSymbol(state.peer.markets, order.market) === market;
}

// Rows keep their places for a moment, or a click could hit an order that has just moved there.
function holdRows() {
  clearTimeout(holdTimer);
  holdTimer = setTimeout(() => {
    holdTimer = null;
    redraw();
  }, HOLD_MS);
}

// Return the orders in their current rows, followed by new ones.
function inPlace(orders) {
  const current = new Map(orders.map((order) => [order.id, order]));
  const kept = shown.map((order) => current.get(order.id) ?? { ...order, isGone: true });
  for (const { id } of shown) current.delete(id);
  return [...kept, ...current.values()];
}

function createRow({ id }) {
  const amend = () => {
    const order = shown.find((candidate) => candidate.id === id);
    startAmendment(order, findMarket(state.peer.markets, order.market));
  };
  return make(
    "li",
    {},
    make("span", { className: "name" }),
    make("span", {}, make("a", { className: "market" }), " ", make("span")),
    make("span", { className: "state" }),
    make(
      "span",
      { className: "actions" },
      make("button", { onclick: amend }, "Amend"),
      make("button", { onclick: () => cancel(id) }, "Cancel"),
    ),
    makeRef(),
  );
}

function showRow(row, order) {
  const [name, description, status, actions, ref] = row.children;
  const [market, what] = description.children;
  const [amendButton, cancelButton] = actions.children;
  const isActive = isOpen(order) && !order.isGone;
  row.className = isActive ? "open" : "";
  what.className = `what ${order.side ?? ""}`;
  write(name, numberOf(order));
  writeLink(market, order.market !== state.market.market && order.market);
  write(what, whatOf(order));
  write(ref, order.ref ?? "");
  const standing = isActive && cancelling.has(order.id) ? "cancelling …" : stateOf(order, state);
  write(status, order.isGone ? "" : standing);
  actions.hidden = !state.mayTrade;
  actions.classList.toggle("idle", !isActive); // invisible, but keeps the row's height
  amendButton.hidden = order.state === "waiting";
  amendButton.ariaLabel = `Amend ${numberOf(order)}`;
  cancelButton.ariaLabel = `Cancel ${numberOf(order)}`;
}

async function cancel(id) {
  if (cancelling.has(id)) return;
  cancelling.add(id);
  await attempt(() => cancelOrder(id), id);
  cancelling.delete(id);
}

async function attempt(cancellation, id) {
  failure = null;
  redraw();
  try {
    const { refused } = await cancellation();
    const hasFailed = refused && refused !== "already-cancelled";
    failure = hasFailed ? { text: `Not cancelled: ${REASONS[refused] ?? refused}.` } : null;
  } catch (error) {
    failure = { text: `Cancellation failed: ${error.message}`, error, id };
  }
  state.account.orders.refresh();
  redraw();
}
