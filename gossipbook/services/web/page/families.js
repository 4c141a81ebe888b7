// The market that a symbol names: a listed one, or one of a family. The peer's status has only the
// listed ones, so the others are derived here, by the rules of gossipbook/genesis/family.py.

export const MAX_SYMBOL_LENGTH = 32;
const SUFFIX = /^[!-)+-.0-~]+$/;

const indexes = new WeakMap(); // the listed markets of a status, by symbol

// Return the market with this symbol, or undefined. One of a family has that family in `parent`.
export function findMarket(markets, symbol) {
  if (!symbol) return undefined;
  if (!indexes.has(markets))
    indexes.set(markets, new Map(markets.map((listed) => [listed.market, listed])));
  const index = indexes.get(markets);
  if (index.has(symbol)) return index.get(symbol);
  const suffix = suffixOf(symbol);
  const parent = index.get(symbol.replace(/[^/]*$/, "*"));
  if (!parent?.family || !SUFFIX.test(suffix) || symbol.length > MAX_SYMBOL_LENGTH)
    return undefined;
  const market = { ...parent, market: symbol, family: false, parent };
  return parent.every_s ? withHours(market, suffix) : market;
}

// Return the listed market that has this one's orders and trades: its family, or itself.
export function listedOf(market) {
  return market?.parent ?? market;
}

export function listedSymbol(markets, symbol) {
  return listedOf(findMarket(markets, symbol))?.market;
}

export function suffixOf(symbol) {
  return symbol.split("/").at(-1);
}

// Different items cannot be added. With witnesses, peers keep accounts only in slots with funds.
export function hasPosition(market, { finality }) {
  if (market.family) return !!market.every_s;
  return !market.parent || !finality || market.has_funds;
}

// Return the symbols of the `count` slots that have closed last, oldest first.
export function closedSlots({ market, every_s, next_slot, opens }, count) {
  if (!next_slot) return [];
  const next = suffixOf(next_slot);
  return Array.from({ length: count }, (_, index) => closeOf(next) - (count - index) * every_s * 1000)
    .filter((closes) => closes > (Date.parse(opens) || 0))
    .map((closes) => market.slice(0, -1) + new Date(closes).toISOString().slice(0, next.length));
}

// Return a slot with its own hours and state, or undefined unless the suffix names one. The state
// follows from the family's `next_slot`, since the browser's clock may be wrong.
function withHours(slot, suffix) {
  const { every_s, ahead, offset_s, next_slot, state } = slot;
  const closes = closeOf(suffix);
  if (closes % (every_s * 1000) !== offset_s * 1000) return undefined;
  const length = every_s % 60 || offset_s % 60 ? 19 : 16; // with or without seconds
  if (new Date(closes).toISOString().slice(0, length) !== suffix) return undefined;
  const hours = {
    opens: Math.max(closes - ahead * every_s * 1000, Date.parse(slot.opens) || 0),
    closes: Math.min(closes, Date.parse(slot.closes) || Infinity),
  };
  if (!next_slot) return { ...slot, ...hours }; // the whole family is over
  const later = (closes - closeOf(suffixOf(next_slot))) / (every_s * 1000);
  return { ...slot, ...hours, state: later < 0 ? "closed" : later < ahead ? state : "pre-open" };
}

export function closeOf(suffix) {
  return Date.parse(`${suffix}Z`);
}
