// A record that a plugin gets. It is a view of its batch, and decodes only the parts that are used.

import { HEADERS, IndexedBatch, KEY, KEY_END, LONG_INTEGER, NEEDS_DECODING, NULL, ROW, VALUE } from "./batch.ts";
import type { Batch } from "./contract.ts";
import { type Copy, watch, watching } from "./copies.ts";
import { parseJson } from "./json.ts";
import type { Reader } from "./packed.ts";
import type { PartialTotals } from "./partial.ts";
import { platform } from "./platform.ts";

export type Header = readonly [name: string, value: Uint8Array | null];

const TOMBSTONE =
  "the value is null (a tombstone): handle it, or add `read: table` to the stage, which passes deletes on";

export function decodeText(subject: string, bytes: Uint8Array | null): string {
  const text = bytes && platform.decode(bytes);
  if (typeof text !== "string") throw new Error(`${subject} is ${bytes ? "not UTF-8" : "null"}`);
  return text;
}

/** A record, or a due timer. It can't be changed: return an `Output` instead. */
export class InputRecord {
  readonly #batch: IndexedBatch;
  readonly #row: number;
  /** The last of the copies that the plugin has got. */
  #copy: Copy | undefined;

  constructor(batch: IndexedBatch, row: number) {
    this.#batch = batch;
    this.#row = row;
  }

  /** Returns the record without the copies that an abandoned attempt may have changed. */
  static renew(record: InputRecord): InputRecord {
    return new InputRecord(record.#batch, record.#row);
  }

  /** Returns the bytes of the batch between two columns of the record's row. */
  static part(record: InputRecord, from: number, until: number): Uint8Array {
    const { bytes, rows } = record.#batch;
    return bytes.subarray(rows[record.#row + from], rows[record.#row + until]);
  }

  /** Returns the value without copying it. */
  static original(record: InputRecord): Uint8Array | null {
    return record.#batch.rows[record.#row] & NULL ? null : InputRecord.part(record, VALUE, HEADERS);
  }

  static originalKey(record: InputRecord): Uint8Array | null {
    return record.#batch.readerAt(record.#row + KEY).field();
  }

  static hasHeaders(record: InputRecord): boolean {
    return record.#batch.bytes[record.#batch.rows[record.#row + HEADERS]] !== 0;
  }

  static lastCopy(record: InputRecord): Copy | undefined {
    return record.#copy;
  }

  get topic(): string {
    return this.#batch.info.topic;
  }

  get partition(): number {
    return this.#batch.info.partition;
  }

  /** In a sink: 1 at first, and one more after each failure that counts towards `attempts` of its queue. */
  get attempt(): number {
    return this.#batch.info.attempt ?? 1;
  }

  /** The place where the plugin runs. */
  get position(): "stream" | "ingest" | "view" {
    return this.#batch.info.position ?? "stream";
  }

  get offset(): number {
    const reader = this.#batch.deltas(this.#row);
    reader.varint();
    return this.#batch.info.baseOffset + reader.varint();
  }

  /** Milliseconds since the Unix epoch. */
  get timestamp(): number {
    const { info } = this.#batch;
    return info.appendTime ?? info.baseTimestamp + this.#batch.deltas(this.#row).varint();
  }

  /** The clock of a due timer, or null for a record. */
  get clock(): "event" | "wall" | null {
    if (this.topic === "timer:event") return "event";
    return this.topic === "timer:wall" ? "wall" : null;
  }

  /** A copy of the key, the same one each time. */
  get key(): Uint8Array | null {
    this.#copy = withPart(this.#copy, "key", this.#batch, this.#row + KEY);
    return findPart(this.#copy, "key") as Uint8Array | null;
  }

  /** A copy of the value, the same one each time. */
  get value(): Uint8Array | null {
    this.#copy = withPart(this.#copy, "value", this.#batch, this.#row + KEY_END);
    return findPart(this.#copy, "value") as Uint8Array | null;
  }

  /** All headers, in their order. Names may repeat. */
  get headers(): readonly Header[] {
    this.#copy = withPart(this.#copy, "headers", this.#batch, this.#row + HEADERS);
    return findPart(this.#copy, "headers") as Header[];
  }

  /** Returns the last header of this name as text. */
  header(name: string): string | null | undefined {
    const value = readHeaders(this.#batch.readerAt(this.#row + HEADERS)).findLast((header) => header[0] === name)?.[1];
    return value && decodeText(`the header "${name}"`, value);
  }

  /**
   * Returns the totals of the records that this one stands for, or undefined for a single record.
   * Call it only if the description has `combines`. Otherwise a producer may have set the header.
   */
  partial(): PartialTotals | undefined {
    const header = this.header("millstream.partial");
    return header ? JSON.parse(header) : undefined;
  }

  /** Returns the key as text. Throws if it is null or not UTF-8. */
  keyText(): string {
    return decodeText("the key", InputRecord.originalKey(this));
  }

  /** Returns the value as text. Throws if it is null or not UTF-8. */
  text(): string {
    const batch = this.#batch;
    const row = this.#row;
    const rows = batch.rows;
    if (rows[row] & NULL) throw new Error(TOMBSTONE);
    const ascii = rows[row] & NEEDS_DECODING ? "" : (batch.ascii ?? batch.readAscii());
    return ascii
      ? ascii.slice(rows[row + VALUE], rows[row + HEADERS])
      : decodeText("the value", InputRecord.original(this));
  }

  /** Parses the value into a new object. Integers beyond 2^53 are bigints. `T` is not checked. */
  json<T = Record<string, unknown>>(): T {
    const data = this.#batch.rows[this.#row] & LONG_INTEGER ? parseJson(this.text()) : JSON.parse(this.text());
    if (typeof data !== "object" || data === null) return data;
    this.#copy = watching.isOn ? watch(data, this.#copy) : { data, earlier: this.#copy };
    return this.#copy.data as T;
  }

  /** The form that the engine's console shows. */
  [Symbol.for("millstream.inspect")](): object {
    return readable(this);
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

/** Returns the fields of a record, with texts in the place of UTF-8. */
export function readable({ topic, partition, offset, timestamp, key, value, headers }: InputRecord) {
  const text = (bytes: Uint8Array | null) => bytes && (platform.decode(bytes) ?? bytes);
  return {
    topic,
    partition,
    offset,
    timestamp,
    key: text(key),
    value: text(value),
    headers: headers.map(([name, bytes]) => [name, text(bytes)]),
  };
}

export function recordsOf(source: Batch): InputRecord[] {
  const batch = new IndexedBatch(source, source.records);
  return Array.from({ length: batch.rows.length / ROW }, (_, index) => new InputRecord(batch, index * ROW));
}

function findPart(last: Copy | undefined, part: Copy["part"]): unknown {
  for (let copy = last; copy; copy = copy.earlier) if (copy.part === part) return copy.data;
  return undefined;
}

/** Adds a copy of a part, unless there is one. */
function withPart(earlier: Copy | undefined, part: Copy["part"], batch: IndexedBatch, cell: number): Copy | undefined {
  if (earlier && findPart(earlier, part) !== undefined) return earlier;
  const reader = batch.readerAt(cell);
  return { data: part === "headers" ? Object.freeze(readHeaders(reader)) : reader.field(), earlier, part };
}

function readHeaders(reader: Reader): Header[] {
  return Array.from({ length: reader.varint() }, () => {
    const name = reader.field() ?? new Uint8Array();
    return Object.freeze([platform.decode(name) ?? new TextDecoder().decode(name), reader.field()] as const);
  });
}
