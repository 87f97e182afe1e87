// Installs the globals of the web.

import { deserialize, serialize } from "@ungap/structured-clone";
import fromAsync from "core-js-pure/stable/array/from-async.js";
import { Event, EventTarget } from "event-target-shim";
import { ReadableStream, TransformStream, WritableStream } from "web-streams-polyfill";
import { addTimeout, removeTimeout } from "../loop.ts";
import { unsupported } from "../unsupported.ts";
import { AbortController, AbortSignal } from "./abort.ts";
import { console } from "./console.ts";
import { CryptoKey, crypto, random } from "./crypto.ts";
import { TextDecoder, TextEncoder } from "./encoding.ts";
import { fetch } from "./fetch.ts";
import { Headers } from "./headers.ts";
import { Request, Response } from "./messages.ts";
import { URL, URLSearchParams } from "./url.ts";

type Callback = (...args: unknown[]) => void;

const monotonic = performance.now.bind(performance);
let origin = 0;
const clock = { timeOrigin: 0, now: () => monotonic() - origin };

/** The snapshot has the clock of the build. */
export function startClock(): void {
  origin = monotonic();
  clock.timeOrigin = Date.now();
}

Math.random = random;
Object.defineProperty(Array, "fromAsync", { value: fromAsync, writable: true, configurable: true });
Object.assign(globalThis, {
  AbortController,
  AbortSignal,
  CryptoKey,
  Event,
  EventTarget,
  Headers,
  ReadableStream,
  Request,
  Response,
  TextDecoder,
  TextEncoder,
  TransformStream,
  URL,
  URLSearchParams,
  WritableStream,
  console,
  crypto,
  fetch,
  self: globalThis,
  performance: clock,
  structuredClone: (value: unknown) => deserialize(serialize(value)),
  setTimeout: (callback: Callback, delay: unknown, ...args: unknown[]) =>
    addTimeout(() => callback(...args), delay, false),
  setInterval: (callback: Callback, delay: unknown, ...args: unknown[]) =>
    addTimeout(() => callback(...args), delay, true),
  setImmediate: (callback: Callback, ...args: unknown[]) => addTimeout(() => callback(...args), 0, false),
  clearTimeout: removeTimeout,
  clearInterval: removeTimeout,
  clearImmediate: removeTimeout,
  Blob: unsupported("Blob", "use a Uint8Array"),
  FormData: unsupported("FormData", "use URLSearchParams"),
});
