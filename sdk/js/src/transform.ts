// Transforms: a function of one record.

import { IndexedBatch, ROW } from "./batch.ts";
import { clearParts, openParts, writeParts } from "./changes.ts";
import { type ConfigOf, type ConfigSchema, type ContextOf, define, type NoConfig, type Options } from "./config.ts";
import type { BatchInfo } from "./contract.ts";
import { Stop, toFailure } from "./errors.ts";
import type { Output } from "./output.ts";
import { type Plugin, platform } from "./platform.ts";
import { InputRecord } from "./record.ts";
import { collectResults } from "./results.ts";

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
    async transform(info: BatchInfo, records: Uint8Array) {
      try {
        const handle = info.topic.startsWith("timer:") ? options.onTimer : handler;
        if (!handle) throw new Stop("a timer is due, but the transform has no onTimer");
        const batch = new IndexedBatch(info, records);
        const { accept, reject, finish } = collectResults(batch, hasParts);
        const end = batch.rows.length;
        let row = -ROW;
        const next = () => {
          row += ROW;
          return row < end ? new InputRecord(batch, row) : undefined;
        };
        await platform.run({ concurrency: options.concurrency ?? Infinity, next, context, handle, accept, reject });
        writeParts();
        return finish();
      } catch (error) {
        throw toFailure(error);
      } finally {
        clearParts();
      }
    },
  };
  return { exports: { "millstream:plugin/transform-batch@0.2.0": functions }, readConfig };
}
