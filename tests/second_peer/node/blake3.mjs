// BLAKE3 with 32 bytes of output and no key, which Node.js lacks.

const IV = [
  0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a, 0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19,
];
const PERMUTATION = [2, 6, 3, 10, 7, 0, 4, 13, 1, 11, 12, 5, 9, 14, 15, 8];
const [CHUNK_START, CHUNK_END, PARENT, ROOT] = [1, 2, 4, 8];
const [BLOCK_BYTES, CHUNK_BYTES] = [64, 1024];

export function blake3(bytes) {
  const hash = Buffer.alloc(32);
  for (const [i, word] of subtree(bytes, 0, ROOT).entries()) hash.writeInt32LE(word, 4 * i);
  return hash;
}

function subtree(bytes, firstChunk, rootFlag) {
  if (bytes.length <= CHUNK_BYTES) return chunk(bytes, firstChunk, rootFlag);
  let leftBytes = CHUNK_BYTES;
  while (2 * leftBytes < bytes.length) leftBytes *= 2;
  const left = subtree(bytes.subarray(0, leftBytes), firstChunk, 0);
  const right = subtree(bytes.subarray(leftBytes), firstChunk + leftBytes / CHUNK_BYTES, 0);
  return compress(IV, [...left, ...right], 0, BLOCK_BYTES, PARENT | rootFlag);
}

function chunk(bytes, counter, rootFlag) {
  let chain = IV;
  for (let at = 0; at === 0 || at < bytes.length; at += BLOCK_BYTES) {
    const size = Math.min(BLOCK_BYTES, bytes.length - at);
    const words = Array(16).fill(0);
    for (let i = 0; i < size; i++) words[i >> 2] |= bytes[at + i] << (8 * (i % 4));
    const start = at === 0 ? CHUNK_START : 0;
    const end = at + size === bytes.length ? CHUNK_END | rootFlag : 0;
    chain = compress(chain, words, counter, size, start | end);
  }
  return chain;
}

function compress(chain, block, counter, size, flags) {
  const state = new Int32Array([...chain, ...IV.slice(0, 4), counter, 0, size, flags]);
  let words = block;
  for (let round = 0; round < 7; round++) {
    for (let i = 0; i < 8; i++) {
      const slant = i >> 2; // four columns, then four diagonals
      const cell = (row) => 4 * row + ((i + slant * row) % 4);
      mix(state, cell(0), cell(1), cell(2), cell(3), words[2 * i], 16, 12);
      mix(state, cell(0), cell(1), cell(2), cell(3), words[2 * i + 1], 8, 7);
    }
    words = PERMUTATION.map((i) => words[i]);
  }
  return chain.map((_, i) => state[i] ^ state[i + 8]);
}

/** One half of the function G. */
function mix(state, a, b, c, d, word, firstBits, secondBits) {
  state[a] += state[b] + word;
  state[d] = rotate(state[d] ^ state[a], firstBits);
  state[c] += state[d];
  state[b] = rotate(state[b] ^ state[c], secondBits);
}

const rotate = (word, bits) => (word >>> bits) | (word << (32 - bits));
