// The event loop: open calls, sockets, and the timers of `setTimeout`.

import { isThenable, Stop } from "../src/errors.ts";
import { noteBuffers } from "../src/garbage.ts";
import { type Attempt, platform } from "../src/platform.ts";
import { type CallOutcome, type CallRequest, imports } from "./imports.ts";
import { drain, unhandled } from "./promise.ts";

/** An attempt, with the fields of the loop and the scheduler. */
export interface Task extends Attempt {
  /** The error of a call to a service that is unavailable. A library may hide it in one of its own. */
  outage?: Error | undefined;
  /** True after a call that may have changed something. */
  hasWritten?: boolean;
  /** Present while its events must wait for the records before it. */
  held?: (() => void)[] | undefined;
  openCalls?: number;
  /** An error that the author's code can't catch. */
  fault?: { error: unknown };
}

interface Timeout {
  id: number;
  at: number;
  delay: number;
  owner: Task | undefined;
  run(): void;
}

const calls = new Map<number, { owner: Task | undefined; answer(outcome: CallOutcome): void }>();
const timeouts = new Map<number, Timeout>();
/** No timeout is due before this time. */
let earliest = Infinity;
let lastId = 0;
/** The delay of the timeout whose callback, or the code that it has woken, is running. */
export let expiredMs = 0;

/** Starts a call. The returned function abandons it. */
export function startCall(request: CallRequest, answer: (outcome: CallOutcome) => void): () => void {
  noteBuffers(request.body?.length ?? 0);
  const owner: Task | undefined = platform.attempt;
  if (owner?.fault) throw owner.fault.error;
  if (owner && !owner.hasEnded) request.offset = owner.record.offset;
  const host = imports()["millstream:calls/calls@0.6.0"];
  if (!host) {
    const error = new Stop("the build has left out fetch, as no code names it: add the line `globalThis.fetch;`");
    // A fallback for failed calls must not hide it.
    if (owner) owner.fault = { error };
    throw error;
  }
  const id = host.start(isInRun && owner && !owner.hasEnded ? withRecord(request, owner) : request);
  let isOpen = true;
  const close = () => {
    if (isOpen && owner?.openCalls) owner.openCalls--;
    isOpen = false;
    calls.delete(id);
  };
  if (owner) owner.openCalls = (owner.openCalls ?? 0) + 1;
  calls.set(id, {
    owner,
    answer(outcome) {
      close();
      answer(outcome);
    },
  });
  return close;
}

/** A sink has records of several partitions, so the host needs more than an offset for the Idempotency-Key. */
function withRecord(request: CallRequest, { record }: Task): CallRequest {
  const place = `${record.topic} ${record.partition} ${record.offset} ${record.timestamp}`;
  return { ...request, headers: [...request.headers, ["millstream-record", place]] };
}

export function addTimeout(callback: () => void, delay: unknown, repeats: boolean): number {
  const id = ++lastId;
  const schedule = () => {
    timeout.at = performance.now() + timeout.delay;
    earliest = Math.min(earliest, timeout.at);
  };
  const run = () => {
    if (!timeouts.has(id)) return;
    if (repeats) schedule();
    else timeouts.delete(id);
    callback();
  };
  const timeout = { id, at: 0, delay: Number(delay) || 0, owner: platform.attempt, run };
  timeouts.set(id, timeout);
  schedule();
  return id;
}

export function removeTimeout(id: number): void {
  timeouts.delete(id);
}

/** Runs an event as part of its record, now or when it is that record's turn. */
export function deliver(owner: Task | undefined, event: () => void): void {
  if (owner?.held) {
    owner.held.push(event);
    return;
  }
  const outer = platform.attempt;
  platform.attempt = owner;
  try {
    event();
  } catch (reason) {
    unhandled.set(event, { reason, owner });
  }
  drain();
  platform.attempt = outer;
}

/** Returns true if a timeout was due. */
export function runDueTimeouts(): boolean {
  if (earliest === Infinity) return false;
  const now = performance.now();
  if (earliest > now) return false;
  const due = [...timeouts.values()].filter(({ at }) => at <= now).sort((a, b) => a.at - b.at);
  for (const timeout of due) timeout.at = Infinity;
  findEarliest();
  for (const { owner, run, delay } of due) {
    expiredMs = delay;
    deliver(owner, run);
  }
  expiredMs = 0;
  return due.length > 0;
}

function findEarliest(): void {
  earliest = Infinity;
  for (const { at } of timeouts.values()) earliest = Math.min(earliest, at);
}

/** Returns true if a call is open, or this record has a timeout. */
export function mayWake(task: Task): boolean {
  return calls.size > 0 || [...timeouts.values()].some(({ owner }) => owner === task);
}

/** Waits for an event, and runs it. Returns false if none can come. The host's wait for an answer delays all others. */
export function step(): boolean {
  const hasRunTimeouts = runDueTimeouts();
  if ((isInRun && platform.sockets?.poll(0)) || hasRunTimeouts) return true;
  if (calls.size > 0 && receive()) return true;
  findEarliest();
  if (isInRun ? platform.sockets?.poll(timeToTimeout()) : platform.sockets?.leaveInit()) return true;
  if (timeToWait() === Infinity) return false;
  const timers = isInRun && imports()["millstream:plugin/timers@0.2.0"];
  if (timers) timers.sleep(timeToWait());
  else block(timeToWait());
  return true;
}

/** Waits for the answer of any call, and passes it on. Returns false if the host has no open call. */
export function receive(): boolean {
  const answer = imports()["millstream:calls/calls@0.6.0"]?.next();
  if (!answer) return false;
  const call = calls.get(answer.call);
  calls.delete(answer.call);
  if (answer.outcome.tag === "ok") noteBuffers(2 * answer.outcome.val.body.length);
  if (call) deliver(call.owner, () => call.answer(answer.outcome));
  return true;
}

/** Returns the milliseconds until a timeout or a socket may be due, or Infinity. */
export function timeToWait(): number {
  return Math.min(timeToTimeout(), timeToPoll());
}

function timeToTimeout(): number {
  return Math.max(0, Math.ceil(earliest - performance.now()));
}

function timeToPoll(): number {
  return isInRun && platform.sockets ? platform.sockets.timeToPoll() : Infinity;
}

export function hasEvents(): boolean {
  return calls.size > 0 || timeouts.size > 0 || timeToPoll() < Infinity;
}

let isInRun = false;

function block(milliseconds: number): void {
  const pollable = imports()["wasi:clocks/monotonic-clock@0.2.12"].subscribeDuration(milliseconds * 1e6);
  pollable.block();
  pollable[Symbol.dispose]();
}

export const NEVER_SETTLES = "it waits for a promise that nothing will settle";
export const CALL_IS_OPEN = "a fetch has not ended: is an await missing?";

/** Calls an exported function, and runs the loop until its result is there. */
export function complete(call: () => unknown, isRun: boolean): unknown {
  isInRun = isRun;
  const result = call();
  if (!isThenable(result)) return result;
  let finish: (() => unknown) | undefined;
  result.then(
    (value) => {
      finish = () => value;
    },
    (error) => {
      finish = () => {
        throw error;
      };
    },
  );
  try {
    for (drain(); !finish;) {
      throwUnhandled();
      if (!step()) throw new Stop(NEVER_SETTLES);
    }
    const value = finish();
    throwUnhandled();
    if (isRun && !imports()["millstream:plugin/timers@0.2.0"]?.stopping()) checkAwaited();
    return value;
  } finally {
    cancelCalls();
  }
}

/** Throws if code outside of records has an open call. */
export function checkAwaited(): void {
  for (const { owner } of calls.values()) if (!owner) throw new Stop(CALL_IS_OPEN);
}

/** Throws the first error that nothing has handled, unless it belongs to a record that has failed anyway. */
export function throwUnhandled(open?: Set<unknown>): void {
  for (const [promise, { owner, reason }] of unhandled) {
    // A record that is still open may handle it yet.
    if (open?.has(owner)) continue;
    unhandled.delete(promise);
    if ((owner as Task | undefined)?.fault) continue;
    unhandled.clear();
    throw unhandledError(reason);
  }
}

export function unhandledError(cause: unknown): Error {
  return new Error("nothing has handled an error (is an await missing?)", {
    cause: cause instanceof Error ? cause : new Error(String(cause)),
  });
}

/** The host cancels open calls when an export returns. Code that has cached their promises must not wait for ever. */
function cancelCalls(): void {
  for (const { owner, answer } of [...calls.values()]) {
    deliver(owner, () => answer({ tag: "err", val: { tag: "unavailable", val: "the call was cancelled" } }));
  }
  unhandled.clear();
}
