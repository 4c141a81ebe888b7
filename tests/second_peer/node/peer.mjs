// Gossip without witnesses, for up to 1,000 logs: wire.md sections 3 and 9.
// It is for tests only: it stores and forwards nothing, leaves bisection to the other side, and has
// no double-sign check or rate limits.
import { replay } from "./book.mjs";
import { decode, H, hex, join, max, min, need, pack, split, unhex } from "./codec.mjs";
import { encodeRun, Logs, packPlace, readPlace } from "./logs.mjs";

const KINDS =
  "News GetEntries Compare AllHeads GetHeads GetIds Ids ForkProofs Ping Pong Peers Goodbye YourHead".split(
    " ",
  );
const KIND = Object.fromEntries(KINDS.map((name, number) => [name, number]));
const now = () => BigInt(Date.now());

export function readNetworkFile(text) {
  return readGenesis(Buffer.from(text.match(/^genesis\n([^ ]*)\nend /m)[1], "base64"));
}

export function readGenesis(encoded, { onlyMatches = false } = {}) {
  const [rules, , start, markets, members, witnesses, , , continues] = decode(encoded);
  const needsSeals = witnesses.length > 0 && !onlyMatches;
  need(rules === 3n && !needsSeals && !continues, "an unsupported network");
  return { id: H("network", encoded), start, markets, members };
}

export class Peer {
  links = new Set();
  cuts = { equal: 0, different: 0 };
  closed = [];
  pings = 0n;

  constructor(genesis, key) {
    Object.assign(this, { genesis, key, logs: new Logs(genesis) });
    setInterval(() => this.links.forEach(this.tick, this), 1000);
  }

  /** The books after the entries that are dated before this millisecond. */
  books(end = now() + 251n) {
    const frontier = this.logs.root(end << 16n);
    if (!this.cache?.frontier.equals(frontier))
      this.cache = { frontier, ...replay(this.genesis, this.logs.merged(end << 16n)) };
    return this.cache;
  }

  /** Sign and push a payload. A test may choose the key, the tag of its log, and the timestamp. */
  submit(payload, { key = this.key, tag, hlc, kind = 0n } = {}) {
    hlc ??= max(
      now() << 16n,
      (this.logs.merged((now() + 251n) << 16n).at(-1)?.effective ?? 0n) + 1n,
    );
    const entry = this.logs.sign(key, tag, hlc, kind, payload);
    this.logs.add(entry);
    for (const link of this.links) link.send(KIND.News, 0, join(), encodeRun([entry]));
  }

  async serve(link) {
    this.links.add(link);
    try {
      this.greet(link);
      for await (const [kind, ...fields] of link.messages)
        this[`on${KINDS[kind]}`]?.(link, ...fields);
      this.closed.push("closed by the other side");
    } catch (error) {
      this.closed.push(error.stack);
    }
    this.links.delete(link);
  }

  greet(link) {
    link.send(KIND.YourHead, ...this.logs.yourHead(link.id));
    this.tick(link);
  }

  tick(link) {
    link.send(KIND.Ping, this.pings++ % 2n ** 28n, now() * 1000n);
    this.compare(link);
  }

  compare(link) {
    const second = now() / 1000n - 2n;
    const { frontier, root } = this.books(second * 1000n);
    link.send(
      KIND.Compare,
      this.logs.root(),
      this.logs.heads().length,
      0,
      0,
      0,
      0,
      join(pack(second, 8), frontier, root),
    );
  }

  onPing(link, token) {
    link.send(KIND.Pong, token, now() * 1000n, 0);
  }

  onCompare(link, root, _authors, _seal, _view, _latest, _first, cuts) {
    if (!root.equals(this.logs.root())) this.onGetHeads(link);
    for (const cut of split(cuts, 72)) {
      const end = cut.readBigUInt64BE() * 1000n;
      if (!this.logs.root(end << 16n).equals(cut.subarray(8, 40))) continue;
      this.cuts[this.books(end).root.equals(cut.subarray(40)) ? "equal" : "different"]++;
    }
  }

  onGetHeads(link) {
    link.send(KIND.AllHeads, join(this.logs.heads()), unhex("ff".repeat(32)), join(), join(), 0);
  }

  onAllHeads(link, heads) {
    for (const head of split(heads, 80)) {
      const [author, length] = readPlace(head);
      const log = this.logs.of(author);
      const missing = min(length, log.forkedAt) - BigInt(log.entries.length);
      if (missing > 0)
        link.send(KIND.GetEntries, join(packPlace(author, log.entries.length), pack(missing, 4)));
      if (head.readBigUInt64BE(72) > log.forkedAt) link.send(KIND.ForkProofs, log.proof);
    }
  }

  onYourHead(link, heads) {
    this.onAllHeads(link, heads);
  }

  onNews(link, _flags, heads, ...runs) {
    for (const run of runs) this.logs.addRun(run);
    this.onAllHeads(link, heads);
  }

  onGetEntries(link, ranges) {
    for (const range of split(ranges, 44)) {
      const [author, seq] = readPlace(range);
      const first = Number(seq);
      const wanted = this.logs.of(author).entries.slice(first, first + range.readUInt32BE(40));
      while (wanted.length) {
        let [count, size] = [0, 0];
        while (count < wanted.length && size < 32768) size += 80 + wanted[count++].payload.length;
        link.send(KIND.News, 1, join(), encodeRun(wanted.splice(0, count)));
      }
    }
  }

  onGetIds(link, author, ...seqs) {
    const { entries } = this.logs.of(author);
    link.send(
      KIND.Ids,
      author,
      join(seqs.filter((seq) => entries[seq]).map((seq) => join(pack(seq, 8), entries[seq].id))),
    );
  }

  onForkProofs(_link, ...proofs) {
    for (const proof of proofs) this.logs.addProof(proof);
  }

  status() {
    const { genesis, logs, links, cuts, closed } = this;
    return {
      network: hex(genesis.id),
      frontier: hex(logs.root()),
      links: links.size,
      cuts,
      closed,
    };
  }
}
