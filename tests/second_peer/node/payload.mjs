// The commands of a payload: wire.md section 4.
import { decode, need } from "./codec.mjs";

export const [LIMIT, MARKET, CANCEL, REPLACE] = [0n, 1n, 2n, 3n];
export const [BUY, SELL] = [0n, 1n];
export const [GTC, IOC, FOK, POST] = [0n, 1n, 2n, 3n];

/** The commands of a payload; none if any part of it is malformed. */
export function parse(payload, markets) {
  try {
    const items = decode(payload);
    let clientId = 0n;
    for (const [i, item] of items.entries()) {
      if (Array.isArray(item)) continue;
      need(typeof item === "bigint" && item !== clientId && Array.isArray(items[i + 1]));
      clientId = item;
    }
    const commands = items.filter(Array.isArray).map((item) => parseCommand(item, markets));
    return commands.length <= 256 ? commands : [];
  } catch {
    return [];
  }
}

function parseCommand(item, markets) {
  const [type, market, ...rest] = item;
  need(item.every((n) => typeof n === "bigint") && market < markets);
  need([[6, 7], [4], [4], [7, 8]][type].includes(item.length));
  if (type === LIMIT || type === MARKET) {
    const [side, price, lots, tif, expires] = type === LIMIT ? rest : [rest[0], null, rest[1], IOC];
    need(side <= SELL && price !== 0n && lots && tif <= POST && expires !== 0n);
    return { item, type, market, side, price, lots, tif, expires };
  }
  const [targetSeq, targetIndex, price, lots, reduceBy, expires] = rest;
  need(targetIndex < 256);
  need(
    type === CANCEL ||
      ((price || lots || reduceBy || expires) && !(lots && reduceBy) && expires !== 0n),
  );
  return { item, type, market, targetSeq, targetIndex, price, lots, reduceBy, expires };
}
