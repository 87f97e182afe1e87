// Checks the outputs of a plugin, and packs them for the host.

import { END, HEADERS, KEY, KEY_END } from "./batch.ts";
import { checkFields, kindOf, natural } from "./errors.ts";
import { stringifyJson } from "./json.ts";
import { fieldSize, Writer } from "./packed.ts";
import { platform } from "./platform.ts";
import { InputRecord } from "./record.ts";

type Data = string | Uint8Array | null;

/** A record to write. In a transform, a field that is left out stays as in the input. */
export interface Output {
  key?: Data;
  value?: Data;
  /** The value, to be written as JSON. */
  json?: unknown;
  /** An object sets these headers, and keeps the others. An array replaces all headers. */
  headers?: Readonly<Record<string, Data>> | readonly (readonly [string, Data])[];
  topic?: string;
  partition?: number;
  timestamp?: number;
}

export const BODY = 1;
export const TOPIC = 2;
export const PARTITION = 4;
export const TIMESTAMP = 8;

const FLAGS: Record<string, number> = Object.setPrototypeOf(
  { key: BODY, value: BODY, json: BODY, headers: BODY, topic: TOPIC, partition: PARTITION, timestamp: TIMESTAMP },
  null,
);

export function toBytes(subject: string, data: unknown): Uint8Array | null {
  if (typeof data === "string") return platform.encode(data);
  if (data === null || data instanceof Uint8Array) return data;
  const hint = subject === "the value" ? ", or write { json } instead of { value }" : "";
  throw new TypeError(`${subject} is ${kindOf(data)}: use a string, a Uint8Array or null${hint}`);
}

/** Checks the fields of an output, and returns its flags. */
export function flagsOf(output: unknown): number {
  if ((output as object | undefined)?.constructor !== Object) {
    throw new TypeError(`an output is ${kindOf(output)}: use an object like { value } or { json }`);
  }
  const fields = output as Record<string, unknown>;
  let flags = 0;
  for (const name in fields) {
    if (!FLAGS[name]) checkFields("an output", fields, Object.keys(FLAGS));
    if (fields[name] === undefined)
      throw new TypeError(`the ${name} of an output is undefined: set it or leave it out`);
    flags |= FLAGS[name];
  }
  if (flags === 0) throw new TypeError("an output has no fields: use an object like { value } or { json }");
  return flags;
}

/** Writes the parts of an output that follow its flags and its index. */
export function writeOutput(writer: Writer, flags: number, output: Output, input?: InputRecord): void {
  if (flags & TOPIC) {
    if (typeof output.topic !== "string") throw new TypeError(`the topic is ${kindOf(output.topic)}: use a string`);
    writer.field(platform.encode(output.topic));
  }
  if (flags & PARTITION) writer.varint(natural("the partition", output.partition, 2 ** 31 - 1));
  if (flags & TIMESTAMP) writer.varint(natural("the timestamp", output.timestamp));
  if (!(flags & BODY)) return;

  const keptKey = input && output.key === undefined && InputRecord.part(input, KEY, KEY_END);
  const key = keptKey ? null : toBytes("the key", output.key ?? null);
  const value = valueBytes(output, input);
  let headers: Uint8Array | undefined;
  if (output.headers !== undefined) headers = packHeaders(output.headers, input);
  else if (input && InputRecord.hasHeaders(input)) headers = InputRecord.part(input, HEADERS, END);

  writer.varint((keptKey ? keptKey.length : fieldSize(key)) + fieldSize(value) + (headers ? headers.length : 1));
  if (keptKey) writer.append(keptKey);
  else writer.field(key);
  writer.field(value);
  if (headers) writer.append(headers);
  else writer.byte(0);
}

function valueBytes({ value, json }: Output, input?: InputRecord): Uint8Array | null {
  if (json === undefined)
    return value === undefined ? (input ? InputRecord.original(input) : null) : toBytes("the value", value);
  if (value !== undefined) throw new TypeError("an output has both value and json: use one of them");
  return platform.encode(stringifyJson(json));
}

function packHeaders(headers: NonNullable<Output["headers"]>, input?: InputRecord): Uint8Array {
  let pairs: unknown = headers;
  if (headers?.constructor === Object) {
    const kept = input?.headers.filter(([name]) => !Object.hasOwn(headers, name)) ?? [];
    pairs = [...kept, ...Object.entries(headers)];
  }
  if (!Array.isArray(pairs) || !pairs.every((pair) => Array.isArray(pair) && typeof pair[0] === "string")) {
    throw new TypeError("the headers must be a plain object, or an array of [name, value]");
  }
  const writer = new Writer();
  writer.varint(pairs.length);
  for (const [name, value] of pairs) {
    writer.field(platform.encode(name));
    writer.field(toBytes(`the header "${name}"`, value));
  }
  return writer.finish();
}
