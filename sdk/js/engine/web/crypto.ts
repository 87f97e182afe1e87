// Random numbers from the host, and the hashes and HMAC of Web Crypto.

import { hmac } from "@noble/hashes/hmac.js";
import { md5, sha1 } from "@noble/hashes/legacy.js";
import { sha224, sha256, sha384, sha512 } from "@noble/hashes/sha2.js";
import { bytesToHex, type CHash } from "@noble/hashes/utils.js";
import { imports } from "../imports.ts";
import { unsupported } from "../unsupported.ts";
import { viewOf } from "./encoding.ts";

export type Algorithm = string | { name: string; hash?: Algorithm };

const HASHES: Record<string, CHash> = { md5, sha1, sha224, sha256, sha384, sha512 };
export const CRYPTO_ADVICE = "there are random numbers, hashes and HMAC; for more, use a package in pure JavaScript";
const POOL_WORDS = 512;

export function nameOf(algorithm: Algorithm): string {
  return typeof algorithm === "string" ? algorithm : algorithm.name;
}

export function hashNamed(algorithm: Algorithm): CHash {
  const name = nameOf(algorithm);
  return (
    HASHES[name.toLowerCase().replace("-", "")] ??
    unsupported(`The hash ${name}`, `use ${Object.keys(HASHES).join(", ")}`)()
  );
}

function getRandomValues<T extends ArrayBufferView>(target: T): T {
  viewOf(target).set(imports()["wasi:random/random@0.2.12"].getRandomBytes(target.byteLength));
  return target;
}

const pool = new Uint32Array(POOL_WORDS);
/** The snapshot has an empty pool, so each instance draws its own numbers. */
let unused = 0;

export function random(): number {
  if (unused === 0) unused = getRandomValues(pool).length;
  return ((pool[--unused] >>> 11) * 2 ** 32 + pool[--unused]) / 2 ** 53;
}

function randomUUID(): string {
  const bytes = getRandomValues(new Uint8Array(16));
  bytes[6] = (bytes[6] & 0x0f) | 0x40;
  bytes[8] = (bytes[8] & 0x3f) | 0x80;
  return bytesToHex(bytes).replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

export function timingSafeEqual(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && a.reduce((difference, byte, at) => difference | (byte ^ b[at]), 0) === 0;
}

export class CryptoKey {
  readonly [Symbol.toStringTag] = "CryptoKey";
  readonly type = "secret";
  readonly extractable = false;
  readonly algorithm: { name: string; hash: { name: string }; length: number };
  readonly usages: string[];
  readonly #bytes: Uint8Array;

  constructor(bytes: Uint8Array, hash: Algorithm, usages: string[]) {
    this.algorithm = { name: "HMAC", hash: { name: nameOf(hash) }, length: bytes.length * 8 };
    this.usages = usages;
    this.#bytes = bytes;
  }

  static sign(algorithm: Algorithm, key: CryptoKey, data: unknown): Uint8Array {
    requireHmac(algorithm);
    return hmac(hashNamed(key.algorithm.hash), key.#bytes, viewOf(data));
  }
}

function requireHmac(algorithm: Algorithm): void {
  if (nameOf(algorithm).toUpperCase() !== "HMAC") unsupported(nameOf(algorithm), CRYPTO_ADVICE)();
}

const MISSING = ["encrypt", "decrypt", "deriveBits", "deriveKey", "generateKey", "exportKey", "wrapKey", "unwrapKey"];

const subtle = {
  ...Object.fromEntries(MISSING.map((name) => [name, unsupported(`crypto.subtle.${name}`, CRYPTO_ADVICE)])),
  digest: async (algorithm: Algorithm, data: unknown) => hashNamed(algorithm)(viewOf(data)).buffer,
  async importKey(
    format: string,
    data: unknown,
    algorithm: { name: string; hash: Algorithm },
    _: boolean,
    usages: string[],
  ) {
    requireHmac(algorithm);
    if (format !== "raw") unsupported(`The key format ${format}`, "use raw")();
    return new CryptoKey(viewOf(data).slice(), algorithm.hash, usages);
  },
  sign: async (algorithm: Algorithm, key: CryptoKey, data: unknown) => CryptoKey.sign(algorithm, key, data).buffer,
  verify: async (algorithm: Algorithm, key: CryptoKey, signature: unknown, data: unknown) =>
    timingSafeEqual(CryptoKey.sign(algorithm, key, data), viewOf(signature)),
};

export const crypto = { getRandomValues, randomUUID, subtle };
