// The banner that says what has happened to own orders: void commands, rolled-back trades, and new
// fills.

import { grouped } from "./decimals.js";
import { $, fill, make, moment, write } from "./elements.js";
import { recallList, rememberList } from "./memory.js";
import { keyOf } from "./new_fills.js";
import { numberOf } from "./order_text.js";
import { includes } from "./rollbacks.js";

const UNKNOWN_REASON = "the book changed while this page was not connected";

let shown = { voids: [], trades: [], fills: [] };

export function setUpNews(state, redraw) {
  const { rollbacks, newFills } = state;
  $("#dismiss").onclick = () => {
    const dismissed = recallList(state.peer, "void");
    rememberList(state.peer, "void", [...dismissed, ...shown.voids.map(voidKey)]);
    rollbacks.dismiss(shown.trades);
    newFills.dismiss(shown.fills);
    redraw();
  };
}

export function drawNews({ peer, rollbacks, newFills }) {
  const dismissed = new Set(recallList(peer, "void"));
  const voids = (peer?.void_commands ?? []).filter((command) => !dismissed.has(voidKey(command)));
  shown = { voids, trades: rollbacks.trades, fills: newFills.fills };
  const trades = shown.trades.toReversed();
  const fills = shown.fills.filter((fill) => !fill.price || !includes(trades, fill)).reverse();
  const undone = new Set(trades.flatMap(({ taker, maker }) => [taker, maker]));
  const late = fills.filter((fill) => fill.isAfterCancel);
  const others = fills.filter((fill) => !fill.isAfterCancel);
  const instead = others.filter(({ order }) => undone.has(order.id));
  const plain = others.filter(({ order }) => !undone.has(order.id));
  const lines = [
    ...new Map(voids.map((command) => [voidKey(command), voidText(command)])),
    ...trades.map((trade) => [`${trade.id} ${trade.price} ${trade.quantity}`, rollbackText(trade)]),
    ...instead.map((fill) => [keyOf(fill), `${numberOf(fill.order)} ${tradeText(fill)} instead`]),
    ...late.map((fill) => [keyOf(fill), lateCancelText(fill)]),
    ...plain.map((fill) => [keyOf(fill), `${numberOf(fill.order)} ${tradeText(fill)}`]),
  ];
  $("#news").hidden = !lines.length;
  $("#news").classList.toggle("bad", lines.length > plain.length);
  write($("#news h2"), heading(voids.length, trades.length, late.length, others.length));
  fill($("#news ul"), lines, {
    key: ([key]) => key,
    create: () => make("li"),
    show: (item, [, text]) => write(item, text),
  });
}

// The heading names every kind of news, since the list may have to be scrolled.
function heading(voids, rollbacks, lateCancels, fills) {
  const parts = [
    voids && "another copy has used your key, or it is closed",
    rollbacks && `${rollbacks === 1 ? "a trade" : `${rollbacks} trades`} rolled back`,
    lateCancels && "a cancellation came too late",
    fills && (fills === 1 ? "a new fill" : `${fills} new fills`),
  ];
  return parts.filter(Boolean).join(" · ");
}

function voidKey({ id, order, certain }) {
  return `void ${id} ${order} ${certain}`;
}

function voidText({ number, market, order, certain }) {
  const what = `Your ${order ? `change of #${order}` : `order #${number}`} in ${market}`;
  if (!certain) return `${what} may be void: check your orders and trades`;
  return order ? `${what} is void, so that order may still rest` : `${what} is void`;
}

function rollbackText({ own_side: side, quantity, market, price, time, why = UNKNOWN_REASON }) {
  const what = `${grouped(quantity)} ${market} at ${grouped(price)}`;
  return `You did not ${side} ${what} (${moment(time)}): ${why}`;
}

function lateCancelText(fill) {
  const number = numberOf(fill.order);
  return `Too late: a trade came before your cancellation of ${number}, which ${tradeText(fill)}`;
}

function tradeText({ order, quantity, price }) {
  const what = `${order.side === "buy" ? "bought" : "sold"} ${grouped(quantity)} ${order.market}`;
  return price ? `${what} at ${grouped(price)}` : what;
}
