// Places an order at a peer, and follows its market until the order is final. Node 18 or newer.
//
//     node client.mjs http://127.0.0.1:8080 TOKEN BTC-USD 64000

const [url, token, market, price] = process.argv.slice(2);
const headers = { authorization: `Bearer ${token}` };

async function request(method, path, fields) { // retries, which the client_id makes safe
  for (;;) {
    const response = await fetch(url + path, { method, headers, body: JSON.stringify(fields) }).catch(() => null);
    if (response?.ok) return response.json();
    if (response?.status < 500) throw new Error((await response.json()).message); // after a 5xx, the order may be placed
    await new Promise((done) => setTimeout(done, 1000));
  }
}

// The client id is higher than the key's last one, even if the clock was set back.
const last = BigInt((await request("GET", "/api/peer")).last_client_id ?? 0);
const now = BigInt(Date.now()) * 1_000_000n;
const order = { market, side: "buy", price, quantity: "2", client_id: `${now > last ? now : last + 1n}` };
const { id, state } = await request("POST", "/api/orders", order);
console.log(`the order is ${state}`);

let rest = "";
const stream = await fetch(`${url}/api/stream?${new URLSearchParams({ market })}`, { headers });
for await (const text of stream.body.pipeThrough(new TextDecoderStream())) {
  const lines = (rest + text).split("\n");
  rest = lines.pop();
  for (const { type, bids, orders } of lines.filter((line) => line.startsWith("data: ")).map((line) => JSON.parse(line.slice(6)))) {
    if (type === "snapshot" && bids.length) console.log(`the best bid is ${bids[0][0]}`);
    if (orders?.some((own) => own.id === id && own.final)) process.exit(console.log("and it is final"));
  }
}
