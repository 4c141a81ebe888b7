// A market maker that keeps an exact position through crashes. Node.js 26 or newer, no packages.
//
// In each round it reads its new final fills, computes a bid and an ask around --price, and updates
// its open orders to match in one batch. It keeps no order state, so a round also recovers from a
// crash, a lost response or a rolled-back trade. Give it a dedicated key: it cancels all other
// orders of that key in its market. Ctrl-C cancels the quotes and exits.

import fs from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import { Api, Unavailable } from "./api.mjs";
import { format, parse, roundDown, roundUp } from "./decimal.mjs";
import { State } from "./state.mjs";

const USAGE = `usage: node main.mjs --url http://127.0.0.1:8080 --token-file peer.db.token --state FOLDER
           --market TEA --price 10 --spread 0.1 --size 5 --limit 50 [--pause-ms 500]`;
const QUOTE_LIFETIME_S = 60; // so that the quotes expire if the bot crashes

const options = readOptions();
const { market } = options;
const [price, spread, size, limit] = ["price", "spread", "size", "limit"].map(positiveOption);
const api = new Api(options.url, fs.readFileSync(options["token-file"], "utf8").trim());
const state = new State(options.state);

let isStopping = false;
for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => (isStopping = true));

while (!isStopping) {
  try {
    await runRound();
  } catch (error) {
    if (!(error instanceof Unavailable)) throw error;
    console.error(`will try again: ${error.message}`);
  }
  await sleep(Number(options["pause-ms"]));
}
await api.request("DELETE", "orders", { query: { market } });
await openAccount(await api.get("peer"));
await readFills(); // fills that become final later are read at the next start

async function runRound() {
  const peer = await api.get("peer");
  if (!peer.caught_up) return; // its list of our open orders may be incomplete
  await openAccount(peer);
  const exposure = await api.get("exposure", { market }); // first, so that no fill is in neither
  await readFills();
  const terms = await api.get("market", { market }); // each round, since a listing changes them
  const mayQuote = terms.state === "open" && !peer.stall; // in a stall, no fill would arrive
  const wanted = mayQuote ? quotes(parse(terms.tick_size), parse(terms.lot_size)) : [];
  await requote(wanted, exposure, peer.last_client_id);
}

async function openAccount(peer) {
  const account = `${market} of ${peer.peer_id} in ${peer.network}`;
  if (!state.account) state.begin(account, await api.get("position", { market, final: true }));
  if (state.account !== account) {
    throw new Error(`${options.state} is for ${state.account}; use another folder for ${account}`);
  }
}

async function readFills() {
  for (;;) {
    const page = await api.get("fills", { market, since: state.cursor });
    state.addPage(page);
    if (!page.fills.length) return;
    console.log(`position ${format(state.quantity)}, cash ${format(state.cash)}`);
  }
}

/** The strategy: lower both prices when long, raise them when short, and stop at the limit. */
function quotes(tick, lot) {
  const middle = price - (spread * state.quantity) / limit;
  // biome-ignore lint/complexity/useMathMinMax: Math.min rejects BigInt
  const atMost = (room) => roundDown(room < size ? room : size, lot);
  const bid = roundDown(middle - spread / 2n, tick);
  const ask = roundUp(middle + spread / 2n, tick);
  return [
    { side: "buy", price: bid, quantity: atMost(limit - state.quantity) },
    { side: "sell", price: ask, quantity: atMost(limit + state.quantity) },
  ].filter((quote) => quote.price > 0n && quote.quantity > 0n);
}

/** Cancels and places in one entry. An order that already matches keeps its time priority. */
async function requote(wanted, exposure, lastClientId) {
  const open = await api.get("orders", { market });
  const kept = wanted.map((quote) => open.find((order) => matches(order, quote)));
  const commands = [
    ...open.filter((order) => !kept.includes(order)).map(({ id }) => ({ action: "cancel", id })),
    ...wanted.filter((quote, index) => !kept[index] && fits(quote, exposure)).map(placement),
  ].slice(0, 256); // the batch size limit; the next round does the rest
  if (!commands.length) return;
  const body = { commands, client_id: state.nextClientId(lastClientId) };
  const { orders } = await api.request("POST", "batch", { body });
  for (const order of orders.filter((order) => order.state === "rejected")) {
    console.error(`${order.side} at ${order.price} was rejected: ${order.reason}`);
  }
}

/** Whether the limit holds even if the old quotes fill before their cancels are final. */
function fits({ side, quantity }, exposure) {
  const held = side === "buy" ? state.quantity : -state.quantity;
  return held + parse(exposure[side]) + quantity <= limit;
}

function matches(order, quote) {
  const isSamePrice = parse(order.price) === quote.price; // as numbers: "10.00" may become "10.000"
  return order.side === quote.side && isSamePrice && parse(order.remaining) === quote.quantity;
}

function placement({ side, price, quantity }) {
  const order = { market, side, price: format(price), quantity: format(quantity) };
  return { action: "place", ...order, post_only: true, expires_s: QUOTE_LIFETIME_S };
}

function readOptions() {
  const required = ["url", "token-file", "state", "market", "price", "spread", "size", "limit"];
  const known = Object.fromEntries(required.map((name) => [name, { type: "string" }]));
  known["pause-ms"] = { type: "string", default: "500" };
  const { values } = parseArgs({ options: known });
  const missing = required.find((name) => !values[name]);
  if (missing) throw new Error(`--${missing} is missing\n${USAGE}`);
  return values;
}

function positiveOption(name) {
  const value = parse(options[name]);
  if (value <= 0n) throw new Error(`invalid --${name} ${options[name]}: give a number above 0`);
  return value;
}
