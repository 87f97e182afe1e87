// Sinks: a function of one record, or a consumer that polls and commits by itself.

import { type ConfigOf, type ConfigSchema, type ContextOf, define, type NoConfig, type Options } from "./config.ts";
import type { PartitionOffset } from "./contract.ts";
import { type Duration, milliseconds } from "./duration.ts";
import { delayOf, endsBatch, explain, kindOf, natural, Stop, tagOf } from "./errors.ts";
import { Writer } from "./packed.ts";
import { type Plugin, platform, type Work } from "./platform.ts";
import { type InputRecord, recordsOf } from "./record.ts";
import { runner } from "./run.ts";

export interface Consumer {
  /** Blocks until there are records, or the time has passed. If the sink is told to stop, it throws, which ends the run. */
  poll(maxRecords?: number, timeout?: Duration): InputRecord[];
  /**
   * Writes the sent messages, and commits all polled records, or these offsets: the next ones to read. Returns false after
   * a rebalance: another member then gets the records again.
   */
  commit(offsets?: PartitionOffset[]): boolean;
  /** Hands a polled record to the pipeline's `on_error`. */
  reject(record: InputRecord, reason: unknown): void;
}

type Handler<Subject, Context> = (subject: Subject, context: Context) => void | Promise<void>;

interface SinkOptions {
  /** The most records that wait for calls at a time, if fewer than the host allows. With 1, they run in their order. */
  concurrency?: number;
}

const POLL_RECORDS = 1024;
const NO_OUTPUTS = new Uint8Array();

/**
 * Defines a sink with a function of one record. Records with different keys run at the same time. Returning acknowledges the
 * record, `Retry` and a failed `fetch` repeat it, and any other error rejects it.
 */
export function sink(handler: Handler<InputRecord, NoConfig>): Plugin<NoConfig>;
export function sink<const Schema extends ConfigSchema = NoConfig, Context = void>(
  options: Options<Schema, Context> & SinkOptions,
  handler: Handler<InputRecord, NoInfer<ContextOf<Schema, Context>>>,
): Plugin<ConfigOf<Schema>>;
export function sink(...args: unknown[]): Plugin {
  const definition = define<Handler<InputRecord, unknown>, SinkOptions>(args, ["concurrency"]);
  const { concurrency = Infinity } = definition.options;
  return runner(definition, (context) => platform.serve(workOf(definition.handler, context, concurrency)));
}

/** Defines a sink that polls and commits by itself. */
export function consumer(handler: Handler<Consumer, NoConfig>): Plugin<NoConfig>;
export function consumer<const Schema extends ConfigSchema = NoConfig, Context = void>(
  options: Options<Schema, Context>,
  handler: Handler<Consumer, NoInfer<ContextOf<Schema, Context>>>,
): Plugin<ConfigOf<Schema>>;
export function consumer(...args: unknown[]): Plugin {
  const definition = define<Handler<Consumer, unknown>>(args);
  return runner(definition, (context) => definition.handler({ poll, commit, reject }, context));
}

function workOf(handle: Handler<InputRecord, unknown>, context: unknown, concurrency: number): Work {
  const queue = platform.host["millstream:queue/queue@0.8.0"];
  const tickets = new Map<InputRecord, number>();
  let offers: InputRecord[] = [];
  let next = 0;
  let firstTicket = 0;
  const ticketOf = (record: InputRecord) => tickets.get(record) as number;
  return {
    concurrency,
    context,
    handle,
    take(maxRecords, timeoutMs) {
      const { batches, answers } = queue.take(maxRecords, timeoutMs);
      offers = batches.flatMap(recordsOf);
      next = 0;
      firstTicket = batches[0]?.firstTicket ?? 0;
      return answers;
    },
    next() {
      while (next < offers.length) {
        const ticket = firstTicket + next;
        const record = offers[next++];
        if (!queue.begin(ticket, null)) continue;
        tickets.set(record, ticket);
        return record;
      }
      return undefined;
    },
    accept({ record, sent }, result) {
      if (result != null)
        throw new Stop(`a sink returned ${kindOf(result)}: return nothing, and write messages with send()`);
      queue.done(ticketOf(record), sent ? joined(sent) : NO_OUTPUTS);
      tickets.delete(record);
    },
    reject({ record }, error) {
      const tag = tagOf(error);
      if (tag === "retry" || tag === "unavailable") {
        queue.retry(ticketOf(record), delayMs(delayOf(error)), explain(error));
      } else if (endsBatch(error)) throw error;
      else queue.reject(ticketOf(record), explain(error));
      tickets.delete(record);
    },
  };
}

function delayMs(after: number | string | undefined): number | null {
  // A delay is often computed from a response. It may be no number, have a fraction, or end in the past.
  if (after == null || Number.isNaN(after)) return null;
  if (typeof after !== "number") return milliseconds("after", after);
  return Math.min(Math.max(0, Math.ceil(after)), Number.MAX_SAFE_INTEGER);
}

function joined(messages: Uint8Array[]): Uint8Array {
  const writer = new Writer();
  for (const message of messages) writer.append(message);
  return writer.finish();
}

function host() {
  return platform.host["millstream:plugin/consumer@0.2.0"];
}

function poll(maxRecords = POLL_RECORDS, timeout: Duration = 1000): InputRecord[] {
  return host().pollBatch(natural("maxRecords", maxRecords), milliseconds("the timeout", timeout)).flatMap(recordsOf);
}

function commit(offsets?: PartitionOffset[]): boolean {
  if (!offsets) platform.checkAwaited?.();
  const checked = offsets?.map(({ topic, partition, offset }) => {
    return {
      topic: String(topic),
      partition: natural("the partition", partition),
      offset: natural("the offset", offset),
    };
  });
  return ifOwned(() => (checked ? host().commitOffsets(checked) : host().commit()));
}

function reject({ topic, partition, offset }: InputRecord, reason: unknown): void {
  ifOwned(() => host().reject({ topic, partition }, offset, explain(reason)));
}

function ifOwned(call: () => void): boolean {
  try {
    call();
    return true;
  } catch (error) {
    if (tagOf(error) === "not-owned") return false;
    throw error;
  }
}
