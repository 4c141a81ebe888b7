// The bot's two files, which stay consistent if it is killed or the power fails at any moment.
//
// state.json has the fills cursor, the position at that cursor, the length of the journal at that
// cursor, and the last client id. One rename replaces them together. fills.jsonl is the journal,
// one fill per line. Lines beyond the saved length are truncated, and their fills fetched again.

import fs from "node:fs";
import { join } from "node:path";
import { format, multiply, parse } from "./decimal.mjs";

export class State {
  #folder;
  #saved;

  constructor(folder) {
    fs.mkdirSync(folder, { recursive: true });
    const path = join(folder, "state.json");
    this.#folder = folder;
    this.#saved = fs.existsSync(path) ? JSON.parse(fs.readFileSync(path, "utf8")) : null;
    this.#appendToJournal(""); // truncates lines that a crash left uncommitted
  }

  /** The key, network and market of this state; undefined before the first start. */
  get account() {
    return this.#saved?.account;
  }

  get cursor() {
    return this.#saved.cursor;
  }

  get quantity() {
    return parse(this.#saved.quantity);
  }

  get cash() {
    return parse(this.#saved.cash);
  }

  /** Initializes the state from a final position and the fills cursor at that position. */
  begin(account, { quantity, cash, next }) {
    this.#save({ account, cursor: next, quantity, cash, journalBytes: 0, clientId: "0" });
  }

  /** Adds a page of fills to the position and the journal, and advances the cursor. */
  addPage({ fills, next }) {
    if (next === this.cursor) return;
    let { quantity, cash } = this;
    for (const fill of fills) {
      const bought = fill.side === "buy" ? parse(fill.quantity) : -parse(fill.quantity);
      quantity += bought;
      cash -= multiply(parse(fill.price), bought);
    }
    const lines = fills.map((fill) => `${JSON.stringify(fill)}\n`);
    const journalBytes = this.#appendToJournal(lines.join(""));
    this.#save({ cursor: next, quantity: format(quantity), cash: format(cash), journalBytes });
  }

  /**
   * Saves and returns a higher id than any before. The peer's last id covers a new folder; the saved
   * one covers a request that has not reached the peer's log yet.
   */
  nextClientId(lastAtPeer) {
    const [saved, atPeer] = [BigInt(this.#saved.clientId), BigInt(lastAtPeer ?? 0)];
    const clientId = `${(saved > atPeer ? saved : atPeer) + 1n}`;
    this.#save({ clientId });
    return clientId;
  }

  /** Returns the journal's new length. */
  #appendToJournal(text) {
    const path = join(this.#folder, "fills.jsonl");
    const length = this.#saved?.journalBytes ?? 0;
    const found = fs.existsSync(path) ? fs.statSync(path).size : 0;
    if (found < length || (found && !this.#saved)) {
      throw new Error(`${path} does not match state.json: restore both, or use a new folder`);
    }
    if (found > length) fs.truncateSync(path, length);
    withSync(path, "a", (file) => fs.writeFileSync(file, text));
    return length + Buffer.byteLength(text);
  }

  #save(changes) {
    const path = join(this.#folder, "state.json");
    const saved = { ...this.#saved, ...changes };
    const draft = `${path}.gossipbook-draft-new`; // a name that no other file has
    withSync(draft, "w", (file) => fs.writeFileSync(file, JSON.stringify(saved)));
    fs.renameSync(draft, path);
    if (process.platform !== "win32") withSync(this.#folder, "r"); // makes the rename durable
    this.#saved = saved;
  }
}

function withSync(path, mode, write) {
  const file = fs.openSync(path, mode);
  try {
    write?.(file);
    fs.fsyncSync(file);
  } finally {
    fs.closeSync(file);
  }
}
