// Items, hashes, keys and Merkle trees: wire.md sections 1, 2, 5 and 10. Integers are BigInts.
import crypto from "node:crypto";
import { blake3 } from "./blake3.mjs";

const [INTEGER, BYTES, ARRAY] = [0x00, 0x40, 0x80];
const WIDTHS = [1, 2, 4, 8];
const PRIME = 2n ** 255n - 19n;

export const EMPTY = Buffer.alloc(0);
export const ZERO = Buffer.alloc(32);
export const hex = (bytes) => bytes.toString("hex");
export const unhex = (text) => Buffer.from(text, "hex");
export const join = (...parts) => Buffer.concat(parts.flat().map((part) => Buffer.from(part)));
export const pack = (n, width) => unhex(n.toString(16).padStart(2 * width, "0"));
// Math.min and Math.max refuse BigInts.
export const min = (...numbers) => numbers.sort(ascending)[0];
export const max = (...numbers) => numbers.sort(ascending).at(-1);
export const ascending = (a, b) => (a < b ? -1 : a > b ? 1 : 0);

export function need(condition, problem) {
  if (!condition) throw new Error(problem);
}

export function split(list, width) {
  need(list.length % width === 0, `not a multiple of ${width}`);
  return Array.from({ length: list.length / width }, (_, i) =>
    list.slice(i * width, (i + 1) * width),
  );
}

/** JSON with integers as in section 21. */
export function toJson(value) {
  const integer = (n) => (n < 2n ** 53n ? Number(n) : String(n));
  return JSON.stringify(value, (_, item) => (typeof item === "bigint" ? integer(item) : item));
}

export function encode(item) {
  if (Array.isArray(item)) return join(head(ARRAY, item.length), item.map(encode));
  return Buffer.isBuffer(item) ? join(head(BYTES, item.length), item) : head(INTEGER, item);
}

function head(type, n) {
  if (n < 24) return pack(type + Number(n), 1);
  const form = WIDTHS.findIndex((width) => n < 256 ** width);
  return join(pack(type + 24 + form, 1), pack(n, WIDTHS[form]));
}

export function decode(bytes) {
  let at = 0;
  const take = (size) => {
    need(size <= bytes.length - at, "truncated");
    at += size;
    return bytes.subarray(at - size, at);
  };
  const read = (depth) => {
    const [first] = take(1);
    const [type, small] = [first & 0xe0, first & 0x1f];
    need(small < 28, "not an item");
    const n = BigInt(small < 24 ? small : `0x${hex(take(WIDTHS[small - 24]))}`);
    if (type === INTEGER && n < 2n ** 63n) return n;
    if (type === BYTES) return take(Number(n));
    need(type === ARRAY && depth < 4 && n <= bytes.length - at, "not an item");
    return Array.from({ length: Number(n) }, () => read(depth + 1));
  };
  const item = read(0);
  need(encode(item).equals(bytes), "not canonical");
  return item;
}

export function H(name, ...parts) {
  const tag = `gossipbook/1 ${name}`;
  return blake3(join(pack(tag.length, 1), tag, ...parts));
}

/** The root over [key in hex, digest] pairs. */
export function merkle(leaves, depth = 0) {
  if (leaves.length === 0) return H("empty");
  if (leaves.length === 1) return H("leaf", unhex(leaves[0][0]), leaves[0][1]);
  const groups = [..."0123456789abcdef"].map((nibble) =>
    leaves.filter(([key]) => key[depth] === nibble),
  );
  const roots = groups.filter((group) => group.length).map((group) => merkle(group, depth + 1));
  const bitmap = groups.reduce((bits, group, n) => (group.length ? bits | (1 << n) : bits), 0);
  return roots.length === 1 ? roots[0] : H("node", pack(depth, 1), pack(bitmap, 2), roots);
}

export function keypair(seed) {
  const der = join(unhex("302e020100300506032b657004220420"), seed);
  const secret = crypto.createPrivateKey({ key: der, format: "der", type: "pkcs8" });
  const id = Buffer.from(secret.export({ format: "jwk" }).x, "base64url");
  return { id, sign: (message) => crypto.sign(null, message, secret) };
}

export function verify(id, message, signature) {
  if (isWeakPoint(id) || isWeakPoint(signature.subarray(0, 32))) return false;
  const key = { kty: "OKP", crv: "Ed25519", x: id.toString("base64url") };
  return crypto.verify(null, message, { key, format: "jwk" }, signature);
}

/** Whether a point is non-canonical or of small order, which OpenSSL does not check. */
function isWeakPoint(encoded) {
  const y = BigInt(`0x${hex(Buffer.from(encoded).reverse())}`) % 2n ** 255n;
  // The orders 1, 2 and 4 have y = 1, -1 and 0. Order 8 has x² = -y² in the curve's equation.
  const hasOrder8 = (121666n * (2n * y ** 2n - 1n) - 121665n * y ** 4n) % PRIME === 0n;
  return y <= 1n || y >= PRIME - 1n || hasOrder8;
}
