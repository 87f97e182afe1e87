// A record that a plugin gets. It is a view of its batch, and decodes only the parts that are used.

import type { BatchInfo } from "./contract.ts";
import { parseJson } from "./json.ts";
import { Reader } from "./packed.ts";
import { platform } from "./platform.ts";

export type Header = readonly [name: string, value: Uint8Array | null];

/** The places of a record's parts in `bytes`. The key begins with its length, and the headers with their count. */
interface View {
  batch: BatchInfo;
  bytes: Uint8Array;
  deltas: number;
  key: number;
  keyEnd: number;
  valueLength: number;
  headers: number;
  end: number;
}

export function decodeText(subject: string, bytes: Uint8Array | null): string {
  const text = bytes && platform.decode(bytes);
  if (typeof text !== "string") throw new Error(`${subject} is ${bytes ? "not UTF-8" : "null"}`);
  return text;
}

/** A record, or a due timer. It can't be changed: return an `Output` instead. */
export class InputRecord {
  /** One object, because the engine creates it faster than as many private fields. */
  readonly #view: View;

  /** Reads the next record of a batch. */
  constructor(batch: BatchInfo, reader: Reader) {
    const bytes = reader.bytes;
    const end = reader.varint() + reader.at;
    const deltas = reader.at + 1;
    let key = deltas;
    // Skips the deltas of the timestamp and the offset.
    while (bytes[key++] >= 128);
    while (bytes[key++] >= 128);
    reader.at = key;
    const keyLength = reader.varint();
    if (keyLength > 0) reader.at += keyLength;
    const keyEnd = reader.at;
    const valueLength = reader.varint();
    const headers = valueLength < 0 ? reader.at : reader.at + valueLength;
    this.#view = { batch, bytes, deltas, key, keyEnd, valueLength, headers, end };
    reader.at = end;
  }

  /** Lets an output copy the parts that it keeps. */
  static viewOf(record: InputRecord): View {
    return record.#view;
  }

  get topic(): string {
    return this.#view.batch.topic;
  }

  get partition(): number {
    return this.#view.batch.partition;
  }

  /** The place where the plugin runs. */
  get position(): "stream" | "ingest" | "view" {
    return this.#view.batch.position ?? "stream";
  }

  get offset(): number {
    const { batch, bytes, deltas } = this.#view;
    const reader = new Reader(bytes, deltas);
    reader.varint();
    return batch.baseOffset + reader.varint();
  }

  /** Milliseconds since the Unix epoch. */
  get timestamp(): number {
    const { batch, bytes, deltas } = this.#view;
    return batch.appendTime ?? batch.baseTimestamp + new Reader(bytes, deltas).varint();
  }

  /** The clock of a due timer, or null for a record. */
  get clock(): "event" | "wall" | null {
    if (this.topic === "timer:event") return "event";
    return this.topic === "timer:wall" ? "wall" : null;
  }

  /** A copy of the key. */
  get key(): Uint8Array | null {
    return new Reader(this.#view.bytes, this.#view.key).field();
  }

  /** A copy of the value. */
  get value(): Uint8Array | null {
    const { bytes, valueLength, headers } = this.#view;
    return valueLength < 0 ? null : bytes.slice(headers - valueLength, headers);
  }

  /** All headers, in their order. Names may repeat. */
  get headers(): readonly Header[] {
    return Object.freeze(readHeaders(new Reader(this.#view.bytes, this.#view.headers)));
  }

  /** Returns the last header of this name as text. */
  header(name: string): string | null | undefined {
    const value = this.headers.findLast((header) => header[0] === name)?.[1];
    return value && decodeText(`the header "${name}"`, value);
  }

  /** Returns the key as text. Throws if it is null or not UTF-8. */
  keyText(): string {
    return decodeText("the key", this.key);
  }

  /** Returns the value as text. Throws if it is null or not UTF-8. */
  text(): string {
    const { bytes, valueLength, headers } = this.#view;
    return decodeText("the value", valueLength < 0 ? null : bytes.subarray(headers - valueLength, headers));
  }

  /** Parses the value into a new object. Integers beyond 2^53 are bigints. `T` is not checked. */
  json<T = Record<string, unknown>>(): T {
    return parseJson(this.text());
  }

  toJSON(): never {
    throw new TypeError("JSON can't hold a record: use record.json() or record.text()");
  }
}

// Without these setters, `record.value = masked` would be ignored outside of strict mode.
for (const name of ["key", "value", "headers", "topic", "partition", "timestamp"]) {
  Object.defineProperty(InputRecord.prototype, name, { set: () => refuseChange(name) });
}

export function refuseChange(name: string): never {
  throw new TypeError(`record.${name} can't be set: return an output, like { value } or { json }`);
}

function readHeaders(reader: Reader): Header[] {
  return Array.from({ length: reader.varint() }, () => {
    const name = reader.field() ?? new Uint8Array();
    return Object.freeze([platform.decode(name) ?? new TextDecoder().decode(name), reader.field()] as const);
  });
}
