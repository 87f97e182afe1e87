// Runs the records of a batch concurrently, with the result of running them one after the other.
//
// Only the head, the first record that has not ended, may use state. In a plugin with state, the other records start their
// calls, and get the answers when they are the head. One that uses state before that is abandoned, and starts again as the head.

import { duringOutage, Retry, Stop } from "../src/errors.ts";
import { type Job, platform, type Sockets, type Work } from "../src/platform.ts";
import type { InputRecord } from "../src/record.ts";
import { keepShapes } from "../src/shapes.ts";
import {
  CALL_IS_OPEN,
  deliver,
  hasEvents,
  mayWake,
  NEVER_SETTLES,
  receive,
  runDueTimeouts,
  step,
  type Task,
  throwUnhandled,
  timeToWait,
  unhandledError,
} from "./loop.ts";
import { drain, unhandled } from "./promise.ts";

const IN_PROGRESS_MAX = 1024;
const SINK_RECORDS_MAX = 4096;
const SINK_WAIT_MS_MAX = 1000;
const PENDING = Symbol();

interface Scheduled extends Task {
  result: unknown;
  usesState?: boolean;
  isAbandoned?: boolean;
}

keepShapes({ record: 0, hasEnded: 0, result: 0 });

let head: Scheduled | undefined;

export function claimState(): void {
  const task = platform.attempt as Scheduled | undefined;
  if (!task || task.hasEnded)
    throw new Stop("state can be used only while a record is processed: is an await missing?");
  task.usesState = true;
  if (task === head) return;
  task.isAbandoned = true;
  task.fault = { error: new Retry("an earlier record may still change the state, so this one will start again") };
  throw task.fault.error;
}

export function run(job: Job): void {
  if (!(job.concurrency >= 1)) throw new Stop("concurrency must be 1 or more");
  const limit = Math.min(job.concurrency, IN_PROGRESS_MAX);
  const queue: Scheduled[] = [];
  runDueTimeouts();
  try {
    for (let record = job.next(); record; record = job.next()) {
      const task = start(job, record, queue.length === 0);
      if (task === head && task.result !== PENDING) {
        finish(job, task);
        continue;
      }
      queue.push(task);
      // If this record has used state before it waits, the next one would probably be abandoned.
      while (queue.length >= (task.usesState ? 1 : limit)) advance(job, queue);
    }
    while (queue.length > 0) advance(job, queue);
    throwUnhandled();
  } catch (error) {
    for (const task of queue) abandon(task, error);
    throw error;
  }
}

/** Runs the records of a sink. It has no state, so each ends as soon as it can. */
export function serve(work: Work): void {
  if (!(work.concurrency >= 1)) throw new Stop("concurrency must be 1 or more");
  const limit = Math.min(Math.floor(work.concurrency), SINK_RECORDS_MAX);
  const open = new Set<Scheduled>();
  try {
    for (;;) {
      // Only a further record could settle the promises of the open ones then.
      let isStuck = open.size > 0 && !hasEvents();
      const answers = work.take(limit - open.size, isStuck ? 0 : Math.min(timeToWait(), SINK_WAIT_MS_MAX));
      for (let left = answers; left > 0; left--) receive();
      runDueTimeouts();
      if (platform.sockets) pollSockets(platform.sockets, open);
      for (let record = work.next(); record; record = work.next()) {
        isStuck = false;
        const task = start(work, record, true);
        if (task.result === PENDING) open.add(task);
        else finish(work, task);
      }
      for (const task of open) {
        if (isStuck) fail(task, new Error(NEVER_SETTLES));
        if (task.result === PENDING) continue;
        open.delete(task);
        finish(work, task);
      }
      throwUnhandled(open);
    }
  } catch (error) {
    for (const task of open) abandon(task, error);
    throw error;
  }
}

function pollSockets(sockets: Sockets, open: Set<Scheduled>): void {
  // A timer or a write may have ended a connection, and the poll forgets that if another one works.
  noteOutage(sockets, open);
  sockets.poll(0);
  noteOutage(sockets, open);
}

let notedOutage: Error | undefined;

function noteOutage({ outage }: Sockets, open: Set<Scheduled>): void {
  // Nothing says which of the records have used the connection that has failed.
  if (outage && outage !== notedOutage) for (const task of open) task.outage = outage;
  notedOutage = outage;
}

function start(job: Job, record: InputRecord, isHead: boolean): Scheduled {
  const task: Scheduled = { record, hasEnded: false, result: PENDING };
  if (isHead) head = task;
  else if (platform.hasState) task.held = [];
  platform.attempt = task;
  try {
    const result = job.handle(record, job.context) as PromiseLike<unknown> | undefined;
    if (typeof result?.then === "function") follow(task, result);
    else task.result = result;
  } catch (error) {
    fail(task, error);
  }
  drain();
  platform.attempt = undefined;
  if (task.openCalls && task.result !== PENDING) fail(task, new Error(CALL_IS_OPEN));
  return task;
}

function follow(task: Scheduled, promise: PromiseLike<unknown>): void {
  promise.then(
    (result) => {
      task.result = result;
      if (task.openCalls) fail(task, new Error(CALL_IS_OPEN));
    },
    (error) => fail(task, error),
  );
}

function fail(task: Scheduled, error: unknown): void {
  // A driver's timeout may leave the connection open, and have an error of any class.
  task.outage ??= platform.sockets?.timedOut();
  task.fault ??= { error };
  task.result = undefined;
}

/** Brings the first record of the queue one step nearer to its end. */
function advance(job: Job, queue: Scheduled[]): void {
  const task = queue[0];
  if (task.isAbandoned) {
    if (task.hasWritten)
      throw new Stop("a request would be sent twice: await it before you use state, or set the option concurrency: 1");
    abandon(task, undefined);
    // The class is part of the plugin's script, not of the engine.
    queue[0] = start(job, (task.record.constructor as typeof InputRecord).renew(task.record), true);
    return;
  }
  head = task;
  release(task);
  if (task.result !== PENDING) {
    queue.shift();
    finish(job, task);
    return;
  }
  // The head may wait for a promise of a later record, such as a cached response.
  const holder = mayWake(task) ? undefined : queue.find(({ held }) => held?.length);
  if (holder) release(holder);
  else if (!step()) fail(task, new Error(NEVER_SETTLES));
}

function release(task: Scheduled): void {
  const { held } = task;
  if (!held) return;
  task.held = undefined;
  for (const event of held) deliver(task, event);
}

function abandon(task: Scheduled, error: unknown): void {
  fail(task, error);
  task.hasEnded = true;
  release(task);
}

function finish(job: Job, task: Scheduled): void {
  task.hasEnded = true;
  if (unhandled.size > 0) {
    for (const [promise, { reason, owner }] of unhandled) {
      if (owner !== task) continue;
      unhandled.delete(promise);
      fail(task, unhandledError(reason));
    }
  }
  try {
    if (task.fault) throw task.fault.error;
    job.accept(task, task.result);
  } catch (error) {
    fail(task, error);
    const blamed = duringOutage(error, task.outage ?? platform.sockets?.outage);
    // After an older failure, the record is bad, or the plugin has kept the broken connection. A new instance tells which.
    if (blamed !== error && !task.outage) throw blamed;
    job.reject(task, blamed);
  }
}
