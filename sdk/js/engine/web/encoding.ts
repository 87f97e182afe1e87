// TextEncoder and TextDecoder for UTF-8, on the engine's native conversion.

import { kindOf } from "../../src/errors.ts";
import { platform } from "../../src/platform.ts";

export function viewOf(data: unknown): Uint8Array {
  if (ArrayBuffer.isView(data)) return new Uint8Array(data.buffer, data.byteOffset, data.byteLength);
  if (data instanceof ArrayBuffer) return new Uint8Array(data);
  throw new TypeError(`expected bytes, and got ${kindOf(data)}`);
}

export function concat(parts: Uint8Array[]): Uint8Array {
  const all = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  let at = 0;
  for (const part of parts) {
    all.set(part, at);
    at += part.length;
  }
  return all;
}

export class TextEncoder {
  readonly encoding = "utf-8";

  encode(text = ""): Uint8Array {
    return platform.encode(String(text));
  }

  encodeInto(text: string, target: Uint8Array): { read: number; written: number } {
    const bytes = this.encode(text);
    let written = Math.min(bytes.length, target.length);
    while (bytes[written] >> 6 === 2) written--;
    const part = bytes.subarray(0, written);
    target.set(part);
    return { read: written === bytes.length ? text.length : decodeLossy(part).length, written };
  }
}

export class TextDecoder {
  readonly encoding = "utf-8";
  readonly fatal: boolean;
  readonly ignoreBOM: boolean;
  /** The start of a character that the next chunk completes. */
  #rest: Uint8Array | undefined;
  #hasBegun = false;

  constructor(label = "utf-8", { fatal = false, ignoreBOM = false } = {}) {
    if (!/^utf-?8$/i.test(label))
      throw new RangeError(`a plugin's TextDecoder reads only UTF-8, not ${label}: Buffer has latin1 and utf16le`);
    this.fatal = fatal;
    this.ignoreBOM = ignoreBOM;
  }

  decode(data: unknown = new Uint8Array(), { stream = false } = {}): string {
    let bytes = this.#rest ? concat([this.#rest, viewOf(data)]) : viewOf(data);
    this.#rest = undefined;
    if (stream) {
      const last = bytes.findLastIndex((byte) => byte >> 6 !== 2);
      if (last >= 0 && last + lengthOf(bytes[last]) > bytes.length) {
        this.#rest = bytes.slice(last);
        bytes = bytes.subarray(0, last);
      }
    }
    const text = this.fatal ? platform.decode(bytes) : decodeLossy(bytes);
    if (typeof text !== "string") throw new TypeError("the data is not UTF-8");
    const hasMark = !this.#hasBegun && !this.ignoreBOM && text[0] === "\ufeff";
    this.#hasBegun = stream && (this.#hasBegun || text !== "");
    return hasMark ? text.slice(1) : text;
  }
}

/** Returns the length of the character that begins with this byte. */
function lengthOf(lead: number): number {
  return lead < 0xc2 || lead > 0xf4 ? 1 : Math.clz32(~lead << 24);
}

const SECOND_BYTES: Record<number, number[]> = {
  224: [0xa0, 0xbf],
  237: [0x80, 0x9f],
  240: [0x90, 0xbf],
  244: [0x80, 0x8f],
};

/** Replaces each invalid part by U+FFFD. */
export function decodeLossy(bytes: Uint8Array): string {
  const valid = platform.decode(bytes);
  if (typeof valid === "string") return valid;
  let text = "";
  let decoded = 0;
  for (let at = 0; at < bytes.length;) {
    const start = at;
    const lead = bytes[at++];
    if (lead < 0x80) continue;
    const end = start + lengthOf(lead);
    const [low, high] = SECOND_BYTES[lead] ?? [0x80, 0xbf];
    if (bytes[at] >= low && bytes[at] <= high) while (at < end && bytes[at] >> 6 === 2) at++;
    if (at === end && end > start + 1) continue;
    text += `${platform.decode(bytes.subarray(decoded, start))}\ufffd`;
    decoded = at;
  }
  return text + platform.decode(bytes.subarray(decoded));
}
