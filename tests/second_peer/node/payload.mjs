// The commands of a payload: wire.md section 4.
import { isUtf8 } from "node:buffer";
import { decode, EMPTY, H, hex, join, need, pack, unhex } from "./codec.mjs";

export const [LIMIT, MARKET, CANCEL, REPLACE] = [0n, 1n, 2n, 3n];
export const [BUY, SELL] = [0n, 1n];
export const [GTC, IOC, FOK, POST] = [0n, 1n, 2n, 3n];

/** The commands of an entry, each with its label, and its digest: null if that is unknown. */
export function commandsOf({ kind, payload }, markets) {
  if (kind === 0n) return annotate(parse(payload, markets), [], []);
  try {
    const [plain, digests, labels, ...rest] = decode(payload);
    need(kind === 2n && Buffer.isBuffer(plain) && Array.isArray(digests) && !rest.length);
    const commands = parse(plain, markets);
    if (labels !== undefined) {
      need(Array.isArray(labels) && labels.length === commands.length);
      need(labels.every(Buffer.isBuffer) && labels.some((label) => label.length));
    }
    need(digests.length === commands.length || (labels && !digests.length));
    need(digests.every((digest) => typeof digest === "bigint" && digest < 2n ** 32n));
    return annotate(commands, digests, labels ?? []);
  } catch {
    return [];
  }
}

function annotate(commands, digests, labels) {
  for (const [index, command] of commands.entries()) {
    const implied = command.call.commands.some(({ expires }) => expires) ? null : 0n;
    Object.assign(command, parseLabel(labels[index] ?? EMPTY));
    command.digest = digests[index] ?? implied;
    need(command.ref === null || command.type < CANCEL);
  }
  return commands;
}

function parseLabel(label) {
  const end = label.includes(" ") ? label.indexOf(" ") : label.length;
  const suffix = label.toString("latin1", 0, end);
  need(/^[!-~]{0,32}$/.test(suffix) && !/[*/]/.test(suffix));
  if (end === label.length) return { label, suffix, ref: null };
  const ref = label.subarray(end + 1);
  need(ref.length >= 1 && ref.length <= 128 && isUtf8(ref) && !/\p{Cc}/u.test(ref.toString()));
  return { label, suffix, ref: ref.toString() };
}

/** The commands of a payload; none if any part of it is malformed. */
export function parse(payload, markets) {
  try {
    const items = decode(payload);
    const commands = [];
    let call = { clientId: 0n, commands: [] };
    for (const [i, item] of items.entries()) {
      if (Array.isArray(item)) {
        const command = { ...parseCommand(item, markets), call, position: call.commands.length };
        call.commands.push(command);
        commands.push(command);
        continue;
      }
      need(typeof item === "bigint" && item !== call.clientId && Array.isArray(items[i + 1]));
      call = { clientId: item, commands: [] };
    }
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

function terms({ type, market, side, price, lots, tif, reduceBy, label }) {
  let fields = [0, market, side, price ?? 0, lots, tif];
  if (type === CANCEL) fields = [2, market, 0, 0, 0, 0];
  if (type === REPLACE) fields = [3, market, price, lots, reduceBy, 0];
  return join(...fields.map((field, i) => pack(field, i ? 8 : 1)), label);
}

/** What alike orders, or alike replaces of this target, have in common. */
export function identity({ type, author, call, position }, target) {
  call.hash ??= H("call", unhex(author), pack(call.clientId, 8), call.commands.map(terms));
  let fingerprint = pack((call.hash.readBigUInt64BE() + BigInt(position)) % 2n ** 64n, 8);
  if (type === REPLACE)
    fingerprint = H("call target", fingerprint, pack(target.seq, 8), pack(target.index, 8));
  return `${author}/${call.clientId}/${hex(fingerprint.subarray(0, 8))}`;
}
