// The markets of the chosen family: links to its active symbols or open slots, and a field for any
// other.

import { Resource } from "./account.js";
import { get } from "./api.js";
import { grouped } from "./decimals.js";
import { $, fill, make, write } from "./elements.js";
import { findMarket, listedOf, MAX_SYMBOL_LENGTH, suffixOf } from "./families.js";

const SHOWN = 200;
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

export function drawSymbols({ market }) {
  const family = listedOf(market);
  $("#symbols").hidden = !family?.family;
  if (!family?.family) return;
  const found = listing.value?.market === family.market ? listing.value : null;
  const { symbols = [], active = [], count = 0 } = found ?? {};
  const isUnlisted = market.parent && !symbols.includes(market.market);
  const show = ({ firstChild: link }, symbol) => {
    link.ariaCurrent = symbol === market.market ? "page" : null;
    link.className = active.includes(symbol) ? "active" : "";
    link.title = link.className ? `${symbol} has open orders` : symbol;
  };
  const shown = isUnlisted ? [market.market, ...symbols] : symbols;
  fill($("#symbols ul"), shown, { key: (symbol) => symbol, create: createLink, show });
  write($("#symbols h2"), family.every_s ? "Slots, by close in UTC" : "Active symbols");
  form.suffix.placeholder = family.every_s ? "Other slot" : "New symbol";
  const none = family.every_s ? "No slot is open." : "No symbol has an open order.";
  const more = count > SHOWN ? `The first ${SHOWN} of ${grouped(String(count))}.` : "";
  write($("#symbols .hint"), found && !shown.length ? none : more);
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

function createLink(symbol) {
  const href = `#${new URLSearchParams({ market: symbol })}`;
  return make("li", {}, make("a", { href }, suffixOf(symbol)));
}

function howToName({ market, every_s, next_slot }) {
  if (every_s) return `Name a slot by its close in UTC${next_slot ? `, as in ${next_slot}` : ""}.`;
  const longest = MAX_SYMBOL_LENGTH - market.slice(0, -1).length;
  return `Give 1 to ${longest} ASCII letters, digits or marks, without spaces, / or *.`;
}
