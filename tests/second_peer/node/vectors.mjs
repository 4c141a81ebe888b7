// Usage: node vectors.mjs FOLDER. Checks the vectors of wire.md section 21, and prints the name of
// each case that passes. Exits with an error at the first one that fails.
import assert from "node:assert/strict";
import fs from "node:fs";
import { replay } from "./book.mjs";
import { hex, toJson, unhex, verify } from "./codec.mjs";
import { Logs, logId } from "./logs.mjs";
import { commandsOf, parse } from "./payload.mjs";
import { readGenesis } from "./peer.mjs";

const read = (name) => JSON.parse(fs.readFileSync(`${process.argv[2]}/${name}.json`, "utf8"));

function check(name, actual, expected) {
  assert.deepEqual({ [name]: JSON.parse(toJson(actual)) }, { [name]: expected });
  console.log(name);
}

const matching = read("matching");
const names = Object.fromEntries(Object.entries(matching.keys).map(([name, key]) => [key, name]));
for (const vector of matching.cases) {
  if (vector.revisions.length) continue; // they need seals
  const logs = new Logs(readGenesis(unhex(vector.genesis), { onlyMatches: true }));
  for (const { author, tag, seq, hlc, kind, payload } of vector.entries) {
    logs.append({
      author: logId(unhex(matching.keys[author]), tag),
      seq: BigInt(seq),
      hlc: BigInt(hlc),
      kind: BigInt(kind),
      payload: unhex(payload),
    });
  }
  const { markets, root } = replay(logs.genesis, logs.merged());
  const states = markets.map((market) => market.state(names));
  check(vector.name, [states, hex(root)], [vector.markets, vector.root]);
}

const payloads = read("payloads");
for (const { name, payload, commands } of payloads.cases) {
  const items = parse(unhex(payload), payloads.market_count).map(({ item }) => item);
  check(name, items, commands);
}

const labelled = read("labels");
for (const { name, payload, commands, labels } of labelled.cases) {
  const found = commandsOf({ kind: 2n, payload: unhex(payload) }, labelled.market_count);
  const actual = [found.map(({ item }) => item), found.map(({ label }) => hex(label))];
  check(name, actual, [commands, labels]);
}

for (const { name, key, message, signature, valid } of read("signatures").cases) {
  check(name, verify(unhex(key), unhex(message), unhex(signature)), valid);
}
