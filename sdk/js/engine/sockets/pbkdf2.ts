// PBKDF2, with which drivers log in to PostgreSQL.

import { pbkdf2 as derive } from "@noble/hashes/pbkdf2.js";
import { bytesOf } from "../node.ts";
import { type Algorithm, crypto, hashNamed, nameOf } from "../web/crypto.ts";

/** This is slow in JavaScript, and all connections of a pool need the same key. */
let last: { inputs: string; key: Uint8Array } | undefined;

function pbkdf2Sync(password: unknown, salt: unknown, iterations: number, length: number, hash: Algorithm): Buffer {
  const inputs = [bytesOf(password).join(), bytesOf(salt).join(), iterations, length, nameOf(hash)].join(" ");
  if (last?.inputs !== inputs)
    last = { inputs, key: derive(hashNamed(hash), bytesOf(password), bytesOf(salt), { c: iterations, dkLen: length }) };
  return Buffer.from(last.key);
}

type Callback = (error: null, key: Buffer) => void;

export const nodeFunctions = {
  pbkdf2Sync,
  pbkdf2(password: unknown, salt: unknown, iterations: number, length: number, hash: string, done: Callback): void {
    const key = pbkdf2Sync(password, salt, iterations, length, hash);
    queueMicrotask(() => done(null, key));
  },
};

const { importKey } = crypto.subtle;
const passwords = new WeakMap<object, Uint8Array>();

export const subtleFunctions = {
  async importKey(...args: Parameters<typeof importKey>): Promise<object> {
    const [format, password, algorithm, , usages] = args;
    if (format !== "raw" || nameOf(algorithm) !== "PBKDF2") return importKey(...args);
    const key = { type: "secret", extractable: false, algorithm: { name: "PBKDF2" }, usages };
    passwords.set(key, Uint8Array.from(bytesOf(password)));
    return key;
  },
  deriveBits: async (options: { salt: unknown; iterations: number; hash: Algorithm }, key: object, bits: number) =>
    pbkdf2Sync(passwords.get(key), options.salt, options.iterations, bits / 8, options.hash).buffer,
};
