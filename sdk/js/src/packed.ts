// The numbers and byte strings of the packed encoding in transform-batch.wit.

export class Reader {
  readonly bytes: Uint8Array;
  at: number;

  constructor(bytes: Uint8Array, at = 0) {
    this.bytes = bytes;
    this.at = at;
  }

  varint(): number {
    let byte = this.bytes[this.at++];
    if (byte < 128) return (byte >> 1) ^ -(byte & 1);
    const isNegative = byte & 1;
    let value = (byte & 127) >> 1;
    for (let weight = 64; byte >= 128; weight *= 128) {
      byte = this.bytes[this.at++];
      value += (byte & 127) * weight;
    }
    return isNegative ? -value - 1 : value;
  }

  /** Reads a length and as many bytes. */
  field(): Uint8Array | null {
    const length = this.varint();
    if (length < 0) return null;
    this.at += length;
    return this.bytes.slice(this.at - length, this.at);
  }
}

const VARINT_BYTES_MAX = 10;

export class Writer {
  /** There is always room for one number. */
  #bytes: Uint8Array;
  #capacity: number;
  length = 0;

  constructor(capacity = 256) {
    this.#capacity = capacity;
    this.#bytes = new Uint8Array(capacity + VARINT_BYTES_MAX);
  }

  byte(value: number): void {
    this.#bytes[this.length++] = value;
    if (this.length > this.#capacity) this.#grow(this.length);
  }

  varint(value: number): void {
    const bytes = this.#bytes;
    let at = this.length;
    let rest = value < 0 ? -2 * value - 1 : 2 * value;
    for (; rest >= 128; rest = (rest - (rest & 127)) / 128) bytes[at++] = (rest & 127) | 128;
    bytes[at++] = rest;
    this.length = at;
    if (at > this.#capacity) this.#grow(at);
  }

  append(bytes: Uint8Array): void {
    const end = this.length + bytes.length;
    if (end > this.#capacity) this.#grow(end);
    this.#bytes.set(bytes, this.length);
    this.length = end;
  }

  /** Writes a length and the bytes. */
  field(bytes: Uint8Array | null): void {
    this.varint(bytes ? bytes.length : -1);
    if (bytes) this.append(bytes);
  }

  finish(): Uint8Array {
    return this.#bytes.subarray(0, this.length);
  }

  #grow(needed: number): void {
    this.#capacity = needed + (needed >> 1);
    const larger = new Uint8Array(this.#capacity + VARINT_BYTES_MAX);
    larger.set(this.#bytes);
    this.#bytes = larger;
  }
}

/** Returns the number of bytes that `Writer.field` writes. */
export function fieldSize(bytes: Uint8Array | null): number {
  if (!bytes) return 1;
  let size = bytes.length;
  for (let rest = size >> 6; rest > 0; rest >>= 7) size++;
  return size + 1;
}
