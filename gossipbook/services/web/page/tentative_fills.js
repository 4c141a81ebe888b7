// Own fills that no ledger has: those of the stream's trades, and all in a network without witnesses.

import { get } from "./api.js";
import { add, compare } from "./decimals.js";

// Return the newest `count` own trades and their fills, oldest first, and whether those are all.
//
// The position also counts trades that the peer no longer lists, such as those of a network that
// this one continues. It is read first, so that a trade in between cannot look like a missing one.
export async function readTentative(market, peer, count) {
  const position = await get("position", { market });
  const trades = await get("trades", { market, own: true, last: count });
  const fills = trades.flatMap((trade) => fillsOf(trade, peer));
  const { bought, sold } = position;
  const volume = fills.map((fill) => fill.quantity).reduce(add, "0");
  return { trades, fills, isComplete: compare(volume, add(bought, sold)) >= 0 };
}

// Return this peer's fills in a trade. A self-trade yields two.
export function fillsOf({ id, taker, maker, taker_side, ...trade }, peer) {
  const parts = [
    [taker, maker, taker_side, "taker"],
    [maker, taker, taker_side === "buy" ? "sell" : "buy", "maker"],
  ];
  return parts
    .filter(([own]) => authorOf(own) === peer.peer_id)
    .map(([order_id, other, side, role]) => {
      const counterparty = authorOf(other);
      const linked = [peer, ...peer.links].find(({ peer_id }) => peer_id === counterparty);
      const counterparty_name = trade.counterparty_name ?? linked?.name;
      return { ...trade, trade_id: id, order_id, side, role, counterparty, counterparty_name };
    });
}

// An order's id is market/author/seq/index, and a market's symbol may contain slashes.
function authorOf(orderId) {
  return orderId.split("/").at(-3);
}
