// Transforms: a function of one record.

import { clearParts, endRecord, openParts, writeParts } from "./changes.ts";
import { type ConfigOf, type ConfigSchema, type ContextOf, define, type NoConfig, type Options } from "./config.ts";
import type { BatchInfo, BatchOutput, Rejection } from "./contract.ts";
import { endsBatch, explain, Stop, toFailure } from "./errors.ts";
import { flagsOf, type Output, writeOutput } from "./output.ts";
import { Reader, Writer } from "./packed.ts";
import { type Plugin, platform } from "./platform.ts";
import { InputRecord, refuseChange } from "./record.ts";

/** The record itself keeps it, null drops it, and outputs replace it. */
export type Result = InputRecord | Output | null | readonly (InputRecord | Output | null)[];

type Handler<Context> = (record: InputRecord, context: Context) => Result | Promise<Result>;

interface TransformOptions<Context> {
  /** Gets each due timer, as a record with the timer's key and time. */
  onTimer?: Handler<Context>;
  /** The most records that wait for calls at a time: 1,024, or fewer. */
  concurrency?: number;
}

/** Defines a transform. If the function throws, its record is rejected. */
export function transform(handler: Handler<NoConfig>): Plugin<NoConfig>;
export function transform<const Schema extends ConfigSchema = NoConfig, Context = void>(
  options: Options<Schema, Context> & TransformOptions<NoInfer<ContextOf<Schema, Context>>>,
  handler: Handler<NoInfer<ContextOf<Schema, Context>>>,
): Plugin<ConfigOf<Schema>>;
export function transform(...args: unknown[]): Plugin {
  const { options, handler, readConfig, start } = define<Handler<unknown>, TransformOptions<unknown>>(args, [
    "onTimer",
    "concurrency",
  ]);
  let context: unknown;
  let hasParts = false;
  const functions = {
    async init(json: string) {
      context = await start(json, () => {
        hasParts = openParts();
      });
    },
    async transform(batch: BatchInfo, records: Uint8Array) {
      try {
        const handle = batch.topic.startsWith("timer:") ? options.onTimer : handler;
        if (!handle) throw new Stop("a timer is due, but the transform has no onTimer");
        return await runBatch(batch, records, (record) => handle(record, context), hasParts, options.concurrency);
      } catch (error) {
        throw toFailure(error);
      } finally {
        clearParts();
      }
    },
  };
  return { exports: { "millstream:plugin/transform-batch@0.2.0": functions }, readConfig };
}

async function runBatch(
  batch: BatchInfo,
  records: Uint8Array,
  handle: (record: InputRecord) => unknown,
  hasParts: boolean,
  concurrency = Infinity,
): Promise<BatchOutput> {
  const size = records.length;
  const reader = new Reader(records);
  const writer = new Writer(size);
  const rejected: Rejection[] = [];
  let index = 0;
  /** The index of the last record with an output, and the end of that output. */
  let writtenIndex = -1;
  let writtenLength = 0;

  function write(record: InputRecord, output: unknown): void {
    if (output === null) return;
    if (output === undefined) {
      throw new TypeError(
        "the function returned undefined: return the record, an output like { value }, or null to drop it",
      );
    }
    if (output === record) for (const name in record) refuseChange(name);
    const flags = output === record ? 0 : flagsOf(output);
    const delta = writer.length === writtenLength ? index - writtenIndex : 0;
    writer.byte(flags);
    writer.varint(delta);
    if (flags) writeOutput(writer, flags, output as Output, record);
  }

  await platform.run({
    concurrency,
    next: () => (reader.at < size ? new InputRecord(batch, reader) : undefined),
    handle,
    accept({ record }, result) {
      if (Array.isArray(result)) for (const output of result) write(record, output);
      else write(record, result);
      if (hasParts) endRecord(true);
      if (writer.length > writtenLength) writtenIndex = index;
      writtenLength = writer.length;
      index++;
    },
    reject(_, error) {
      if (endsBatch(error)) throw error;
      writer.length = writtenLength;
      endRecord(false);
      rejected.push({ index: index++, reason: explain(error) });
    },
  });
  writeParts();
  return { outputs: writer.finish(), rejected };
}
