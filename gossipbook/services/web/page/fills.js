// Own fills in the chosen market: the newest final ones from the ledger, which include those of the
// member's earlier keys, and those from the stream. Without witnesses, the newest tentative ones
// replace the ledger's.

import { SHOWN_FILLS } from "./account.js";
import { downloadFills, downloadTentative } from "./download.js";
import { grouped } from "./decimals.js";
import { $, byTime, fill, make, moment, write } from "./elements.js";
import { nameOf } from "./peers.js";
import { fillsOf } from "./tentative_fills.js";

let download = { isRunning: false, market: null, problem: "" };

export function setUpFills(state, redraw) {
  $("#download").onclick = async () => {
    if (download.isRunning) return;
    const { market } = state.market;
    download = { isRunning: true, market, problem: "" };
    redraw();
    try {
      const save = state.peer.finality ? downloadFills : downloadTentative;
      download.problem = (await save(market, state.peer)).join(" ");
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
  const { value, error } = account.fills;
  const fetched = (value?.fills ?? []).filter(({ market }) => market === view.market);
  // Of two copies the later one wins. A tentative fill that was fetched may have changed since.
  const all = peer.finality
    ? [...streamed, ...fetched.map((fill) => ({ ...fill, final: true }))]
    : [...(error ? [] : fetched), ...streamed];
  const unique = new Map(all.map((fill) => [keyOf(fill), fill]));
  return [...unique.values()].reverse().sort(byTime);
}

export function drawFills({ peer, view, fills, account, mayTrade }) {
  const shown = fills.slice(0, SHOWN_FILLS);
  const missing = missingFills(account.fills, view);
  const isTentative = !!peer && !peer.finality;
  const { value } = account.fills;
  const lacksOlder = value?.market === view?.market && value?.isComplete === false;
  const show = (row, own) => showRow(row, own, isTentative ? "tentative" : "not final");
  fill($("#fills tbody"), shown, { key: keyOf, create: createRow, show });
  write($("#fills h2"), mayTrade ? "Your fills" : "Fills of this peer");
  $("#fills table").hidden = !shown.length;
  $("#fills .empty").hidden = !view || shown.length > 0 || !!missing || lacksOlder;
  $("#fills .legend").hidden = !isTentative;
  $("#fills .hint").hidden = !(lacksOlder || (isTentative && fills.length > shown.length));
  $("#download").hidden = !peer;
  $("#download").title = `All ${isTentative ? "tentative" : "final"} fills in this market`;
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

function keyOf({ trade_id, side }) {
  return `${trade_id} ${side}`;
}

function createRow() {
  const mark = [make("i", { className: "mark" }), make("span", { className: "unseen" })];
  return make("tr", {}, make("td"), make("td"), make("td"), make("td", {}, ...mark));
}

function showRow(row, own, wordForTentative) {
  const { side, quantity, price, counterparty, counterparty_name, time, final } = own;
  const [what, who, when, state] = row.children;
  row.className = final ? "final" : "";
  what.className = side;
  write(what, `${side === "buy" ? "bought" : "sold"} ${grouped(quantity)} at ${grouped(price)}`);
  write(who, nameOf({ name: counterparty_name, peer_id: counterparty }));
  who.title = `${who.textContent}\n${counterparty}`;
  write(when, moment(time));
  write(state.lastChild, final ? "final" : wordForTentative);
}
