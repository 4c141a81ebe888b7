// Own trades that were rolled back. They stay on the page until the user dismisses them.
//
// The browser stores them, and the own trades that are still tentative. So a rollback is also found
// if it happened while the page was closed or disconnected.

import { LEDGER_TIMEOUT_MS } from "./account.js";
import { get, MAX_TRADES } from "./api.js";
import { compare } from "./decimals.js";
import { listedSymbol } from "./families.js";
import { recallList, rememberList } from "./memory.js";

export class Rollbacks {
  #state;
  #redraw;
  #missing = new Map(); // by market: the tentative trades that its latest snapshot lacked
  #isChecking = false;

  constructor(state, redraw) {
    this.#state = state;
    this.#redraw = redraw;
  }

  get trades() {
    return this.#load("rolled back");
  }

  // The markets in which an own trade may still be rolled back.
  marketsAtRisk() {
    return this.#load("tentative").map(({ market }) => market);
  }

  // Apply a snapshot or change of any listed market or family.
  follow({ type, market, trades = [], busted = [], reasons = [], final = [] }) {
    const own = trades.filter((trade) => trade.own_side);
    if (type === "change" && !own.length && !busted.length && !final.length) return;
    const isHere = (trade) => listedSymbol(this.#state.peer.markets, trade.market) === market;
    const watched = this.#load("tentative").filter(isHere);
    // A replay can keep a trade's id and change its quantity, which rolls the old one back.
    const replaced = new Set([...busted, ...own.map(({ id }) => id)]);
    const gone = watched.filter((trade) => replaced.has(trade.id) && !includes(own, trade));
    const texts = new Map(reasons.map(({ id, text }) => [id, text]));
    this.#rollBack(gone.map((trade) => ({ ...trade, why: texts.get(trade.id) })));
    this.#drop("rolled back", own);
    const ended = new Set([...replaced, ...final]);
    this.#save("tentative", [
      ...this.#load("tentative").filter(({ id }) => !ended.has(id)),
      ...own.filter((trade) => !trade.final && !final.includes(trade.id)),
    ]);
    if (type !== "change")
      this.#missing.set(
        market,
        watched.filter(({ id }) => !ended.has(id)),
      );
  }

  // Watch own trades that were fetched, since they may be older than all that the stream has sent.
  watch(trades) {
    const watched = this.#load("tentative");
    const ids = new Set(watched.map(({ id }) => id));
    const added = trades.filter((trade) => !ids.has(trade.id) && !includes(this.trades, trade));
    if (added.length) this.#save("tentative", [...added, ...watched]);
  }

  // Check whether the trades missing from a snapshot were rolled back, or are only too old for it.
  async checkMissing() {
    if (this.#isChecking || !this.#state.peer.caught_up) return;
    this.#isChecking = true;
    for (const [market, missing] of this.#missing) {
      this.#missing.delete(market);
      // After a failure they stay tentative, and are checked again after the next snapshot.
      if (missing.length) await this.#check(market, missing).catch(() => {});
    }
    this.#isChecking = false;
  }

  dismiss(trades) {
    this.#drop("rolled back", trades);
  }

  // The newest trades are read before the ledger, so that none moves between the two unseen.
  async #check(market, missing) {
    const newest = await get("trades", { market, own: true, last: MAX_TRADES });
    const hasAllTentative = newest.length < MAX_TRADES || newest[0].final;
    for (const trade of missing) {
      const found = newest.find((other) => isSame(other, trade));
      if (found && !found.final) continue;
      const isGone = !found && hasAllTentative && !(await this.#isInLedger(trade));
      if (isGone && includes(this.#load("tentative"), trade)) this.#rollBack([trade]);
      this.#drop("tentative", [trade]);
    }
    this.#redraw();
  }

  async #isInLedger(trade) {
    if (!this.#state.peer.finality) return false;
    const before = new Date(Date.parse(trade.time) + 1).toISOString();
    const query = { market: trade.market, after: trade.time, before };
    const { fills } = await get("fills", query, LEDGER_TIMEOUT_MS);
    return fills.some((fill) => isSame({ ...fill, id: fill.trade_id }, trade));
  }

  #rollBack(trades) {
    const known = this.trades;
    this.#save("rolled back", [...known, ...trades.filter((trade) => !includes(known, trade))]);
  }

  #drop(list, trades) {
    const kept = this.#load(list).filter((trade) => !includes(trades, trade));
    this.#save(list, kept);
  }

  #load(list) {
    return recallList(this.#state.peer, list);
  }

  #save(list, trades) {
    rememberList(this.#state.peer, list, trades);
  }
}

export function includes(trades, trade) {
  return trades.some((other) => isSame(other, trade));
}

function isSame(first, second) {
  return (
    first.id === second.id &&
    compare(first.price, second.price) === 0 &&
    compare(first.quantity, second.quantity) === 0
  );
}
