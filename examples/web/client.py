"""Places an order at a peer, and follows its market until the order is final. No package needed.

python client.py http://127.0.0.1:8080 TOKEN BTC-USD 64000
"""

import json
import sys
import time
from urllib.request import Request, urlopen

url, token, market, price = sys.argv[1:]
order = {"market": market, "side": "buy", "price": price, "quantity": "2"}
order["client_id"] = time.time_ns()  # the call can be repeated, and places nothing twice
headers = {"Authorization": f"Bearer {token}"}
with urlopen(Request(f"{url}/api/orders", json.dumps(order).encode(), headers)) as answer:
    placed = json.load(answer)
print(f"the order is {placed['state']}")

with urlopen(f"{url}/api/stream?market={market}") as stream:
    for line in stream:
        if not line.startswith(b"data: "):
            continue
        message = json.loads(line[6:])
        if message["type"] == "snapshot" and message["bids"]:
            print(f"the best bid is {message['bids'][0][0]}")
        if any(one["id"] == placed["id"] and one["final"] for one in message.get("orders", [])):
            print("and it is final")
            break
