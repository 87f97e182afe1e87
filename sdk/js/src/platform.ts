// The boundary between the SDK and the place where it runs: the engine in a component, or the harness in Node.js.

import type { Contract } from "./contract.ts";
import type { InputRecord } from "./record.ts";

/** The default export of a plugin's main file. */
export interface Plugin<Config = unknown> {
  /** The functions of each exported interface of the contract. */
  readonly exports: Record<string, object>;
  readonly readConfig: (json: string) => Config;
}

/** One run of the author's function for one record. */
export interface Attempt {
  readonly record: InputRecord;
  /** The messages that a sink's function has sent. */
  sent?: Uint8Array[];
  hasEnded: boolean;
}

/** The records of a batch. `accept` and `reject` are called in the order of the records. */
export interface Job {
  readonly concurrency: number;
  /** Returns the next record, or undefined at the end. */
  next(): InputRecord | undefined;
  readonly context: unknown;
  handle(record: InputRecord, context: unknown): unknown;
  /** Takes the result of `handle`. If it throws, `reject` is called. */
  accept(attempt: Attempt, result: unknown): void;
  /** Takes an error. If it throws, the job ends. */
  reject(attempt: Attempt, error: unknown): void;
}

/** The records of a sink, which end in any order. `next` begins the next of the offered ones. */
export interface Work extends Job {
  /** Waits for offers or answers, and returns the number of the answers. It throws when the sink is told to stop. */
  take(maxRecords: number, timeoutMs: number): number;
}

/** The connections of `node:net`. */
export interface Sockets {
  /** The failure of a connection, until any connection works again. Drivers hide it in errors of their own. */
  outage: Error | undefined;
  /** Returns an error if a timer has woken the running code while a connection waits for an answer. */
  timedOut(): Error | undefined;
  /** Returns the milliseconds until a connection is due, or Infinity. */
  timeToPoll(): number;
  /** Serves one connection, for which it may wait this long. Returns false if it has done nothing. */
  poll(waitMs: number): boolean;
  /** Resolves when `init` can't go on without a connection. The host opens them only in `run`. */
  untilNeeded(): Promise<void>;
  /** Resolves that promise, and returns true, if a connection waits. */
  leaveInit(): boolean;
}

/** The functions of engine/text.wat. */
export interface Native {
  /** Returns null if the bytes are not UTF-8. */
  decode(bytes: Uint8Array): string | null;
  encode(text: string): Uint8Array;
  /** Returns true if 16 digits follow another character than a digit, a point or a quote. */
  hasLongInteger(json: string): boolean;
  equal(a: Uint8Array, b: Uint8Array): boolean;
  /** Returns a character for the lower seven bits of each byte. */
  ascii(bytes: Uint8Array): string;
  /** Returns a row for each record: see batch.ts. */
  index(records: Uint8Array): Uint8Array;
  /** Returns the outputs for a step of each record: see results.ts. `delta` is the index delta of the first record. */
  pack(records: Uint8Array, steps: string, delta: number): Uint8Array;
}

export interface Platform extends Native {
  /** The imported interfaces. The build imports those whose names are in the bundle, so always write a name in full. */
  host: Contract;
  /** The attempt to which the running code belongs. */
  attempt: Attempt | undefined;
  /** True if the plugin has declared state or timers. */
  hasState: boolean;
  /** True while the SDK writes JSON. */
  isWritingJson: boolean;
  /** True if all built-in functions take proxies. The `structuredClone` of Node.js does not. */
  allowsProxies?: boolean;
  /** Returns the innermost place of a stack trace that is in the author's files, like `plugin.ts:7`. */
  locate(stack: string): string | undefined;
  run(job: Job): void | Promise<void>;
  /** Runs until one of the functions throws. */
  serve(work: Work): void | Promise<void>;
  /** Only the engine of a plugin with sockets has them. */
  sockets?: Sockets;
  /** Throws unless all records before the current one have ended. */
  claimState(): void;
  /** Throws if code outside of records has an open call. */
  checkAwaited?(): void;
}

// The engine and the plugin are bundled separately, so they meet in a global.
const shared = globalThis as { __millstream?: Partial<Platform> };
shared.__millstream ??= {};
export const platform = shared.__millstream as Platform;
