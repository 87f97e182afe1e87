// Turns the results of a transform's function into the outputs of its batch.
//
// The usual results become steps, which engine/text.wat packs many at a time. A step is DROP, KEEP, or the record's new value.

import { type IndexedBatch, ROW } from "./batch.ts";
import { endRecord } from "./changes.ts";
import type { BatchOutput, Rejection } from "./contract.ts";
import { watching } from "./copies.ts";
import { endsBatch, explain } from "./errors.ts";
import { noteBuffers } from "./garbage.ts";
import { stringifyJson } from "./json.ts";
import { refuseLostChanges } from "./lost-changes.ts";
import { flagsOf, type Output, writeOutput } from "./output.ts";
import { Writer } from "./packed.ts";
import { type Attempt, platform } from "./platform.ts";
import { InputRecord, refuseChange } from "./record.ts";
import { keepShapes } from "./shapes.ts";

const SEPARATOR = "\0";
const DROP = "\x01";
const KEEP = "\x02";
/** Steps are copied several times, so their size is limited. */
const STEPS_CHARS_MAX = 64 << 10;
const NO_OUTPUTS: readonly Output[] = [];

for (const example of [
  { json: 0 },
  { value: 0 },
  { data: 0, earlier: 0, part: 0 },
  { data: 0, earlier: 0, watcher: 0 },
])
  keepShapes(example);

const { keys } = Object;
const { lastCopy } = InputRecord;

export function collectResults(batch: IndexedBatch, hasParts: boolean) {
  const writer = new Writer(batch.bytes.length);
  const rejected: Rejection[] = [];
  let steps: string[] = [];
  let chars = 0;
  /** The index of the first step's record. */
  let first = 0;
  /** The index of the last record that has an output in the writer. */
  let written = -1;

  function packSteps(): void {
    let count = steps.length;
    while (count > 0 && steps[count - 1] === DROP) count--;
    if (count === 1 && steps[0] === KEEP) {
      writer.byte(0);
      writer.varint(first - written);
    } else if (count > 0) {
      const records = batch.bytes.subarray(batch.startOf(first * ROW), batch.startOf((first + steps.length) * ROW));
      writer.append(platform.pack(records, steps.join(SEPARATOR).toWellFormed(), first - written));
    }
    if (count > 0) written = first + count - 1;
    first += steps.length;
    steps = [];
    chars = 0;
  }

  /** Writes all outputs of a record, or none. */
  function write(record: InputRecord, results: unknown[]): void {
    if (steps.length > 0) packSteps();
    const start = writer.length;
    const outputs: Output[] = [];
    let isKept = false;
    try {
      for (let index = 0; index < results.length; index++) {
        const result = results[index];
        if (result === null) continue;
        if (result === undefined) {
          throw new TypeError(
            "the function returned undefined: return the record, an output like { value }, or null to drop it",
          );
        }
        const flags = result === record ? 0 : flagsOf(result);
        const delta = writer.length === start ? first - written : 0;
        writer.byte(flags);
        writer.varint(delta);
        isKept ||= result === record;
        if (result === record) continue;
        writeOutput(writer, flags, result as Output, record);
        outputs.push(result);
      }
      checkUnchanged(record, isKept, outputs);
    } catch (error) {
      writer.length = start;
      throw error;
    }
    if (writer.length > start) written = first;
    first++;
  }

  function accept(attempt: Attempt, result: unknown): void {
    const step = stepOf(attempt.record, result);
    if (step === undefined) write(attempt.record, Array.isArray(result) ? result : [result]);
    else if (step.length > STEPS_CHARS_MAX) write(attempt.record, [{ value: step }]);
    else {
      steps[steps.length] = step;
      chars += step.length;
      if (chars > STEPS_CHARS_MAX) packSteps();
    }
    if (hasParts) endRecord(true);
  }

  function reject(_: Attempt, error: unknown): void {
    if (endsBatch(error)) throw error;
    endRecord(false);
    rejected.push({ index: first + steps.length, reason: explain(error) });
    steps.push(DROP);
  }

  function finish(): BatchOutput {
    packSteps();
    noteBuffers(writer.length);
    return { outputs: writer.finish(), rejected };
  }
  return { accept, reject, finish };
}

/** Returns undefined if the result is more than a step, or wrong. */
function stepOf(record: InputRecord, result: unknown): string | undefined {
  if (result === null) return DROP;
  if (result === record) {
    checkUnchanged(record, true, NO_OUTPUTS);
    return KEEP;
  }
  const output = result as Output | undefined;
  if (output?.constructor !== Object || output.key !== undefined || keys(output).length !== 1) return undefined;
  const step = output.json === undefined ? plainText(output.value) : stringifyJson(output.json);
  if (step === undefined) return undefined;
  const copy = lastCopy(record);
  if (copy && (copy.earlier || copy.part)) refuseLostChanges(record, false, [output]);
  else watching.isOn = false;
  return step;
}

/** Returns the value if it is a text that can't be mistaken for other steps. */
function plainText(value: unknown): string | undefined {
  return typeof value === "string" && value.charCodeAt(0) > 2 && !value.includes(SEPARATOR) ? value : undefined;
}

function checkUnchanged(record: InputRecord, isKept: boolean, outputs: readonly Output[]): void {
  const added = keys(record);
  if (added.length > 0) refuseChange(added[0]);
  if (lastCopy(record)) refuseLostChanges(record, isKept, outputs);
}
