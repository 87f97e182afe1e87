// The host of unit tests: one partition, with its state and timers in memory.

import type { Batch, Contract, Rejection, StoredEntry, Timer } from "./contract.ts";
import { platform } from "./platform.ts";
import { recordsOf } from "./record.ts";
import { compareKeys, keyId } from "./state.ts";

/** A failed attempt of a sink. */
export interface Retried extends Rejection {
  /** The delay that a `Retry` has asked for, in milliseconds. */
  after: number | null;
}

function hostError(tag: string, val = tag): Error {
  return Object.assign(new Error(val), { payload: { tag, val } });
}

export class MemoryHost {
  stores = new Map<string, Map<string, StoredEntry & { expires: number }>>();
  timers = new Map<string, Timer>();
  readonly formats = new Map<string, number>();
  readonly metrics: Record<string, number> = {};
  secrets: Record<string, string> = {};
  eventTime: number | null = null;
  /** The time by which the test has advanced the wall clock. */
  skipped = 0;
  position: Uint8Array | null = null;
  /** A source is told to stop when it has sent so often. */
  sendsMax = Infinity;
  sent: Uint8Array[] = [];
  /** Each batch has one record. */
  unpolled: Batch[] = [];
  rejected: Rejection[] = [];
  /** These records are not offered again while they are listed here. */
  retried: Retried[] = [];
  polled = 0;
  committed = 0;
  /** By ticket. */
  readonly #offered: Batch[] = [];
  readonly #open = new Set<Batch>();

  now(): number {
    return Date.now() + this.skipped;
  }

  store(name: string) {
    if (!this.stores.has(name)) this.stores.set(name, new Map());
    return this.stores.get(name) as Map<string, StoredEntry & { expires: number }>;
  }

  readonly contract: Contract = {
    "millstream:plugin/metrics@0.2.0": {
      counter: (name, by) => Object.assign(this.metrics, { [name]: (this.metrics[name] ?? 0) + by }),
      gauge: (name, value) => Object.assign(this.metrics, { [name]: value }),
      histogram: (name, value) => Object.assign(this.metrics, { [name]: value }),
    },
    "millstream:plugin/secrets@0.2.0": {
      get: (name) => {
        const text = this.secrets[name];
        if (text === undefined) throw hostError("not-granted", `the secret "${name}" is not granted`);
        return { reference: () => text, reveal: () => platform.encode(text) };
      },
    },
    "millstream:plugin/timers@0.2.0": {
      sleep: () => this.#checkStop(),
      stopping: () => this.sent.length >= this.sendsMax,
    },
    "millstream:plugin/producer@0.2.0": {
      sendPacked: (messages) => {
        this.#checkStop();
        this.sent.push(messages);
      },
      flush() {},
    },
    "millstream:plugin/positions@0.2.0": {
      load: () => this.position,
      save: (position) => {
        this.position = position;
      },
    },
    "millstream:plugin/consumer@0.2.0": {
      pollBatch: (maxRecords) => {
        this.#checkStop();
        if (this.unpolled.length === 0) throw hostError("stopping");
        const batches = this.unpolled.splice(0, maxRecords);
        this.polled += batches.length;
        return batches;
      },
      commit: () => {
        this.committed = this.polled;
      },
      commitOffsets: (offsets) => {
        this.committed = offsets[0]?.offset ?? this.committed;
      },
      reject: (_, index, reason) => this.rejected.push({ index, reason }),
    },
    "millstream:queue/queue@0.8.0": {
      take: (maxRecords) => ({ batches: this.#offers(maxRecords), answers: 0 }),
      begin: (ticket) => {
        this.#open.add(this.#offered[ticket]);
        return true;
      },
      done: (ticket, outputs) => {
        if (outputs.length > 0) this.sent.push(outputs);
        this.#end(this.#offered[ticket]);
      },
      retry: (ticket, after, reason) => {
        const batch = this.#offered[ticket];
        this.#open.delete(batch);
        batch.attempt = (batch.attempt ?? 1) + 1;
        this.retried.push({ index: batch.baseOffset, after, reason });
      },
      reject: (ticket, reason) => {
        this.rejected.push({ index: this.#offered[ticket].baseOffset, reason });
        this.#end(this.#offered[ticket]);
      },
      failedResponse: () => null,
    },
    "millstream:state/stores@0.3.0": {
      open: (name, format) => this.formats.set(name, format),
      get: (name, keys) => keys.map((key) => this.store(name).get(keyId(key))?.value ?? null),
      scan: (name, start, end, atMost) =>
        [...this.store(name).values()]
          .filter(({ key }) => compareKeys(key, start) >= 0 && (!end || compareKeys(key, end) < 0))
          .sort((a, b) => compareKeys(a.key, b.key))
          .slice(0, atMost),
      write: (name, changes) => {
        const format = this.formats.get(name) ?? 0;
        for (const { key, value: bytes, lifetimeMs = Infinity } of changes) {
          if (bytes)
            this.store(name).set(keyId(key), { key, value: { bytes, format }, expires: this.now() + lifetimeMs });
          else this.store(name).delete(keyId(key));
        }
      },
    },
    "millstream:state/timers@0.3.0": {
      set: (timers) => {
        for (const timer of timers) this.timers.set(timerId(timer), timer);
      },
      cancel: (timers) => {
        for (const timer of timers) this.timers.delete(timerId(timer));
      },
      eventTime: () => this.eventTime,
    },
  };

  /** Removes and returns the due timers of a clock. */
  takeDue(clock: Timer["clock"]): Timer[] {
    const now = clock === "wall" ? this.now() : (this.eventTime ?? -1);
    const due = [...this.timers.values()].filter((timer) => timer.clock === clock && timer.at <= now);
    for (const timer of due) this.timers.delete(timerId(timer));
    return due.sort((a, b) => a.at - b.at || compareKeys(a.key, b.key));
  }

  advance(time: number): void {
    this.skipped += time;
    for (const store of this.stores.values()) {
      for (const [id, { expires }] of store) if (expires <= this.now()) store.delete(id);
    }
  }

  /** Forgets the attempts of a run that has ended. */
  beginRun(): void {
    this.#open.clear();
    this.retried = [];
  }

  /** Offers the first record of each key, unless it is open or waits for a retry. */
  #offers(maxRecords: number): (Batch & { firstTicket: number })[] {
    const keys = new Set<string | number>();
    const offers: Batch[] = [];
    const limit = this.sent.length < this.sendsMax ? maxRecords : 0;
    for (const batch of this.unpolled) {
      if (offers.length >= limit) break;
      const [{ key, offset }] = recordsOf(batch);
      const id = key ? keyId(key) : offset;
      const isFree = !keys.has(id) && !this.#open.has(batch) && !this.retried.some(({ index }) => index === offset);
      if (isFree) offers.push(batch);
      keys.add(id);
    }
    if (offers.length === 0 && this.#open.size === 0) throw hostError("stopping");
    return offers.map((batch) => ({ ...batch, firstTicket: this.#offered.push(batch) - 1 }));
  }

  #end(batch: Batch): void {
    this.#open.delete(batch);
    this.unpolled.splice(this.unpolled.indexOf(batch), 1);
    this.committed++;
  }

  #checkStop(): void {
    if (this.sent.length >= this.sendsMax) throw hostError("stopping");
  }
}

function timerId({ clock, at, key }: Timer): string {
  return `${clock} ${at} ${keyId(key)}`;
}
