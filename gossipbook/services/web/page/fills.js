// Own fills in the chosen market: the newest final ones from the ledger, and those from the stream.

import { SHOWN_FILLS } from "./account.js";
import { downloadFills } from "./csv.js";
import { grouped } from "./decimals.js";
import { $, byTime, fill, make, moment, write } from "./elements.js";
import { nameOf } from "./peers.js";

let download = { isRunning: false, error: null };

export function setUpFills(state, redraw) {
  $("#download").onclick = async () => {
    if (download.isRunning) return;
    download = { isRunning: true, error: null };
    redraw();
    try {
      await downloadFills(state.market.market);
    } catch (error) {
      download.error = `Nothing was downloaded: ${error.message}`;
    }
    download.isRunning = false;
    redraw();
  };
}

// Return the known fills, newest first. A self-trade yields two fills.
export function ownFills({ peer, view, account }) {
  if (!view) return [];
  const streamed = [...view.ownTrades.values()].flatMap((trade) => fillsOf(trade, peer));
  const final = (account.fills.value ?? [])
    .filter(({ market }) => market === view.market)
    .map((fill) => ({ ...fill, final: true }));
  const unique = new Map([...streamed, ...final].map((fill) => [keyOf(fill), fill]));
  return [...unique.values()].reverse().sort(byTime);
}

export function drawFills({ peer, view, fills, account, mayTrade }) {
  const shown = fills.slice(0, SHOWN_FILLS);
  fill($("#fills tbody"), shown, { key: keyOf, create: createRow, show: showRow });
  write($("#fills h2"), mayTrade ? "Your fills" : "Fills of this peer");
  $("#fills table").hidden = !shown.length;
  $("#fills .empty").hidden = !view || shown.length > 0 || !!account.fills.error;
  $("#download").hidden = !peer?.finality; // without witnesses there is no ledger
  write($("#download"), download.isRunning ? "Downloading …" : "Download CSV");
  const unread = account.fills.error && `Older fills are missing: ${account.fills.error.message}`;
  write($("#fills .error"), download.error ?? unread ?? "");
}

function fillsOf({ id, taker, maker, taker_side, ...trade }, peer) {
  const parts = [
    [taker, maker, taker_side],
    [maker, taker, taker_side === "buy" ? "sell" : "buy"],
  ];
  return parts
    .filter(([own]) => authorOf(own) === peer.peer_id)
    .map(([order_id, other, side]) => {
      const counterparty = authorOf(other);
      const linked = [peer, ...peer.links].find(({ peer_id }) => peer_id === counterparty);
      const counterparty_name = trade.counterparty_name ?? linked?.name;
      return { ...trade, trade_id: id, order_id, side, counterparty, counterparty_name };
    });
}

// An order's id is market/author/seq/index, and a market's symbol may contain slashes.
function authorOf(orderId) {
  return orderId.split("/").at(-3);
}

function keyOf({ trade_id, side }) {
  return `${trade_id} ${side}`;
}

function createRow() {
  const mark = [make("i", { className: "mark" }), make("span", { className: "unseen" })];
  return make("tr", {}, make("td"), make("td"), make("td"), make("td", {}, ...mark));
}

function showRow(row, { side, quantity, price, counterparty, counterparty_name, time, final }) {
  const [what, who, when, state] = row.children;
  row.className = final ? "final" : "";
  what.className = side;
  write(what, `${side === "buy" ? "bought" : "sold"} ${grouped(quantity)} at ${grouped(price)}`);
  write(who, nameOf({ name: counterparty_name, peer_id: counterparty }));
  who.title = `${who.textContent}\n${counterparty}`;
  write(when, moment(time));
  write(state.lastChild, final ? "final" : "not final");
}
