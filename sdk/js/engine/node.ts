// The modules and globals of Node.js that the engine has. tool/bundle.js adds the pure ones that a plugin imports.

import { hmac } from "@noble/hashes/hmac.js";
import { Buffer, INSPECT_MAX_BYTES, kMaxLength, SlowBuffer } from "unenv/node/internal/buffer/buffer";
import { platform } from "../src/platform.ts";
import { open, readFile, readInto } from "./files.ts";
import type { Descriptor } from "./imports.ts";
import { unsupported } from "./unsupported.ts";
import { CRYPTO_ADVICE, crypto, hashNamed, timingSafeEqual } from "./web/crypto.ts";
import { decodeLossy, viewOf } from "./web/encoding.ts";

type Encoding = BufferEncoding | { encoding?: BufferEncoding } | undefined;

// The polyfill lacks base64url, and converts UTF-8 in JavaScript.
const { from } = Buffer;
const { toString: toText } = Buffer.prototype;
const isUtf8 = (encoding: unknown) => encoding === undefined || encoding === "utf8" || encoding === "utf-8";
Buffer.from = (data: unknown, encoding?: unknown, length?: unknown) => {
  if (typeof data === "string" && isUtf8(encoding)) return from(platform.encode(data).buffer);
  return Reflect.apply(from, Buffer, [data, encoding === "base64url" ? "base64" : encoding, length]);
};
Buffer.prototype.toString = function (encoding?: string, start = 0, end = Infinity) {
  const bytes = viewOf(this).subarray(Math.max(start, 0), Math.max(end, 0));
  if (encoding === "base64url") return bytes.toBase64({ alphabet: encoding, omitPadding: true });
  return isUtf8(encoding) ? decodeLossy(bytes) : toText.call(this, encoding, start, end);
};

function encoded(bytes: Uint8Array, options: Encoding): string | Uint8Array {
  const encoding = typeof options === "object" ? options?.encoding : options;
  const buffer = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  return encoding ? buffer.toString(encoding) : buffer;
}

export function bytesOf(data: unknown, encoding?: BufferEncoding): Uint8Array {
  return typeof data === "string" ? Buffer.from(data, encoding) : viewOf(data);
}

function hasher(state: { update(bytes: Uint8Array): unknown; digest(): Uint8Array }) {
  return {
    update(data: unknown, encoding?: BufferEncoding) {
      state.update(bytesOf(data, encoding));
      return this;
    },
    digest: (encoding?: BufferEncoding) => encoded(state.digest(), encoding),
  };
}

const files = new Map<number, { file: Descriptor; position: number }>();
let lastNumber = 2;

function opened(number: number) {
  const entry = files.get(number);
  if (!entry) throw new Error(`the file ${number} is not open`);
  return entry;
}

const promises = { readFile: async (path: string, options?: Encoding) => encoded(readFile(path), options) };

const fs = {
  promises,
  readFileSync: (path: string, options?: Encoding) => encoded(readFile(path), options),
  existsSync(path: string) {
    try {
      open(path)[Symbol.dispose]();
      return true;
    } catch {
      return false;
    }
  },
  openSync(path: string) {
    files.set(++lastNumber, { file: open(path), position: 0 });
    return lastNumber;
  },
  fstatSync: (number: number) => ({ size: opened(number).file.stat().size }),
  readSync(
    number: number,
    target: Uint8Array,
    offset = 0,
    length = target.byteLength - offset,
    position: number | null = null,
  ) {
    if (typeof offset !== "number") unsupported("readSync with options", "pass offset, length and position")();
    const entry = opened(number);
    const continues = position === null || position < 0;
    const count = readInto(
      entry.file,
      viewOf(target).subarray(offset, offset + length),
      continues ? entry.position : Number(position),
    );
    if (continues) entry.position += count;
    return count;
  },
  closeSync(number: number) {
    opened(number).file[Symbol.dispose]();
    files.delete(number);
  },
};

const process = {
  env: {},
  argv: [],
  versions: {},
  version: "",
  platform: "wasi",
  cwd: () => "/",
  nextTick: (callback: (...args: unknown[]) => void, ...args: unknown[]) => queueMicrotask(() => callback(...args)),
  exit: unsupported("process.exit", "throw new Stop(reason)"),
};

Object.assign(globalThis, { Buffer, process, global: globalThis, __dirname: "/" });

const FILES_ADVICE = "data files are read with readFileSync, or with openSync and readSync";
const SOCKETS_ADVICE =
  'only sources and sinks have sockets; if this is one, add "millstream": { "sockets": true } to package.json';

export const MODULES: Record<string, [members: object, advice: string]> = {
  buffer: [{ Buffer, INSPECT_MAX_BYTES, kMaxLength, SlowBuffer, atob, btoa }, "there is only Buffer"],
  crypto: [
    {
      ...crypto,
      webcrypto: crypto,
      timingSafeEqual,
      randomBytes: (size: number) => crypto.getRandomValues(Buffer.alloc(size)),
      createHash: (name: string) => hasher(hashNamed(name).create()),
      createHmac: (name: string, key: unknown) => hasher(hmac.create(hashNamed(name), bytesOf(key))),
    },
    CRYPTO_ADVICE,
  ],
  fs: [fs, FILES_ADVICE],
  "fs/promises": [promises, FILES_ADVICE],
  net: [{}, SOCKETS_ADVICE],
  process: [process, "it runs in a sandbox"],
  tls: [{}, SOCKETS_ADVICE],
};

/** Returns a module of Node.js. Each function that it lacks throws when it is called. */
export function nodeModule(name: string): object {
  const [members, advice] = MODULES[name] ?? [{}, "it runs in a sandbox without Node.js; for HTTP, use fetch"];
  if (typeof members === "function") return members;
  const isMember = (key: string | symbol) =>
    typeof key === "string" && !["then", "default", "__esModule"].includes(key);
  // It is the prototype, because the bundler copies the own properties of a module.
  const missing = new Proxy(
    {},
    {
      get: (plain, key) =>
        Reflect.get(plain, key) ?? (isMember(key) ? unsupported(`${name}.${String(key)}`, advice) : undefined),
    },
  );
  return Object.setPrototypeOf({ ...members }, missing);
}
