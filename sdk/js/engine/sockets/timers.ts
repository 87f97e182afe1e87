// The timers of Node.js, which are objects. Those of unenv run their callbacks at once.

import { addTimeout, removeTimeout } from "../loop.ts";

type Callback = (...args: unknown[]) => void;

export class Timeout {
  readonly #start: () => number;
  #id: number;
  #isClosed = false;

  constructor(callback: () => void, delay: unknown, repeats: boolean) {
    this.#start = () => addTimeout(callback, delay, repeats);
    this.#id = this.#start();
  }

  refresh(): this {
    removeTimeout(this.#id);
    if (!this.#isClosed) this.#id = this.#start();
    return this;
  }

  close(): void {
    this.#isClosed = true;
    removeTimeout(this.#id);
  }

  // A timer never keeps a plugin running.
  ref(): this {
    return this;
  }

  unref(): this {
    return this;
  }

  [Symbol.toPrimitive](): number {
    return this.#id;
  }
}

function clear(timeout: unknown): void {
  if (timeout instanceof Timeout) timeout.close();
  else removeTimeout(Number(timeout));
}

export const timers = {
  setTimeout: (callback: Callback, delay: unknown, ...args: unknown[]) =>
    new Timeout(() => callback(...args), delay, false),
  setInterval: (callback: Callback, delay: unknown, ...args: unknown[]) =>
    new Timeout(() => callback(...args), delay, true),
  setImmediate: (callback: Callback, ...args: unknown[]) => new Timeout(() => callback(...args), 0, false),
  clearTimeout: clear,
  clearInterval: clear,
  clearImmediate: clear,
};

function wait(delay: unknown, value?: unknown, { signal }: { signal?: AbortSignal } = {}): Promise<unknown> {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const abort = () => reject(signal?.reason);
    signal?.addEventListener("abort", abort);
    timers.setTimeout(() => {
      signal?.removeEventListener("abort", abort);
      resolve(value);
    }, delay);
  });
}

export const promisedTimers = { setTimeout: wait, setImmediate: (value?: unknown) => wait(0, value) };
