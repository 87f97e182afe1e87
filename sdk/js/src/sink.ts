// Sinks: a function of one record, or a consumer that polls and commits by itself.

import { type ConfigOf, type ConfigSchema, type ContextOf, define, type NoConfig, type Options } from "./config.ts";
import type { PartitionOffset } from "./contract.ts";
import { type Duration, milliseconds } from "./duration.ts";
import { endsBatch, explain, kindOf, natural, Stop, tagOf } from "./errors.ts";
import { Writer } from "./packed.ts";
import { type Attempt, type Plugin, platform } from "./platform.ts";
import { type InputRecord, recordsOf } from "./record.ts";
import { isStopping, outlet, runner } from "./run.ts";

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
  /** The most records that wait for calls at a time: 1,024, or fewer. With 1, calls are made in the order of the records. */
  concurrency?: number;
}

const POLL_RECORDS = 1024;
/** A slow sink must still poll before its group gives up on it. */
const POLL_RECORDS_PER_LANE = 32;

/** Defines a sink that the SDK polls and commits for. If the function throws, its record is rejected. */
export function sink(handler: Handler<InputRecord, NoConfig>): Plugin<NoConfig>;
export function sink<const Schema extends ConfigSchema = NoConfig, Context = void>(
  options: Options<Schema, Context> & SinkOptions,
  handler: Handler<InputRecord, NoInfer<ContextOf<Schema, Context>>>,
): Plugin<ConfigOf<Schema>>;
export function sink(...args: unknown[]): Plugin {
  const definition = define<Handler<InputRecord, unknown>, SinkOptions>(args, ["concurrency"]);
  const { concurrency = Infinity } = definition.options;
  return runner(definition, async (context) => {
    for (;;) {
      const records = poll(Math.min(POLL_RECORDS, concurrency * POLL_RECORDS_PER_LANE));
      await processPoll(records, concurrency, (record) => definition.handler(record, context));
    }
  });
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

/** Commits the records that have ended, also if the sink is told to stop or a later record ends the run. */
async function processPoll(records: InputRecord[], concurrency: number, handle: (record: InputRecord) => unknown) {
  let started = 0;
  let ended = 0;
  try {
    await platform.run({
      concurrency,
      next: () => (isStopping() ? undefined : records[started++]),
      context: undefined,
      handle,
      accept(attempt, result) {
        if (result != null)
          throw new Stop(`a sink returned ${kindOf(result)}: return nothing, and write messages with send()`);
        sendAll(attempt);
        ended++;
      },
      reject({ record }, error) {
        if (endsBatch(error)) throw error;
        reject(record, error);
        ended++;
      },
    });
  } finally {
    if (ended > 0) commit(ended === records.length ? undefined : offsetsAfter(records.slice(0, ended)));
  }
}

/** The host queues all messages of one call, or none. */
function sendAll({ sent }: Attempt): void {
  if (!sent) return;
  const writer = new Writer();
  for (const message of sent) writer.append(message);
  outlet.send?.(writer.finish());
}

function offsetsAfter(records: InputRecord[]): PartitionOffset[] {
  const last = new Map(records.map((record) => [`${record.partition} ${record.topic}`, record]));
  return Array.from(last.values(), ({ topic, partition, offset }) => ({ topic, partition, offset: offset + 1 }));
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
