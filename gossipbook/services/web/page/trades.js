// The newest trades: pale with a ring while they may be rolled back, solid with a dot when final.
// Without witnesses all are tentative, so all have the ring, and none is pale.

import { grouped } from "./decimals.js";
import { $, byTime, clock, fill, make, write } from "./elements.js";

const SHOWN = 80;

export function drawTrades({ peer, view, rollbacks }) {
  const own = rollbacks.trades.filter(({ market }) => market === view?.market);
  const struck = [...own, ...(view?.justRolledBack() ?? [])].map((trade) => ({
    ...trade,
    id: `${trade.id} ${trade.quantity}`, // a replay may have given its id to another trade
    rolledBack: true,
  }));
  const trades = [...struck, ...(view?.newestTrades() ?? [])].sort(byTime).slice(0, SHOWN);
  const show = (row, trade) => showTrade(row, trade, peer);
  fill($("#trades tbody"), trades, { key: ({ id }) => id, create: createTrade, show });
  $("#finality-legend").hidden = !peer?.finality;
  $("#tentative-legend").hidden = !peer || !!peer.finality;
  $("#trades table").hidden = !trades.length;
  $("#trades .empty").hidden = !view || trades.length > 0;
}

function createTrade() {
  const state = make(
    "td",
    {},
    make("i", { className: "mark" }),
    make("span", { className: "unseen" }),
  );
  return make("tr", {}, make("td"), make("td"), make("td"), state);
}

function showTrade(row, trade, peer) {
  const { price, quantity, time, taker_side: side, own_side: own, final, rolledBack } = trade;
  const tentative = peer.finality ? "may be rolled back" : "tentative";
  const standing = rolledBack ? "rolled back" : final ? "final" : tentative;
  const title = { buy: "You bought, ", sell: "You sold, " }[own] ?? "";
  if (row.shown === trade && row.title === title + standing) return;
  row.shown = trade;
  row.title = title + standing;
  row.className = `${own ? "own " : ""}${rolledBack ? "rolled-back" : final ? "final" : ""}`;
  const [priceCell, quantityCell, timeCell, stateCell] = row.children;
  priceCell.className = side;
  write(priceCell, grouped(price));
  write(quantityCell, grouped(quantity));
  write(timeCell, rolledBack ? "rolled back" : clock(time));
  write(stateCell.lastChild, row.title);
}
