// Usage: node main.mjs NETWORK_FILE SEED_IN_HEX. Reads one JSON request per line, and prints one
// answer. Integers and bytes are written as in wire.md section 21.
import fs from "node:fs";
import readline from "node:readline";
import { encode, hex, keypair, toJson, unhex } from "./codec.mjs";
import { dial, listen } from "./link.mjs";
import { Peer, readNetworkFile } from "./peer.mjs";

const peer = new Peer(
  readNetworkFile(fs.readFileSync(process.argv[2], "utf8")),
  keypair(unhex(process.argv[3])),
);
const integers = (item) => (Array.isArray(item) ? item.map(integers) : item && BigInt(item));
const keys = {};

const requests = {
  dial: ({ port }) => dial(peer, port),
  listen: ({ pem }) => listen(peer, pem),
  status: () => peer.status(),
  hangUp() {
    for (const link of peer.links) link.socket.destroy();
  },
  submit({ payload, digests = [], labels, seed = process.argv[3], tag, hlc }) {
    keys[seed] ??= keypair(unhex(seed));
    const options = { key: keys[seed], tag: integers(tag), hlc: integers(hlc) };
    const plain = encode(integers(payload));
    const annotated = [plain, integers(digests), ...(labels ? [labels.map(unhex)] : [])];
    if (digests.length || labels) peer.submit(encode(annotated), { ...options, kind: 2n });
    else peer.submit(plain, options);
  },
  books() {
    const { root, markets } = peer.books();
    return { root: hex(root), markets: markets.map((market) => market.state()) };
  },
};

for await (const line of readline.createInterface({ input: process.stdin })) {
  const request = JSON.parse(line);
  const answer = (await requests[request.op](request)) ?? null;
  console.log(toJson(answer));
}
process.exit();
