// Entries, forks, the frontier and the merge order: wire.md sections 5 to 8 and 11.
import {
  ascending,
  decode,
  EMPTY,
  encode,
  H,
  hex,
  join,
  max,
  merkle,
  need,
  pack,
  split,
  verify,
  ZERO,
} from "./codec.mjs";

export const NEVER = 2n ** 64n - 1n;
const signed = (id) => join("gossipbook/1 entry signature\0", id);

const FULL = 2n ** 18n - 1n; // the greatest length of a further log
const isTag = (tag) => tag >= 2n ** 44n && tag <= 2n ** 45n - 2n;
const tagIn = (log) => (log.length === 38 ? BigInt(log.readUIntLE(0, 6)) : 0n);

export const keyOf = (log) => log.subarray(-32);
export const numberOf = (log, seq) => (tagIn(log) << 18n) + BigInt(seq);
/** The tag of the log that has this number; 0 for the first log. */
export const tagOf = (number) => (isTag(number >> 18n) ? number >> 18n : 0n);
export const logId = (key, tag) => (tag ? join(pack(tag, 6).reverse(), key) : key);

/** A place in a log, as head records and ranges begin. */
export const packPlace = (log, seq) => join(keyOf(log), pack(numberOf(log, seq), 8));

export function readPlace(record) {
  const number = record.readBigUInt64BE(32);
  return [logId(record.subarray(0, 32), tagOf(number)), number - (tagOf(number) << 18n)];
}

export function encodeRun(entries) {
  const [{ author, seq, prev }] = entries;
  return encode([
    author,
    seq,
    prev,
    ...entries.flatMap((e) => [e.hlc, e.kind, e.names, e.payload, e.signature]),
  ]);
}

export class Logs {
  logs = new Map();

  constructor(genesis) {
    this.genesis = genesis;
  }

  of(author) {
    if (!this.logs.has(hex(author)))
      this.logs.set(hex(author), { author, entries: [], forkedAt: NEVER });
    return this.logs.get(hex(author));
  }

  entry(author, seq, prev, hlc, kind, names, payload, signature) {
    const header = encode([
      2,
      author,
      seq,
      prev,
      hlc,
      kind,
      payload.length,
      H("payload", names, payload),
    ]);
    return {
      author,
      seq,
      prev,
      hlc,
      kind,
      names,
      payload,
      signature,
      header,
      id: H("entry", this.genesis.id, header),
    };
  }

  sign(key, tag, hlc, kind, payload) {
    const { author, entries } = this.of(logId(key.id, tag));
    const entry = this.entry(
      author,
      BigInt(entries.length),
      entries.at(-1)?.id ?? ZERO,
      hlc,
      kind,
      EMPTY,
      payload,
    );
    return { ...entry, signature: key.sign(signed(entry.id)) };
  }

  addRun(run) {
    let [author, seq, prev, ...fields] = decode(run);
    for (const five of split(fields, 5)) {
      const entry = this.entry(author, seq++, prev, ...five);
      this.add(entry);
      prev = entry.id;
    }
  }

  /** An entry beyond a gap is dropped: anti-entropy brings it again. */
  add(entry) {
    const { start, members } = this.genesis;
    const log = this.of(entry.author);
    const [before, same] = [log.entries[entry.seq - 1n], log.entries[entry.seq]];
    if (entry.seq > log.entries.length || same?.id.equals(entry.id)) return;
    need(verify(keyOf(entry.author), signed(entry.id), entry.signature), "a bad signature");
    need(
      entry.kind <= 2n &&
        entry.hlc >> 16n >= start &&
        entry.prev.equals(ZERO) === (entry.seq === 0n),
      "a bad header",
    );
    need(
      entry.author.length === 32 || (isTag(tagIn(entry.author)) && entry.seq < FULL),
      "a bad log",
    );
    const signer = keyOf(entry.author);
    need(members.length === 0 || members.some((key) => key.equals(signer)), "not a member");
    const rival = before && !before.id.equals(entry.prev) ? before : same;
    if (rival)
      this.addProof(encode([rival.header, rival.signature, entry.header, entry.signature]));
    else if (entry.seq < log.forkedAt) this.append(entry);
  }

  append(entry) {
    const { entries } = this.of(entry.author);
    const earliest = entries.length ? entries.at(-1).effective + 1n : 0n;
    entries.push({ ...entry, effective: max(entry.hlc, earliest) });
  }

  addProof(proof) {
    const headers = split(decode(proof), 2).map(([header, signature]) => {
      const [, author, seq, prev] = decode(header);
      const id = H("entry", this.genesis.id, header);
      need(verify(keyOf(author), signed(id), signature), "a bad signature");
      return { author, seq, prev, id };
    });
    const [a, b] = headers.sort((x, y) => ascending(x.seq, y.seq));
    need(
      a.author.equals(b.author) &&
        b.seq - a.seq <= 1n &&
        !a.id.equals(a.seq === b.seq ? b.id : b.prev),
      "no fork",
    );
    const log = this.of(a.author);
    if (a.seq < log.forkedAt)
      Object.assign(log, { forkedAt: a.seq, proof, entries: log.entries.slice(0, Number(a.seq)) });
  }

  /** The head record of a log's entries whose effective timestamp is below `end`. */
  head({ author, entries, forkedAt }, end = NEVER) {
    const last = entries.findLastIndex((entry) => entry.effective < end);
    return join(packPlace(author, last + 1), entries[last]?.id ?? ZERO, pack(forkedAt, 8));
  }

  heads(end = NEVER) {
    const logs = [...this.logs.values()].filter(
      (log) => log.proof || log.entries[0]?.effective < end,
    );
    return logs.map((log) => this.head(log, end));
  }

  root(end) {
    const leaf = (head) => [hex(readPlace(head)[0].subarray(0, 32)), H("head", head)];
    return merkle(this.heads(end).map(leaf));
  }

  /** The fields of a YourHead for this key. */
  yourHead(key) {
    const first = this.of(key);
    const own = [...this.logs.values()].filter(
      (log) => keyOf(log.author).equals(key) && log.entries.length,
    );
    const further = own
      .filter((log) => log !== first)
      .sort((a, b) => ascending(b.entries.at(-1).effective, a.entries.at(-1).effective));
    const heads = join([first, ...further.slice(0, 32)].map((log) => this.head(log)));
    return further.length > 32 ? [heads, own.flatMap((log) => log.entries).length] : [heads];
  }

  merged(end = NEVER) {
    const entries = [...this.logs.values()].flatMap((log) =>
      log.entries.filter((entry) => entry.effective < end),
    );
    return entries.sort(
      (a, b) =>
        ascending(a.effective, b.effective) ||
        keyOf(a.author).compare(keyOf(b.author)) ||
        ascending(numberOf(a.author, a.seq), numberOf(b.author, b.seq)),
    );
  }
}
