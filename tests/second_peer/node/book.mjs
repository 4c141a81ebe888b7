// Matching and the book root: wire.md sections 4 and 12.
import { EMPTY, H, hex, join, max, merkle, min, pack, split, unhex, ZERO } from "./codec.mjs";
import { Family } from "./family.mjs";
import { keyOf, numberOf, tagOf } from "./logs.mjs";
import { BUY, CANCEL, commandsOf, FOK, GTC, identity, POST, REPLACE, SELL } from "./payload.mjs";

const [CANCELS_RESTING, CANCELS_INCOMING] = [1n, 2n]; // the bits of a self-trade policy
const [ACCEPTED, CANCELLED, KEPT, REQUEUED, REDUCED_TO_ZERO] = [0, 1, 2, 3, 4];
const [UNFILLABLE, WOULD_TRADE, NOT_EARLIER, WAS_FILLED, WAS_CANCELLED] = [16, 17, 18, 19, 20];
const [UNKNOWN, EXPIRED, CLOSED, NO_FUNDS, TOO_MANY, REPEATED] = [21, 22, 24, 25, 26, 27];
const [PATIENT, FAMILY] = [1n, 2n];
const HALTED = 1n;
const SUM_WIDTHS = [8, 8, 8, 16, 32, 16];

const reaches = (taker, maker) =>
  !taker.price || (taker.side === BUY ? maker.price <= taker.price : maker.price >= taker.price);
const crosses = (taker, maker) => taker.suffix === maker.suffix && reaches(taker, maker);
const canRest = (order) => order.tif === GTC || order.tif === POST;
const account = (amounts) => join(amounts.map((amount) => pack(BigInt.asUintN(256, amount), 32)));
const reserves = (order) => (order.side === BUY ? order.price * order.lots : order.lots);
const idOf = ({ author, seq, index }) => `${author}/${seq}/${index}`;
const sum = (list) => list.reduce((a, b) => a + b, 0n);

class Market {
  sides = [[], []]; // resting orders, best first
  orders = new Map(); // every accepted order
  alike = new Map(); // the commands that are no repeats, by their identity
  originals = new Map(); // of the orders that were rejected as repeats
  outcomes = [];
  trades = [];
  cancelledLots = 0n;
  nextTicket = 0;

  constructor([symbol, , , policy, opens, closes, funds = EMPTY, cap, kind, ...slotTerms]) {
    Object.assign(this, { symbol, policy, opens, closes, cap, hasFunds: funds.length > 0 });
    this.awaitsHalt = kind === PATIENT && closes !== HALTED;
    this.family = kind === FAMILY ? new Family(symbol, ...slotTerms) : null;
    this.hasSlotFunds = this.hasFunds && Boolean(this.family?.every);
    this.funds = new Map(
      split(funds, 48).map((row) => [
        hex(row.subarray(0, 32)),
        [row.readBigUInt64BE(32), row.readBigUInt64BE(40)],
      ]),
    );
  }

  apply(command, time) {
    for (const side of this.sides) {
      for (const order of side.filter((o) => o.expires <= time)) this.cancel(order);
    }
    const suffix = this.family ? command.suffix : "";
    this.outcomes.push({ command, outcome: this.decide({ ...command, suffix }, time) });
  }

  decide(command, time) {
    if (command.type !== CANCEL && command.call.clientId && this.isRepeat(command)) return REPEATED;
    const isAfterClose = this.closes && time >= this.closes;
    if (isAfterClose && this.awaitsHalt) return CLOSED;
    if ((time < this.opens || isAfterClose) && command.type !== CANCEL) return CLOSED;
    if (this.awaitsHalt && command.expires) return EXPIRED;
    if (this.family && command.type !== CANCEL && !this.takes(command, time)) return CLOSED;
    return command.type < CANCEL ? this.place(command, time) : this.change(command, time);
  }

  /** Whether a family takes this order or replace. Without witnesses, an open slot is kept. */
  takes(command, time) {
    const { type, suffix, expires } = command;
    if (!this.family.has(suffix)) return false;
    if (!this.family.every) return true;
    if (!this.family.isOpen(suffix, time)) return false;
    const close = this.family.closeOf(suffix);
    return type === REPLACE ? !(expires > close) : !canRest(command) || expires <= close;
  }

  isRepeat(command) {
    const name = identity(command, command.type === REPLACE && this.target(command));
    const alike = this.alike.get(name) ?? [];
    const earliest = (test) => alike.find(({ digest }) => test(digest));
    const plain = earliest((digest) => !digest);
    let candidates = [null, command.digest].map((wanted) => earliest((it) => it === wanted));
    if (command.digest === 0n) candidates = [plain];
    if (command.digest === null) candidates = [plain, earliest(Boolean)];
    const original = candidates.find((other) => other && tagOf(other.seq) !== tagOf(command.seq));
    if (!original) {
      this.alike.set(name, [...alike, command]);
      return false;
    }
    if (command.type !== REPLACE) this.originals.set(command.id, original);
    return true;
  }

  target({ author, targetSeq, targetIndex }) {
    const named = { author, seq: targetSeq, index: targetIndex };
    return this.originals.get(idOf(named)) ?? named;
  }

  place(order, time) {
    if (
      canRest(order) &&
      this.cap &&
      this.sides.flat().filter((o) => o.author === order.author).length >= this.cap
    )
      return TOO_MANY;
    if (this.hasFunds && this.needs(order) > this.available(order)) return NO_FUNDS;
    if (order.expires <= time) return EXPIRED;
    if (order.tif === POST && this.makers(order).length) return WOULD_TRADE;
    if (order.tif === FOK && this.fillable(order) < order.lots) return UNFILLABLE;
    if (this.closes && !this.awaitsHalt) {
      order.expires = min(order.expires ?? this.closes, this.closes);
    }
    this.orders.set(order.id, order);
    this.match(order);
    if (order.lots && canRest(order)) this.rest(order);
    else if (order.lots) this.cancel(order);
    return ACCEPTED;
  }

  change(command, time) {
    const { type, seq, index, price, lots, reduceBy, expires } = command;
    const target = this.target(command);
    const order = this.orders.get(idOf(target));
    if (!order) {
      const isBelow = target.seq < seq || (target.seq === seq && target.index < index);
      return !isBelow && [0n, tagOf(target.seq)].includes(tagOf(seq)) ? NOT_EARLIER : UNKNOWN;
    }
    if (!order.lots) return order.cancelled ? WAS_CANCELLED : WAS_FILLED;
    if (order.suffix !== command.suffix) return UNKNOWN;
    if (type !== REPLACE) return this.cancel(order, CANCELLED);
    const next = {
      ...order,
      price: price || order.price,
      lots: lots || max(order.lots - reduceBy, 0n),
    };
    if (expires) next.expires = min(expires, this.closes || expires);
    if (this.hasFunds && reserves(next) - reserves(order) > this.available(order)) return NO_FUNDS;
    if (expires <= time) return this.cancel(order, CANCELLED);
    if (!next.lots) return this.cancel(order, REDUCED_TO_ZERO);
    if (order.tif === POST && this.makers(next).length) return WOULD_TRADE;
    const keepsPlace = next.price === order.price && next.lots <= order.lots;
    Object.assign(order, next);
    if (keepsPlace) return KEPT;
    this.remove(order);
    this.match(order);
    if (order.lots) this.rest(order);
    return REQUEUED;
  }

  makers(taker) {
    return this.sides[1n - taker.side].filter((maker) => crosses(taker, maker));
  }

  fillable(taker) {
    let lots = 0n;
    for (const maker of this.makers(taker)) {
      if (!this.policy || maker.author !== taker.author) lots += maker.lots;
      else if (this.policy & CANCELS_INCOMING) break;
    }
    return lots;
  }

  match(taker) {
    for (const maker of this.makers(taker)) {
      if (!taker.lots) break;
      if (this.policy && maker.author === taker.author) {
        if (this.policy & CANCELS_RESTING) this.cancel(maker);
        if (this.policy & CANCELS_INCOMING) this.cancel(taker);
        continue;
      }
      const lots = min(taker.lots, maker.lots);
      this.trades.push({ taker, maker, price: maker.price, lots });
      for (const order of [taker, maker]) {
        const [cash, stock] = this.balance(order.author);
        const bought = order.side === BUY ? lots : -lots;
        if (!this.hasSlotFunds)
          this.funds.set(order.author, [cash - bought * maker.price, stock + bought]);
        order.lots -= lots;
      }
      if (!maker.lots) this.remove(maker);
    }
  }

  rest(order) {
    const side = this.sides[order.side];
    const isAsGood = (o) => (order.side === BUY ? o.price >= order.price : o.price <= order.price);
    const ahead = side.findLastIndex((o) =>
      o.suffix === order.suffix ? isAsGood(o) : o.suffix > order.suffix,
    );
    side.splice(ahead + 1, 0, order);
    order.ticket = this.nextTicket++;
  }

  remove(order) {
    this.sides[order.side] = this.sides[order.side].filter((o) => o !== order);
  }

  cancel(order, outcome) {
    this.cancelledLots += order.lots;
    Object.assign(order, { lots: 0n, cancelled: true });
    this.remove(order);
    return outcome;
  }

  /** [cash, lots]: the endowment plus the holding. */
  balance(author) {
    return this.funds.get(author) ?? this.funds.get(hex(ZERO)) ?? [0n, 0n];
  }

  /** No slot has the empty suffix, which therefore gives the funds that each begins with. */
  available({ author, side, suffix = "" }) {
    const own = this.sides[side].filter((o) => o.author === author && o.suffix === suffix);
    const unreserved = this.balance(author)[side] - sum(own.map(reserves));
    if (!this.hasSlotFunds) return unreserved;
    const [bought, sold, spent, received] = totals(author, this.tradesIn(suffix));
    return unreserved + (side === BUY ? received - spent : bought - sold);
  }

  tradesIn(suffix) {
    return this.trades.filter(({ maker }) => maker.suffix === suffix);
  }

  needs(order) {
    if (order.price || order.side === SELL) return reserves(order);
    let [wanted, cash] = [order.lots, 0n];
    for (const { price, lots } of this.makers(order).filter((o) => o.author !== order.author)) {
      cash += price * min(lots, wanted);
      wanted -= min(lots, wanted);
    }
    return cash;
  }

  sums() {
    const { outcomes, trades } = this;
    const rejections = outcomes.filter(({ outcome }) => outcome >= 16);
    const traded = [sum(trades.map((t) => t.lots)), sum(trades.map((t) => t.lots * t.price))];
    return [outcomes.length, trades.length, rejections.length, ...traded, this.cancelledLots];
  }

  root() {
    const outcomes = Buffer.from(this.outcomes.map(({ outcome }) => outcome));
    const sums = this.sums().map((value, i) => pack(value, SUM_WIDTHS[i]));
    const history = [...sums, H("outcomes", outcomes), this.accountsRoot()];
    if (this.hasSlotFunds) history.push(this.slotsHash());
    const sides = this.sides.map((orders) => sideRoot(orders, this.family));
    return H("market", this.symbol, sides, history);
  }

  slotsHash() {
    const traded = [...new Set(this.trades.map(({ maker }) => maker.suffix))].sort();
    const parts = traded.slice(-this.family.kept).flatMap((suffix) => {
      const trades = this.tradesIn(suffix);
      const authors = new Set(trades.flatMap(({ taker, maker }) => [taker.author, maker.author]));
      const leaf = (author) => [author, H("account", account(totals(author, trades)))];
      return [suffix, merkle([...authors].map(leaf))];
    });
    return H("slots", parts);
  }

  accountsRoot() {
    const row = (author) => {
      const funds = [BUY, SELL].map((side) => this.available({ author, side }));
      return account([...totals(author, this.trades), ...(this.hasFunds ? funds : [0n, 0n])]);
    };
    const usual = row(hex(ZERO));
    const placers = this.orders.values().map((o) => o.author);
    const authors = new Set([...this.funds.keys(), ...placers]);
    const leaves = [...authors].filter((author) => !row(author).equals(usual));
    if (this.hasFunds) leaves.push(hex(ZERO));
    return merkle(leaves.map((author) => [author, H("account", row(author))]));
  }

  /** The market in the form of section 21. An author without a name is given by its key. */
  state(names = {}) {
    const id = ({ author, seq, index }) => [names[author] ?? author, seq, index];
    const named = (...orders) => {
      const refs = orders.map(({ ref }) => ref);
      if (this.family) return [this.family.prefix + orders[0].suffix, ...refs];
      return refs.some(Boolean) ? [this.symbol.toString(), ...refs] : [];
    };
    const resting = (o) => [id(o), o.price, o.lots, ...named(o)];
    const [bids, asks] = this.sides.map((side) => side.map(resting));
    const outcomes = this.outcomes.map(({ command, outcome }) => [id(command), outcome]);
    const traded = (t) => [id(t.taker), id(t.maker), t.price, t.lots, ...named(t.taker, t.maker)];
    const trades = this.trades.map(traded);
    return { outcomes, trades, bids, asks, sums: this.sums(), root: hex(this.root()) };
  }
}

/** An author's lots bought, lots sold, price x lots bought and price x lots sold. */
function totals(author, trades) {
  const traded = [0n, 0n, 0n, 0n];
  for (const { taker, maker, price, lots } of trades) {
    for (const order of [taker, maker].filter((o) => o.author === author)) {
      traded[order.side] += lots;
      traded[2n + order.side] += lots * price;
    }
  }
  return traded;
}

function sideRoot(orders, family) {
  const id = (o) => [unhex(o.author), pack(o.seq, 8), pack(o.index, 2)];
  const record = (o) => join(...id(o), pack(o.lots, 8), pack(o.tif, 1), pack(o.expires ?? 0, 8));
  const key = (o) => hex(family ? H("family level", pack(o.price, 8), o.suffix) : pack(o.price, 8));
  const digest = (queue) => {
    const prefix = [pack(queue[0].price, 8), pack(queue.length, 8)];
    if (queue.length <= 64) return H("level", prefix, queue.map(record));
    return H(
      "queue",
      prefix,
      merkle(queue.map((o) => [hex(pack(o.ticket, 8)), H("order", record(o))])),
    );
  };
  return merkle([...Map.groupBy(orders, key)].map(([level, queue]) => [level, digest(queue)]));
}

/** Match the merged entries from the start. There is no rollback. */
export function replay(genesis, entries) {
  const markets = genesis.markets.map((fields) => new Market(fields));
  for (const entry of entries) {
    const [author, seq] = [hex(keyOf(entry.author)), numberOf(entry.author, entry.seq)];
    entry.commands ??= commandsOf(entry, markets.length).map((c, index) => ({
      ...c,
      author,
      seq,
      index,
      id: idOf({ author, seq, index }),
    }));
    for (const command of entry.commands)
      markets[command.market].apply(command, entry.effective >> 16n);
  }
  return {
    markets,
    root: H(
      "book",
      markets.map((market) => market.root()),
    ),
  };
}
