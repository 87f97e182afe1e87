// The records of a batch, with an index that engine/text.wat makes in one call.

import type { BatchInfo } from "./contract.ts";
import { noteBuffers } from "./garbage.ts";
import { Reader } from "./packed.ts";
import { platform } from "./platform.ts";

// The row of a record begins with these flags of its value.
/** It is not ASCII, or above 1 KiB: a long slice of a string may keep all of that string in memory. */
export const NEEDS_DECODING = 1;
export const LONG_INTEGER = 2;
export const NULL = 4;

// The other columns are places in the batch. The key begins with its length, and the headers with their count.
export const KEY = 1;
export const KEY_END = 2;
export const VALUE = 3;
export const HEADERS = 4;
export const END = 5;
export const ROW = 6;

/** A larger batch is not held a second time as text. */
const ASCII_BYTES_MAX = 2 << 20;

export class IndexedBatch {
  readonly info: BatchInfo;
  readonly bytes: Uint8Array;
  readonly rows: Int32Array;
  /** The batch as text, from which values in ASCII are cut. It is empty if the batch is too large. */
  ascii: string | undefined;
  readonly #reader: Reader;

  constructor(info: BatchInfo, bytes: Uint8Array) {
    this.info = info;
    this.bytes = bytes;
    this.rows = new Int32Array(platform.index(bytes).buffer);
    this.#reader = new Reader(bytes);
    // The records, their text, and the room for their outputs.
    noteBuffers(3 * bytes.length + this.rows.byteLength);
  }

  readAscii(): string {
    this.ascii = this.bytes.length > ASCII_BYTES_MAX ? "" : platform.ascii(this.bytes);
    return this.ascii;
  }

  startOf(row: number): number {
    return row === 0 ? 0 : this.rows[row - ROW + END];
  }

  /** Moves the batch's only reader to the place in this cell of the rows. */
  readerAt(cell: number): Reader {
    this.#reader.at = this.rows[cell];
    return this.#reader;
  }

  /** Moves the reader to a record's deltas of the timestamp and the offset. */
  deltas(row: number): Reader {
    const reader = this.#reader;
    reader.at = this.startOf(row);
    reader.varint();
    reader.at++;
    return reader;
  }
}
