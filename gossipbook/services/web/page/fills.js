// Own fills in the chosen market, or in all of its family: the newest final ones from the ledger,
// which include those of the member's earlier keys, and those from the stream. Without witnesses,
// the newest tentative ones replace the ledger's.

import { SHOWN_FILLS } from "./account.js";
import { downloadFills, downloadTentative, holds } from "./download.js";
import { grouped } from "./decimals.js";
import { $, byTime, fill, make, makeRef, moment, write, writeLink } from "./elements.js";
import { listedOf } from "./families.js";
import { writeName } from "./names.js";
import { fillsOf } from "./tentative_fills.js";

let download = { isRunning: false, market: null, warnings: [], error: null };

export function setUpFills(state, redraw) {
  $("#download").onclick = async () => {
    if (download.isRunning) return;
    const listed = listedOf(state.market);
    download = { isRunning: true, market: listed.market, warnings: [], error: null };
    redraw();
    try {
      const save = state.peer.finality ? downloadFills : downloadTentative;
      download.warnings = await save(listed, state.peer);
    } catch (error) {
      download.error = error;
    }
    download.isRunning = false;
    redraw();
  };
}

// Drop the warnings of the latest download that a new status of the peer has outdated.
export function followPeer(peer) {
  download.warnings = download.warnings.filter((warning) => holds(warning, peer));
}

// Return the known fills, newest first. A self-trade yields two fills.
export function ownFills({ peer, whole, account }) {
  if (!whole) return [];
  const streamed = [...whole.ownTrades.values()].flatMap((trade) => fillsOf(trade, peer));
  const { value, error } = account.fills;
  const fetched = value?.market === whole.market ? value.fills : [];
  // Of two copies the later one wins. A tentative fill that was fetched may have changed since.
  const all = peer.finality
    ? [...streamed, ...fetched.map((fill) => ({ ...fill, final: true }))]
    : [...(error ? [] : fetched), ...streamed];
  const unique = new Map(all.map((fill) => [keyOf(fill), fill]));
  return [...unique.values()].reverse().sort(byTime);
}

export function drawFills({ peer, market, whole, fills, account, mayTrade }) {
  const shown = fills.slice(0, SHOWN_FILLS);
  const isAwaited = account.fills.error?.status === 503; // the request is being repeated
  const missing = isAwaited && !shown.length ? "" : missingFills(account.fills, whole);
  const isTentative = !!peer && !peer.finality;
  const { value } = account.fills;
  const lacksOlder = value?.market === whole?.market && value?.isComplete === false;
  const kind = listedOf(market)?.family ? "family" : "market";
  const show = (row, own) => showRow(row, own, peer, market);
  fill($("#fills tbody"), shown, { key: keyOf, create: createRow, show });
  write($("#fills h2"), mayTrade ? "Your fills" : "Fills of this peer");
  $("#fills table").hidden = !shown.length;
  $("#fills .empty").hidden = !whole || shown.length > 0 || !!missing || lacksOlder;
  const isKnown = !isAwaited && !account.mayBeIncomplete;
  write($("#fills .empty"), isKnown ? `None in this ${kind}` : "Not known yet");
  $("#fills .legend").hidden = !isTentative;
  $("#fills .hint").hidden = !(lacksOlder || (isTentative && fills.length > shown.length));
  $("#download").hidden = !peer;
  $("#download").title = `All ${isTentative ? "tentative" : "final"} fills in this ${kind}`;
  write($("#download"), download.isRunning ? "Downloading …" : "Download CSV");
  const problem = download.market === whole?.market && downloadProblem();
  write($("#fills .error"), problem || missing);
}

function downloadProblem() {
  const { warnings, error } = download;
  return error && !error.isOver ? `Nothing was downloaded: ${error.message}` : warnings.join(" ");
}

// Return a sentence about the fills that could not be read, or "".
function missingFills({ value, error }, whole) {
  if (error?.status === 503) return "Older fills are not known yet.";
  if (error) return `Older fills are missing: ${error.message}`;
  if (!value?.missing_before || value.market !== whole?.market) return "";
  return `Older fills may be missing: trades before number ${value.missing_before} are gone.`;
}

function keyOf({ trade_id, side }) {
  return `${trade_id} ${side}`;
}

function createRow() {
  const mark = [make("i", { className: "mark" }), make("span", { className: "unseen" })];
  const cells = [make("td"), make("td", {}, make("span")), make("td"), make("td", {}, ...mark)];
  const below = [make("a", { className: "market" }), makeRef(), makeRef()];
  return make("tr", {}, ...cells, ...below.map((line) => make("td", { className: "below" }, line)));
}

function showRow(row, own, peer, { market }) {
  const { side, quantity, price, counterparty, counterparty_name, time, final } = own;
  const [what, who, when, state] = row.children;
  const [symbol, ref, otherRef] = row.querySelectorAll(".below > *");
  row.className = final ? "final" : "";
  what.className = side;
  writeLink(symbol, own.market !== market && own.market);
  write(ref, own.ref ?? "");
  write(otherRef, own.other_ref ?? "");
  write(what, `${side === "buy" ? "bought" : "sold"} ${grouped(quantity)} at ${grouped(price)}`);
  const name = counterparty === peer.peer_id ? "you" : counterparty_name;
  writeName(who.firstChild, { name, peer_id: counterparty });
  who.title = `${who.firstChild.textContent}\n${counterparty}`;
  write(when, moment(time));
  const tentative = peer.finality ? "not final" : "tentative";
  write(state.lastChild, final ? "final" : tentative);
}
