// SHA-256 (FIPS 180-4) and its HMAC (RFC 2104). Browsers offer their own only with TLS or on localhost.
// The page hashes only short texts, never the data of files.

/** @type {number[]} */
const primes = [];
for (let n = 2; primes.length < 64; n++) if (primes.every((prime) => n % prime)) primes.push(n);

/**
 * Returns the first 32 bits behind the point of a root. It uses whole numbers, because browsers may round Math.cbrt as they like.
 * @param {number} n
 * @param {bigint} degree
 */
function rootBits(n, degree) {
  let root = 0n;
  for (let bit = 1n << 40n; bit; bit >>= 1n) if ((root | bit) ** degree <= BigInt(n) << (32n * degree)) root |= bit;
  return Number(root & 0xffffffffn);
}

const initial = primes.slice(0, 8).map((prime) => rootBits(prime, 2n));
const constants = primes.map((prime) => rootBits(prime, 3n));

/** @type {(word: number, bits: number) => number} */
const rotate = (word, bits) => (word >>> bits) | (word << (32 - bits));

/** @param {string | Uint8Array} data */
const bytesOf = (data) => (typeof data === "string" ? new TextEncoder().encode(data) : data);

/** @param {Uint8Array} bytes */
export const hex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");

/** @param {string | Uint8Array} data */
export function sha256(data) {
  const bytes = bytesOf(data);
  const padded = new Uint8Array(Math.ceil((bytes.length + 9) / 64) * 64);
  const view = new DataView(padded.buffer);
  padded.set(bytes);
  padded[bytes.length] = 0x80;
  view.setBigUint64(padded.length - 8, BigInt(bytes.length) * 8n);

  const state = Uint32Array.from(initial); // it adds modulo 2^32
  const w = new Uint32Array(64);
  for (let block = 0; block < padded.length; block += 64) {
    for (let i = 0; i < 16; i++) w[i] = view.getUint32(block + 4 * i);
    for (let i = 16; i < 64; i++) {
      const far = w[i - 15], near = w[i - 2];
      w[i] = w[i - 16] + (rotate(far, 7) ^ rotate(far, 18) ^ (far >>> 3)) + w[i - 7] + (rotate(near, 17) ^ rotate(near, 19) ^ (near >>> 10));
    }
    let [a, b, c, d, e, f, g, h] = state;
    for (let i = 0; i < 64; i++) {
      const t1 = h + (rotate(e, 6) ^ rotate(e, 11) ^ rotate(e, 25)) + ((e & f) ^ (~e & g)) + constants[i] + w[i];
      const t2 = (rotate(a, 2) ^ rotate(a, 13) ^ rotate(a, 22)) + ((a & b) ^ (a & c) ^ (b & c));
      [a, b, c, d, e, f, g, h] = [(t1 + t2) | 0, a, b, c, (d + t1) | 0, e, f, g];
    }
    [a, b, c, d, e, f, g, h].forEach((word, i) => (state[i] += word));
  }
  const sum = new DataView(new ArrayBuffer(32));
  state.forEach((word, i) => sum.setUint32(4 * i, word));
  return new Uint8Array(sum.buffer);
}

/**
 * @param {string | Uint8Array} key
 * @param {string | Uint8Array} data
 */
export function hmac(key, data) {
  const bytes = bytesOf(key), block = new Uint8Array(64);
  block.set(bytes.length > block.length ? sha256(bytes) : bytes);
  /** @type {(mask: number, rest: Uint8Array) => Uint8Array} */
  const hash = (mask, rest) => sha256(Uint8Array.from([...block.map((byte) => byte ^ mask), ...rest]));
  return hash(0x5c, hash(0x36, bytesOf(data)));
}
