// Places an order at a peer, and follows its market until the order is final. Node.js 26 or newer.
//
//     node client.mjs http://127.0.0.1:8080 TOKEN BTC-USD 64000

const [url, token, market, price] = process.argv.slice(2);
const headers = { authorization: `Bearer ${token}` };

const body = JSON.stringify({ market, side: "buy", price, quantity: "2" });
const response = await fetch(`${url}/api/orders`, { method: "POST", headers, body });
const { id, state, message } = await response.json();
if (!response.ok) throw new Error(message); // market_maker/api.mjs shows how to repeat a request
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
