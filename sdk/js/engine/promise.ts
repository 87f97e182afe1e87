// The engine's Promise. QuickJS runs no jobs during a synchronous export, so the build turns async functions into
// generators, and their jobs wait here. Each job runs as part of the record that has registered it.

import { type Attempt, platform } from "../src/platform.ts";

type Callback = (value: unknown) => unknown;

interface Microtask {
  run(): void;
  owner: Attempt | undefined;
  next?: Microtask | undefined;
}

let first: Microtask | undefined;
let last: Microtask | undefined;

/** Rejected promises that have no handler yet. */
export const unhandled = new Map<object, { reason: unknown; owner: Attempt | undefined }>();

function enqueue(task: Microtask): void {
  if (first && last) last.next = task;
  else first = task;
  last = task;
}

/** Runs jobs until none is left. A job may call it again. */
export function drain(): void {
  if (!first) return;
  const outer = platform.attempt;
  while (first) {
    const task: Microtask = first;
    first = task.next;
    task.next = undefined;
    platform.attempt = task.owner;
    task.run();
  }
  last = undefined;
  platform.attempt = outer;
}

export class QueuedPromise {
  /** Undefined once the promise is settled. */
  #waiting: Microtask[] | undefined = [];
  #isRejected = false;
  #value: unknown;

  constructor(executor: (resolve: Callback, reject: Callback) => void) {
    if (typeof executor !== "function") throw new TypeError("the argument of a Promise must be a function");
    if (executor !== derived) this.#execute(executor);
  }

  // biome-ignore lint/suspicious/noThenProperty: it is a promise
  then(onFulfilled?: Callback, onRejected?: Callback): QueuedPromise {
    const result = new QueuedPromise(derived);
    const run = () => {
      const callback = this.#isRejected ? onRejected : onFulfilled;
      try {
        if (typeof callback === "function") result.#resolve(callback(this.#value));
        else result.#settle(this.#isRejected, this.#value);
      } catch (error) {
        result.#settle(true, error);
      }
    };
    const task = { run, owner: platform.attempt, next: undefined };
    if (this.#waiting) this.#waiting.push(task);
    else enqueue(task);
    if (this.#isRejected) unhandled.delete(this);
    return result;
  }

  static resolve(value?: unknown): QueuedPromise {
    if (value instanceof QueuedPromise && value.constructor === QueuedPromise) return value;
    const result = new QueuedPromise(derived);
    result.#resolve(value);
    return result;
  }

  #execute(executor: (resolve: Callback, reject: Callback) => void): void {
    let isDecided = false;
    const reject = (reason: unknown) => {
      if (!isDecided) this.#settle(true, reason);
      isDecided = true;
    };
    try {
      executor((value) => {
        if (isDecided) return;
        isDecided = true;
        this.#resolve(value);
      }, reject);
    } catch (error) {
      reject(error);
    }
  }

  #resolve(value: unknown): void {
    try {
      if (value === this) throw new TypeError("a promise can't be resolved with itself");
      const then = (typeof value === "object" || typeof value === "function") && (value as QueuedPromise | null)?.then;
      if (typeof then === "function") enqueue({ run: () => this.#execute(then.bind(value)), owner: platform.attempt });
      else this.#settle(false, value);
    } catch (error) {
      this.#settle(true, error);
    }
  }

  #settle(isRejected: boolean, value: unknown): void {
    const waiting = this.#waiting as Microtask[];
    this.#waiting = undefined;
    this.#isRejected = isRejected;
    this.#value = value;
    if (isRejected && waiting.length === 0) unhandled.set(this, { reason: value, owner: platform.attempt });
    for (let index = 0; index < waiting.length; index++) enqueue(waiting[index]);
  }
}

/** The executor of a promise that the class settles itself. */
function derived(): void {}

/** The standard defines `all`, `finally` and the rest by the constructor and `then`, so the native ones serve. */
function inherit(target: object, native: object): void {
  for (const key of Reflect.ownKeys(native)) {
    if (key !== "name" && Object.hasOwn(target, key)) continue;
    Object.defineProperty(target, key, Object.getOwnPropertyDescriptor(native, key) as PropertyDescriptor);
  }
}

inherit(QueuedPromise, Promise);
inherit(QueuedPromise.prototype, Promise.prototype);
Object.assign(globalThis, {
  Promise: QueuedPromise,
  queueMicrotask: (callback: () => void) => void QueuedPromise.resolve().then(() => callback()),
});
// It would wait for the native queue.
Reflect.deleteProperty(Array, "fromAsync");
