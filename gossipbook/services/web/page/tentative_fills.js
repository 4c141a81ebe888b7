// Own fills that no ledger has: those of the stream's trades, and all in a network without witnesses.

import { get } from "./api.js";
import { add, compare } from "./decimals.js";
import { hasPosition } from "./families.js";

// Return the newest `count` own trades and their fills, oldest first, and whether those are all.
//
// The position also counts trades that the peer no longer lists, such as those of a network that
// this one continues. It is read first, so that a trade in between cannot look like a missing one.
export async function readTentative(listed, peer, count) {
  const { market } = listed;
  const position = hasPosition(listed, peer) && (await get("position", { market }));
  const trades = await get("trades", { market, own: true, last: count });
  const fills = trades.flatMap((trade) => fillsOf(trade, peer));
  if (!position) return { trades, fills, isComplete: trades.length < count };
  const { bought, sold } = position;
  const volume = fills.map((fill) => fill.quantity).reduce(add, "0");
  return { trades, fills, isComplete: compare(volume, add(bought, sold)) >= 0 };
}

// Return this peer's fills in a trade. A self-trade yields two.
export function fillsOf({ id, taker, maker, taker_side, taker_ref, maker_ref, ...trade }, peer) {
  const parts = [
    [taker, maker, taker_side, "taker", taker_ref, maker_ref],
    [maker, taker, taker_side === "buy" ? "sell" : "buy", "maker", maker_ref, taker_ref],
  ];
  return parts
    .filter(([own]) => authorOf(own) === peer.peer_id)
    .map(([order_id, other, side, role, ref, other_ref]) => {
      const counterparty = authorOf(other);
      const linked = [peer, ...peer.links].find(({ peer_id }) => peer_id === counterparty);
      const counterparty_name = trade.counterparty_name ?? linked?.name;
      const own = { order_id, side, role, ref };
      return { ...trade, trade_id: id, ...own, counterparty, counterparty_name, other_ref };
    });
}

// An order's id is market/author/seq/index, and a market's symbol may contain slashes.
function authorOf(orderId) {
  return orderId.split("/").at(-3);
}
