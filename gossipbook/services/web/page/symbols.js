// The markets of the chosen family: links to its overview and to its active symbols, or its open and
// newly closed slots, and a field for any other.

import { Resource } from "./account.js";
import { get } from "./api.js";
import { grouped } from "./decimals.js";
import { $, fill, make, moment, write, writeLink } from "./elements.js";
import { closedSlots, closeOf, findMarket, listedOf, MAX_SYMBOL_LENGTH, suffixOf } from "./families.js";

const SHOWN = 200;
const CLOSED_IN_OVERVIEW = 5; // a slot's own row has room for one
const PAUSE_PER_SYMBOL_MS = 1; // the peer sorts all active symbols for each request
const form = $("#symbols form");

let state, listing;
let refusal = "";

export function setUpSymbols(pageState, redraw, chooseMarket) {
  state = pageState;
  listing = new Resource(load, redraw);
  form.oninput = () => {
    refusal = "";
    redraw();
  };
  form.onsubmit = (event) => {
    event.preventDefault();
    const family = listedOf(state.market);
    const prefix = family.market.slice(0, -1);
    const typed = form.suffix.value.trim();
    const symbol = typed.startsWith(prefix) ? typed : prefix + typed;
    const isKnown = !!findMarket(state.peer.markets, symbol);
    refusal = isKnown ? "" : howToName(family);
    if (isKnown) {
      form.reset();
      form.suffix.blur(); // so that B and S start an order
      chooseMarket(symbol);
    }
    redraw();
  };
}

export function refreshSymbols() {
  const family = listedOf(state.market);
  if (!family?.family) return;
  const { value } = listing;
  if (value?.market !== family.market || Date.now() >= value.nextAt) listing.refresh();
}

export function drawSymbols({ market, whole }) {
  const family = listedOf(market);
  $("#symbols").hidden = !family?.family;
  if (!family?.family) return;
  const found = listing.value?.market === family.market ? listing.value : null;
  const { symbols = [], active = [], count = 0 } = found ?? {};
  const closed = closedSlots(family, market.parent ? 1 : CLOSED_IN_OVERVIEW);
  const shown = [...new Set([...closed, ...symbols])];
  if (market.parent && !shown.includes(market.market)) shown.unshift(market.market);
  if (family.every_s) shown.sort();
  const show = ({ firstChild: link }, symbol) => {
    writeLink(link, symbol, labelOf(symbol, family));
    link.ariaCurrent = symbol === market.market ? "page" : null;
    link.className = active.includes(symbol) ? "active" : "";
    link.title = link.className ? `${symbol} has open orders` : symbol;
  };
  const create = () => make("li", {}, make("a"));
  fill($("#symbols ul"), [family.market, ...shown], { key: (symbol) => symbol, create, show });
  write($("#symbols h2"), family.every_s ? "Slots, by close" : "Active symbols");
  form.suffix.placeholder = family.every_s ? "Other slot, in UTC" : "New symbol";
  const traded = [...(whole?.trades.values() ?? [])].map((trade) => trade.market);
  const twin = [...active, ...traded].find((symbol) => looksLike(symbol, market.market));
  writeLink($("#twin"), twin, twin && `Did you mean ${suffixOf(twin)}? It has a book of its own.`);
  const none = family.every_s ? "No slot is open." : "No symbol has an open order.";
  const more = count > SHOWN ? `The first ${SHOWN} of ${grouped(String(count))}.` : "";
  write($("#symbols .hint"), found && !symbols.length ? none : more);
  write($("#symbols .error"), refusal);
}

async function load() {
  const { market, family, every_s } = listedOf(state.market);
  if (!family) return null;
  const query = { market, limit: SHOWN };
  const active = await get("symbols", query);
  const shown = every_s ? await get("symbols", { ...query, open: true }) : active;
  const nextAt = Date.now() + active.count * PAUSE_PER_SYMBOL_MS;
  return { ...shown, active: active.symbols, nextAt };
}

// A slot is shown by its close in the reader's time, like all other times on the page.
function labelOf(symbol, { market, every_s, next_slot, state }) {
  if (symbol === market) return "Overview";
  if (!every_s) return suffixOf(symbol);
  const close = moment(closeOf(suffixOf(symbol))).replace(/:00$/, "");
  if (symbol === next_slot) return `${close} ${state === "open" ? "current" : "first"}`;
  return !next_slot || symbol < next_slot ? `${close} closed` : close;
}

// Return whether two symbols differ, but only in case, hyphens or underscores.
function looksLike(first, second) {
  const fold = (symbol) => symbol.toLowerCase().replace(/[-_]/g, "");
  return first !== second && fold(first) === fold(second);
}

function howToName({ market, every_s, next_slot }) {
  if (every_s) return `Name a slot by its close in UTC${next_slot ? `, as in ${next_slot}` : ""}.`;
  const longest = MAX_SYMBOL_LENGTH - market.slice(0, -1).length;
  return `Give 1 to ${longest} ASCII letters, digits or marks, without spaces, / or *.`;
}
