// Own fills in the chosen market: the newest final ones from the ledger, which include those of the
// member's earlier keys, and those from the stream.

import { SHOWN_FILLS } from "./account.js";
import { downloadFills } from "./download.js";
import { grouped } from "./decimals.js";
import { $, byTime, fill, make, moment, write } from "./elements.js";
import { nameOf } from "./peers.js";

let download = { isRunning: false, market: null, problem: "" };

export function setUpFills(state, redraw) {
  $("#download").onclick = async () => {
    if (download.isRunning) return;
    const { market } = state.market;
    download = { isRunning: true, market, problem: "" };
    redraw();
    try {
      download.problem = (await downloadFills(market, state.peer.peer_id)).join(" ");
    } catch (error) {
      download.problem = `Nothing was downloaded: ${error.message}`;
    }
    download.isRunning = false;
    redraw();
  };
}

// Return the known fills, newest first. A self-trade yields two fills.
export function ownFills({ peer, view, account }) {
  if (!view) return [];
  const streamed = [...view.ownTrades.values()].flatMap((trade) => fillsOf(trade, peer));
  const final = (account.fills.value?.fills ?? [])
    .filter(({ market }) => market === view.market)
    .map((fill) => ({ ...fill, final: true }));
  const unique = new Map([...streamed, ...final].map((fill) => [keyOf(fill), fill]));
  return [...unique.values()].reverse().sort(byTime);
}

export function drawFills({ peer, view, fills, account, mayTrade }) {
  const shown = fills.slice(0, SHOWN_FILLS);
  const missing = missingFills(account.fills, view);
  fill($("#fills tbody"), shown, { key: keyOf, create: createRow, show: showRow });
  write($("#fills h2"), mayTrade ? "Your fills" : "Fills of this peer");
  $("#fills table").hidden = !shown.length;
  $("#fills .empty").hidden = !view || shown.length > 0 || !!missing;
  $("#download").hidden = !peer?.finality; // without witnesses there is no ledger
  write($("#download"), download.isRunning ? "Downloading …" : "Download CSV");
  const problem = download.market === view?.market && download.problem;
  write($("#fills .error"), problem || missing);
}

// Return a sentence about the fills that could not be read, or "".
function missingFills({ value, error }, view) {
  if (error) return `Older fills are missing: ${error.message}`;
  if (!value?.missing_before || value.market !== view?.market) return "";
  return `Older fills may be missing: trades before number ${value.missing_before} are gone.`;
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
