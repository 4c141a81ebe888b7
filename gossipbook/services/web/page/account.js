// Account data that the stream does not carry, and that is fetched instead: the position in the
// chosen market, the older fills in it or its family, and the open orders of all markets.

import { get } from "./api.js";
import { hasPosition, listedOf } from "./families.js";
import { noteNumbers } from "./order_text.js";
import { readTentative } from "./tentative_fills.js";

const PAUSE_MS = 250; // between two requests, however busy the market is
const RETRY_MS = 2000;
export const LEDGER_TIMEOUT_MS = 120_000; // the peer may have to fetch pruned blocks first
export const SHOWN_FILLS = 50;

// The latest response to a request. At most one is in flight, and a failed one is repeated.
export class Resource {
  value = null;
  error = null;
  #isStale = false;
  #isLoading = false;

  constructor(load, redraw) {
    Object.assign(this, { load, redraw });
  }

  async refresh() {
    this.#isStale = true;
    if (this.#isLoading) return;
    this.#isLoading = true;
    while (this.#isStale) {
      this.#isStale = false;
      try {
        this.value = await this.load();
        this.error = null;
      } catch (error) {
        this.error = error;
        this.#isStale ||= error.status === 0 || error.status === 503;
      }
      this.redraw();
      await new Promise((resume) => setTimeout(resume, this.error ? RETRY_MS : PAUSE_MS));
    }
    this.#isLoading = false;
  }
}

export class Account {
  #state;

  constructor(state, redraw) {
    this.#state = state;
    this.position = new Resource(() => this.#loadPosition(), redraw);
    this.orders = new Resource(() => this.#loadOrders(), redraw);
    this.fills = new Resource(() => this.#loadFills(), redraw);
  }

  // Whether the peer has yet to learn what its key has done, so that "none" is no fact.
  get mayBeIncomplete() {
    const { peer } = this.#state;
    if (!peer || peer.awaits_history || (!peer.caught_up && peer.links.length > 0)) return true;
    return [this.position, this.orders, this.fills].some(({ error }) => error?.isUnknown);
  }

  refresh() {
    this.position.refresh();
    this.fills.refresh();
  }

  // Refresh what a message about the chosen market or family makes stale, before the view has it.
  follow({ type, trades = [], busted = [], final = [] }) {
    const isOwn = (id) => this.#state.whole?.ownTrades.has(id);
    const own = trades.filter((trade) => trade.own_side);
    const isSnapshot = type !== "change";
    if (isSnapshot || own.length || busted.length) this.position.refresh();
    const areFillsStale = this.#state.peer.finality
      ? own.some((trade) => trade.final) || final.some(isOwn)
      : own.length || busted.length;
    if (isSnapshot || areFillsStale) this.fills.refresh();
  }

  #loadPosition() {
    const { peer, market } = this.#state;
    return hasPosition(market, peer) ? get("position", { market: market.market }) : null;
  }

  async #loadOrders() {
    const orders = await get("orders");
    noteNumbers(orders);
    this.#state.newFills.watch(orders);
    return orders;
  }

  async #loadFills() {
    const { peer } = this.#state;
    const market = listedOf(this.#state.market);
    if (!peer.finality) return this.#loadTentative(market);
    const query = { market: market.market, member: peer.peer_id, last: SHOWN_FILLS };
    return { market: market.market, ...(await get("fills", query, LEDGER_TIMEOUT_MS)) };
  }

  async #loadTentative(market) {
    const tentative = await readTentative(market, this.#state.peer, SHOWN_FILLS);
    this.#state.rollbacks.watch(tentative.trades);
    return { market: market.market, ...tentative };
  }
}
