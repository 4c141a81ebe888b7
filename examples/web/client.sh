#!/bin/sh
# Places an order at a peer, waits until it is final, and follows the market, with curl.
#
#     sh client.sh http://127.0.0.1:8080 TOKEN BTC-USD 64000

url=$1 token=$2 market=$3 price=$4
auth="Authorization: Bearer $token"

# The client id makes the request safe to retry. It increases even if the clock was set back.
last=$(curl --silent "$url/api/peer" --header "$auth" | sed -n 's/.*"last_client_id": *"\([0-9]*\)".*/\1/p')
now=$(date +%s)000000000
id=$((now > ${last:-0} ? now : last + 1))

curl --silent --show-error "$url/api/orders" --header "$auth" --data @- <<END
{"market": "$market", "side": "buy", "price": "$price", "quantity": "2", "client_id": "$id", "wait": "final"}
END
echo

curl --silent --no-buffer "$url/api/stream?market=$market" --header "$auth"   # until Ctrl-C
