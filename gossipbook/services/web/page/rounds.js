// Rounds on the page: which market it shows, and the menu of markets.
//
// Markets whose symbols have the same letters form a series, such as MUG-1 and MUG-2. Its rounds are
// in the order of their listing. The prompt applies the same rules, in rounds.py.

import { $, make } from "./elements.js";
import { findMarket } from "./families.js";

const SHOWN_CLOSED_ROUNDS = 3; // of each series

// A selection is plain data, so that the browser's history can keep it across a reload.
// - `whenOver`: where to go once the market is over: "stay", "next round" or "any market".
// - `openAtEntry`: the markets that were open when the user came. They run alongside, not next.

// Select a market for the user, who stays there if it is over already.
export function choose(markets, chosen) {
  return {
    symbol: chosen.market,
    whenOver: isOver(chosen) ? "stay" : "next round",
    openAtEntry: markets.filter(isOpen).map(({ market }) => market),
  };
}

// Select the first market, unless it is over. If all are, wait in its latest round for any other.
export function begin(markets) {
  const running = isOver(markets[0]) ? firstRunning(markets) : markets[0];
  if (running) return choose(markets, running);
  return { ...choose(markets, seriesOf(markets, markets[0]).at(-1)), whenOver: "any market" };
}

// Return the selection after a change of the markets: the next round, if its market is over.
export function follow(markets, selection) {
  const { symbol, whenOver, openAtEntry } = selection;
  const current = findMarket(markets, symbol);
  if (!current) return begin(markets); // another network is served at this address now
  if (!isOver(current))
    return whenOver === "next round" ? selection : { ...selection, whenOver: "next round" };
  if (whenOver === "stay") return selection;
  if (current.parent) {
    const { ahead, next_slot } = current.parent; // slots that are open together run alongside
    return ahead === 1 && next_slot ? { ...selection, symbol: next_slot } : selection;
  }
  const rounds = seriesOf(markets, current);
  const later = rounds
    .slice(rounds.indexOf(current) + 1)
    .filter(({ market }) => !openAtEntry.includes(market));
  const running = firstRunning(whenOver === "next round" ? later : markets);
  return running ? { symbol: running.market, whenOver: "next round", openAtEntry } : selection;
}

// Return the listed market with the trades that came before this one's: the family of a slot, or the
// latest earlier round that is over.
export function predecessorOf(markets, market) {
  if (market.parent) return market.every_s ? market.parent : undefined;
  const rounds = seriesOf(markets, market).filter(({ family }) => !family);
  const place = rounds.findIndex((round) => round.market === market.market);
  return rounds.slice(0, place).findLast(isOver);
}

let menu = "";

// Old rounds go into a group at the end, newest first. The options are replaced only if they
// change, since that closes an open menu. A family's market has an option of its own, so that the
// family's option leads back to the overview.
export function drawMenu(markets, chosen) {
  const old = oldRounds(markets);
  const recent = markets.map(({ market }) => market).filter((listed) => !old.has(listed));
  if (chosen.parent) recent.splice(recent.indexOf(chosen.parent.market) + 1, 0, chosen.market);
  const wanted = JSON.stringify([recent, [...old]]);
  if (wanted !== menu) {
    menu = wanted;
    const options = (symbols) => [...symbols].map((listed) => new Option(listed));
    $("#market").replaceChildren(...options(recent));
    if (old.size) $("#market").append(make("optgroup", { label: "Earlier" }, ...options(old)));
  }
  $("#market").value = chosen.market;
}

// The symbols of the markets that are over, except the latest few of each series; newest first.
function oldRounds(markets) {
  const [counts, old] = [new Map(), new Set()];
  for (const closed of markets.filter(isOver).reverse()) {
    const letters = lettersOf(closed);
    counts.set(letters, (counts.get(letters) ?? 0) + 1);
    if (counts.get(letters) > SHOWN_CLOSED_ROUNDS) old.add(closed.market);
  }
  return old;
}

// The first market that is open, or else the first that will open.
function firstRunning(markets) {
  return markets.find(isOpen) ?? markets.find((market) => !isOver(market));
}

function seriesOf(markets, round) {
  const letters = lettersOf(round);
  return markets.filter((other) => lettersOf(other) === letters);
}

function lettersOf({ market }) {
  return market.replace(/\P{L}/gu, "");
}

// A market without funds and hours has no state.
function isOpen({ state = "open" }) {
  return state === "open";
}

function isOver({ state }) {
  return state === "closed" || state === "halted";
}
