// Runs a plugin in Node.js, for unit tests with any runner. Records run one after the other.

import { END, KEY } from "./batch.ts";
import type { Batch, BatchOutput, Rejection } from "./contract.ts";
import { type Duration, milliseconds } from "./duration.ts";
import { Retry, Stop, type Variant } from "./errors.ts";
import { parseJson, refuseLossyJson, stringifyJson } from "./json.ts";
import { MemoryHost, type Retried } from "./memory-host.ts";
import { native } from "./node-native.ts";
import { BODY, type Output, PARTITION, TIMESTAMP, TOPIC, writeOutput } from "./output.ts";
import { Reader, Writer } from "./packed.ts";
import { type Plugin, platform } from "./platform.ts";
import { decodeText, InputRecord, readable, recordsOf } from "./record.ts";

/** A text stands for `{ value }`. */
export type Input = string | Omit<Output, "topic" | "partition">;

export interface Outcome {
  /** Their topic is `output` and their partition 0, unless the plugin has set others. */
  outputs: InputRecord[];
  /** The values of the outputs, as text. */
  values: (string | null)[];
  rejected: Rejection[];
  /** With `queue`, these records of a sink wait for the next `run`, and so do the later records of their keys. */
  retried: Retried[];
}

export interface HarnessOptions {
  config?: unknown;
  /** The topic of the inputs: `input` by default. */
  topic?: string;
  secrets?: Record<string, string>;
  /** The rows of each table, by key. */
  tables?: Record<string, Record<string, unknown>>;
  /** The position that a source finds. */
  position?: unknown;
  /** A source or sink is told to stop when it has sent so often. */
  stopAfter?: number;
  /** A sink's `Retry` of one record is listed in `retried`, and is not thrown. */
  queue?: boolean;
}

interface Exports {
  init(config: string): Promise<void>;
  transform(batch: Batch, records: Uint8Array): Promise<BatchOutput>;
  run?(): Promise<void>;
}

const sdkDirectory = decodeURI(new URL(".", import.meta.url).pathname);

refuseLossyJson();
Object.assign(platform, native);
platform.claimState = () => {
  if (!platform.attempt) throw new Stop("state can be used only while a record is processed: is an await missing?");
};
platform.locate = (stack) => {
  const isOwn = (line: string) =>
    /^\s+at .*:\d+/.test(line) && !/node_modules|node:/.test(line) && !line.includes(sdkDirectory);
  return /([^/\\]+:\d+):\d+\)?$/.exec(stack.split("\n").find(isOwn) ?? "")?.[1];
};
platform.run = async (job) => {
  for (let record = job.next(); record; record = job.next()) {
    const attempt = { record, hasEnded: false };
    platform.attempt = attempt;
    try {
      job.accept(attempt, await job.handle(record, job.context));
    } catch (error) {
      job.reject(attempt, error);
    } finally {
      platform.attempt = undefined;
    }
  }
};
platform.serve = async (work) => {
  for (;;) {
    work.take(1, 0);
    await platform.run(work);
  }
};

/** A process has one platform, so harnesses take turns. */
let turn: Promise<unknown> = Promise.resolve();
let initialised: Harness | undefined;

/** A plugin with one input partition. A refused configuration, a `Retry` and a `Stop` are thrown by `run`. */
export class Harness {
  readonly #host = new MemoryHost();
  readonly #topic: string;
  readonly #hasQueue: boolean;
  #exports: Exports;
  #config: unknown;
  #offset = 0;

  constructor(plugin: Plugin, options: HarnessOptions = {}) {
    const json = (value: unknown) => platform.encode(stringifyJson(value));
    this.#exports = Object.values(plugin.exports)[0] as Exports;
    this.#config = options.config;
    this.#topic = options.topic ?? "input";
    this.#hasQueue = options.queue ?? false;
    this.#host.secrets = options.secrets ?? {};
    this.#host.sendsMax = options.stopAfter ?? Infinity;
    if (options.position !== undefined) this.#host.position = json(options.position);
    for (const [name, rows] of Object.entries(options.tables ?? {})) {
      const changes = Object.entries(rows).map(([key, row]) => ({
        key: platform.encode(key),
        value: json(row),
        lifetimeMs: undefined,
      }));
      this.#host.contract["millstream:state/stores@0.3.0"].write(name, changes);
    }
  }

  /** Gives a transform one batch, and then its due timers of event time. Runs a source or sink until it ends. */
  run(inputs: Input[] = []): Promise<Outcome> {
    const messages = inputs.map((input) => (typeof input === "string" ? { value: input } : input));
    return this.#call(async (outcome) => {
      const host = this.#host;
      const offset = this.#offset;
      this.#offset += messages.length;
      if (this.#exports.run) {
        host.unpolled.push(...messages.map((message, index) => pack(this.#topic, offset + index, [message])));
        host.beginRun();
        await this.#exports.run();
        if (!this.#hasQueue && host.retried.length > 0) {
          host.unpolled = [];
          throw new Retry(host.retried[0].reason);
        }
        outcome.outputs = host.sent.splice(0).flatMap((sent) => unpack(sent));
        outcome.rejected = host.rejected.splice(0).map(({ index, reason }) => ({ index: index - offset, reason }));
        outcome.retried = host.retried.map((each) => ({ ...each, index: each.index - offset }));
        return;
      }
      await this.#transform(pack(this.#topic, offset, messages), outcome);
      for (const { timestamp = 0 } of messages) host.eventTime = Math.max(host.eventTime ?? 0, timestamp);
      while (await this.#fire("event", outcome));
    });
  }

  /** Lets time pass for lifetimes and timers of the wall clock. `Date.now()` is not changed. */
  advanceClock(time: Duration): Promise<Outcome> {
    return this.#call(async (outcome) => {
      this.#host.advance(milliseconds("the time", time));
      await this.#fire("wall", outcome);
    });
  }

  /** Continues with another version or configuration, and the same state. */
  upgrade(plugin: Plugin, config?: unknown): void {
    this.#exports = Object.values(plugin.exports)[0] as Exports;
    this.#config = config;
    initialised = undefined;
  }

  /** Returns the JSON values of a store, by key. */
  state(name: string): Record<string, unknown> {
    const entries = [...this.#host.store(name)];
    return Object.fromEntries(entries.map(([id, { value }]) => [id, parseJson(decodeText("a value", value.bytes))]));
  }

  /** The sum of each counter, and the last value of each gauge and histogram. */
  get metrics(): Readonly<Record<string, number>> {
    return this.#host.metrics;
  }

  /** The position that a source has saved. */
  get position(): unknown {
    return this.#host.position ? parseJson(decodeText("the position", this.#host.position)) : undefined;
  }

  /** The number of records that a sink has acknowledged or rejected, or that a consumer has committed. */
  get committed(): number {
    return this.#host.committed;
  }

  #call(work: (outcome: Outcome) => Promise<void>): Promise<Outcome> {
    const result = turn.then(async () => {
      const outcome: Outcome = { outputs: [], values: [], rejected: [], retried: [] };
      const before = structuredClone({ stores: this.#host.stores, timers: this.#host.timers });
      platform.host = this.#host.contract;
      try {
        if (initialised !== this) await this.#exports.init(stringifyJson(this.#config ?? null));
        initialised = this;
        await work(outcome);
      } catch (thrown) {
        Object.assign(this.#host, before);
        if (thrown instanceof Error) throw thrown;
        const { tag, val = String(thrown) } = thrown as Variant;
        throw tag === "retry" ? new Retry(val) : new Stop(val);
      }
      outcome.values = outcome.outputs.map(({ value }) => value && Buffer.from(value).toString());
      return outcome;
    });
    turn = result.catch(() => {});
    return result;
  }

  async #transform(batch: Batch, outcome: Outcome): Promise<void> {
    const { outputs, rejected } = await this.#exports.transform(batch, batch.records);
    outcome.outputs.push(...unpack(outputs, recordsOf(batch)));
    outcome.rejected.push(...rejected);
  }

  async #fire(clock: "event" | "wall", outcome: Outcome): Promise<boolean> {
    const due = this.#host.takeDue(clock).map(({ key, at }) => ({ key, timestamp: at }));
    if (due.length > 0) await this.#transform(pack(`timer:${clock}`, 0, due), outcome);
    return due.length > 0;
  }
}

function pack(topic: string, baseOffset: number, messages: Output[]): Batch {
  const records = new Writer();
  messages.forEach((message, index) => {
    const body = new Writer();
    writeOutput(body, BODY, message);
    writeRecord(records, message.timestamp ?? 0, index, new Reader(body.finish()).field() as Uint8Array);
  });
  return { topic, partition: 0, baseOffset, baseTimestamp: 0, records: records.finish() };
}

function writeRecord(records: Writer, timestamp: number, offset: number, body: Uint8Array): void {
  const record = new Writer();
  record.byte(0);
  record.varint(timestamp);
  record.varint(offset);
  record.append(body);
  records.field(record.finish());
}

/** Reads the outputs of a transform that had these inputs, or else sent messages. */
function unpack(packed: Uint8Array, inputs?: InputRecord[]): InputRecord[] {
  const outputs: InputRecord[] = [];
  const reader = new Reader(packed);
  for (let index = -1; reader.at < packed.length;) {
    const flags = packed[reader.at++];
    if (inputs) index += reader.varint();
    const input = inputs?.[index];
    const topic = flags & TOPIC ? decodeText("the topic", reader.field()) : "output";
    const partition = flags & PARTITION ? reader.varint() : 0;
    const timestamp = flags & TIMESTAMP ? reader.varint() : (input?.timestamp ?? Date.now());
    const body = flags & BODY ? reader.field() : input && InputRecord.part(input, KEY, END);
    const record = new Writer();
    writeRecord(record, timestamp, outputs.length, body as Uint8Array);
    outputs.push(...recordsOf({ topic, partition, baseOffset: 0, baseTimestamp: 0, records: record.finish() }));
  }
  return outputs.map(comparable);
}

/** Test runners compare only own fields, without which all records would be equal. They print the result of `toJSON`. */
function comparable(record: InputRecord): InputRecord {
  for (const name of Object.keys(readable(record))) {
    Object.defineProperty(record, name, { value: Reflect.get(record, name), enumerable: true });
  }
  return Object.defineProperty(record, "toJSON", { value: () => readable(record) });
}
