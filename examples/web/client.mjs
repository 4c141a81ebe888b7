// Places an order at a peer, and follows its market until the order is final. Node 18 or newer.
//
//     node client.mjs http://127.0.0.1:8080 TOKEN BTC-USD 64000

const [url, token, market, price] = process.argv.slice(2);
const headers = { authorization: `Bearer ${token}` };

async function ask(method, path, fields) { // the client_id makes it safe to repeat
  for (;;) {
    const answer = await fetch(url + path, { method, headers, body: JSON.stringify(fields) }).catch(() => null);
    if (answer?.ok) return answer.json();
    if (answer?.status < 500) throw new Error((await answer.json()).message); // after a 500 it may be placed
    await new Promise((done) => setTimeout(done, 1000));
  }
}

// The id is higher than the key's last one, even if the clock was set back.
const last = BigInt((await ask("GET", "/api/peer")).last_client_id ?? 0);
const now = BigInt(Date.now()) * 1_000_000n;
const order = { market, side: "buy", price, quantity: "2", client_id: `${now > last ? now : last + 1n}` };
const { id, state } = await ask("POST", "/api/orders", order);
console.log(`the order is ${state}`);

let rest = "";
const stream = await fetch(`${url}/api/stream?${new URLSearchParams({ market })}`, { headers });
for await (const text of stream.body.pipeThrough(new TextDecoderStream())) {
  const lines = (rest + text).split("\n");
  rest = lines.pop();
  for (const { type, bids, orders } of lines.filter((line) => line.startsWith("data: ")).map((line) => JSON.parse(line.slice(6)))) {
    if (type === "snapshot" && bids.length) console.log(`the best bid is ${bids[0][0]}`);
    if (orders?.some((one) => one.id === id && one.final)) process.exit(console.log("and it is final"));
  }
}
