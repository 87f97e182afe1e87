// The host's TCP connections, as events of the loop.
//
// The host can wait for only one connection at a time, and not for a connection together with records or calls. So the
// connections take turns with short reads. The longer one is quiet, the less often it is read.

import type { Variant } from "../../src/errors.ts";
import { noteBuffers } from "../../src/garbage.ts";
import type { Sockets } from "../../src/platform.ts";
import { imports, type TcpConnection } from "../imports.ts";
import { deliver, expiredMs } from "../loop.ts";

/** The host's limit. Further connections wait until one is closed. */
const CONNECTIONS_MAX = 16;
const CONNECT_MS_MAX = 10_000;
const WRITE_MS_MAX = 30_000;
const READ_BYTES_MAX = 256 << 10;
/** A server may stop reading until its answers are read, and a write would then block until it times out. */
const WRITE_BYTES_BETWEEN_READS = 64 << 10;
const READ_GAP_MS_MAX = 250;
/** The host can't close one direction. So after `end`, the connection is closed when it has been quiet this long. */
const LINGER_MS = 1000;
/** A driver that closes a connection after so long a wait for an answer has timed out. */
const TIMED_OUT_MS_MIN = 1000;
/** A shorter timer only defers work, and is not a driver's timeout. */
const TIMER_MS_MIN = 100;

const CODES: Record<string, string> = { "timed-out": "ETIMEDOUT", closed: "ECONNRESET", invalid: "EINVAL" };

export interface Listener {
  /** The connection is open, or TLS has begun. */
  onReady(): void;
  onData(bytes: Uint8Array): void;
  onClosed(error?: Error): void;
}

const connections = new Set<Connection>();
let handles = 0;
/** It ends the run at the next poll. A driver would hide it, and connect again for ever. */
let fatal: unknown;
let endInit: (() => void) | undefined;

export class Connection {
  listener: Listener;
  readonly #host: string;
  readonly #port: number;
  #handle: TcpConnection | undefined;
  #needsHandshake = false;
  #output: { bytes: Uint8Array; done(): void } | undefined;
  #writeBytesLeft = WRITE_BYTES_BETWEEN_READS;
  #isPaused = false;
  #hasEnded = false;
  #expectsAnswer = true;
  #activeAt = performance.now();
  #dueAt = this.#activeAt;

  constructor(host: string, port: number, listener: Listener) {
    this.#host = host;
    this.#port = port;
    this.listener = listener;
    connections.add(this);
  }

  /** The time of its next turn. */
  get dueAt(): number {
    if (!this.#handle) return handles < CONNECTIONS_MAX ? this.#dueAt : this.#dueAt + CONNECT_MS_MAX;
    return this.#isPaused && !this.#output && !this.#needsHandshake ? Infinity : this.#dueAt;
  }

  get isOpen(): boolean {
    return this.#handle !== undefined;
  }

  startTls(): void {
    this.#needsHandshake = true;
    this.#isPaused = false;
    this.#touch(true);
  }

  /** Takes one write at a time. If the connection fails, the listener is told, and `done` is not called. */
  write(bytes: Uint8Array, done: () => void): void {
    this.#output = { bytes, done };
    if (this.#handle && !this.#needsHandshake) this.#attempt(() => this.#flush());
  }

  setPaused(isPaused: boolean): void {
    this.#isPaused = isPaused;
  }

  end(): void {
    this.#hasEnded = true;
    this.#touch(true);
  }

  /** Returns an error if it is the server's turn to speak. */
  unanswered(): Error | undefined {
    if (!this.#expectsAnswer) return undefined;
    return unavailable(`${this.#host}:${this.#port} has not answered in time`, "ETIMEDOUT");
  }

  /** Closes the connection at the plugin's wish. */
  abandon(): void {
    const isLate = expiredMs >= TIMER_MS_MIN || performance.now() - this.#activeAt >= TIMED_OUT_MS_MIN;
    if (isLate) sockets.outage = this.unanswered() ?? sockets.outage;
    this.#close();
  }

  #close(): void {
    if (!connections.delete(this)) return;
    if (this.#handle) handles--;
    this.#handle?.[Symbol.dispose]();
    this.#handle = undefined;
  }

  /** Does the next piece of work. A read may wait this long. */
  turn(waitMs: number): void {
    this.#attempt(() => {
      if (!this.#handle) this.#connect();
      else if (this.#needsHandshake) this.#handshake(this.#handle);
      else if (this.#isPaused || !this.#read(this.#handle, this.#output ? 0 : waitMs)) {
        this.#writeBytesLeft = WRITE_BYTES_BETWEEN_READS;
        this.#flush();
      }
    });
  }

  #connect(): void {
    if (handles >= CONNECTIONS_MAX) {
      const val = `can't connect to ${this.#host}:${this.#port}: ${CONNECTIONS_MAX} connections are open already; use a smaller pool`;
      throw Object.assign(new Error(val), { payload: { tag: "timed-out", val } });
    }
    const tcp = imports()["millstream:tcp/tcp@0.5.0"];
    this.#handle = tcp?.connect(this.#host, this.#port, CONNECT_MS_MAX);
    handles++;
    if (!this.#needsHandshake) this.#becomeReady();
  }

  #handshake(handle: TcpConnection): void {
    handle.startTls(CONNECT_MS_MAX);
    this.#needsHandshake = false;
    this.#becomeReady();
  }

  #becomeReady(): void {
    sockets.outage = undefined;
    // Some servers speak first.
    this.#touch(true);
    this.#flush();
    deliver(undefined, () => this.listener.onReady());
  }

  /** Returns true if bytes have arrived. */
  #read(handle: TcpConnection, waitMs: number): boolean {
    const bytes = handle.read(READ_BYTES_MAX, this.#expectsAnswer && !this.#output ? Math.max(waitMs, 1) : waitMs);
    if (bytes.length > 0) {
      noteBuffers(bytes.length);
      sockets.outage = undefined;
      this.#touch(false);
      this.#writeBytesLeft = WRITE_BYTES_BETWEEN_READS;
      deliver(undefined, () => this.listener.onData(bytes));
      return true;
    }
    const now = performance.now();
    const quietMs = now - this.#activeAt;
    this.#dueAt = now + Math.min(this.#expectsAnswer ? quietMs / 4 : quietMs, READ_GAP_MS_MAX);
    if (this.#hasEnded && quietMs >= LINGER_MS) {
      this.#close();
      this.listener.onClosed();
    }
    return false;
  }

  #flush(): void {
    const output = this.#output;
    if (!output || !this.#handle) return;
    const part = output.bytes.subarray(0, this.#writeBytesLeft);
    if (part.length > 0) this.#handle.write(part, WRITE_MS_MAX);
    this.#writeBytesLeft -= part.length;
    output.bytes = output.bytes.subarray(part.length);
    this.#touch(true);
    if (output.bytes.length > 0) return;
    this.#output = undefined;
    output.done();
  }

  #touch(expectsAnswer: boolean): void {
    this.#activeAt = performance.now();
    // A connection that writes all the time must not lose its place in the line.
    this.#dueAt = expectsAnswer ? Math.min(this.#dueAt, this.#activeAt) : this.#activeAt;
    this.#expectsAnswer = expectsAnswer;
  }

  #attempt(work: () => void): void {
    try {
      work();
    } catch (error) {
      const failure = (error as { payload?: Variant } | null)?.payload;
      if (!failure) throw error;
      this.#close();
      if (failure.tag === "stopping" || failure.tag === "not-granted") fatal ??= error;
      else this.#fail(failure);
    }
  }

  #fail({ tag, val = tag }: Variant): void {
    const code = val.endsWith("connection refused") ? "ECONNREFUSED" : (CODES[tag] ?? "EIO");
    const error = unavailable(val, code);
    // A driver may connect again for ever, and tell nobody.
    if (tag !== "closed" && val !== sockets.outage?.message) console.warn(val);
    if (!this.#hasEnded) sockets.outage = error;
    this.listener.onClosed(tag === "closed" && !this.#output ? undefined : error);
  }
}

function unavailable(val: string, code: string): Error {
  // Drivers log the stack, in which QuickJS leaves out the message.
  return Object.assign(new Error(val), { code, stack: `Error: ${val}`, payload: { tag: "unavailable", val } });
}

function byTurn(): Connection[] {
  return [...connections].filter(({ dueAt }) => dueAt < Infinity).sort((a, b) => a.dueAt - b.dueAt);
}

function timeUntil(connection: Connection | undefined): number {
  return connection ? Math.max(0, Math.ceil(connection.dueAt - performance.now())) : Infinity;
}

export const sockets: Sockets = {
  outage: undefined,
  timedOut: () => (expiredMs < TIMER_MS_MIN ? undefined : [...connections].map((c) => c.unanswered()).find(Boolean)),
  timeToPoll: () => (fatal ? 0 : timeUntil(byTurn()[0])),
  poll(waitMs) {
    if (fatal) throw fatal;
    const [first, second] = byTurn();
    const mayWait = waitMs > 0 && first?.isOpen;
    if (timeUntil(first) > 0 && !mayWait) return false;
    // Records share a connection, so its events belong to none of them.
    deliver(undefined, () => first.turn(Math.min(waitMs, timeUntil(second), READ_GAP_MS_MAX)));
    if (fatal) throw fatal;
    return true;
  },
  untilNeeded: () =>
    new Promise((resolve) => {
      endInit = resolve;
    }),
  leaveInit() {
    const resolve = connections.size > 0 && endInit;
    if (!resolve) return false;
    endInit = undefined;
    deliver(undefined, resolve);
    return true;
  },
};
