// The banner that says what has happened to own orders: rolled-back trades, and new fills.

import { grouped } from "./decimals.js";
import { $, fill, make, moment, write } from "./elements.js";
import { keyOf } from "./new_fills.js";
import { numberOf } from "./order_text.js";
import { includes } from "./rollbacks.js";

const UNKNOWN_REASON = "the book changed while this page was not connected";

let shown = { trades: [], fills: [] };

export function setUpNews({ rollbacks, newFills }, redraw) {
  $("#dismiss").onclick = () => {
    rollbacks.dismiss(shown.trades);
    newFills.dismiss(shown.fills);
    redraw();
  };
}

export function drawNews({ rollbacks, newFills }) {
  shown = { trades: rollbacks.trades, fills: newFills.fills };
  const trades = shown.trades.toReversed();
  const fills = shown.fills.filter((fill) => !fill.price || !includes(trades, fill)).reverse();
  const undone = new Set(trades.flatMap(({ taker, maker }) => [taker, maker]));
  const late = fills.filter((fill) => fill.isAfterCancel);
  const others = fills.filter((fill) => !fill.isAfterCancel);
  const instead = others.filter(({ order }) => undone.has(order.id));
  const plain = others.filter(({ order }) => !undone.has(order.id));
  const lines = [
    ...trades.map((trade) => [`${trade.id} ${trade.price} ${trade.quantity}`, rollbackText(trade)]),
    ...instead.map((fill) => [keyOf(fill), `${numberOf(fill.order)} ${tradeText(fill)} instead`]),
    ...late.map((fill) => [keyOf(fill), lateCancelText(fill)]),
    ...plain.map((fill) => [keyOf(fill), `${numberOf(fill.order)} ${tradeText(fill)}`]),
  ];
  $("#news").hidden = !lines.length;
  $("#news").classList.toggle("bad", lines.length > plain.length);
  write($("#news h2"), heading(trades.length, late.length, others.length));
  fill($("#news ul"), lines, {
    key: ([key]) => key,
    create: () => make("li"),
    show: (item, [, text]) => write(item, text),
  });
}

// The heading names every kind of news, since the list may have to be scrolled.
function heading(rollbacks, lateCancels, fills) {
  const parts = [
    rollbacks && `${rollbacks === 1 ? "a trade" : `${rollbacks} trades`} rolled back`,
    lateCancels && "a cancellation came too late",
    fills && (fills === 1 ? "a new fill" : `${fills} new fills`),
  ];
  return parts.filter(Boolean).join(" · ");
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
