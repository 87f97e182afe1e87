// Runs engine/text.wat in Node.js, so that unit tests read and write batches with the code of a component.

import { readFileSync } from "node:fs";
import { compile } from "watr";
import type { Native } from "./platform.ts";

// The types of Node.js lack WebAssembly.
const { Instance, Module } = Reflect.get(globalThis, "WebAssembly");
const source = readFileSync(new URL("../engine/text.wat", import.meta.url), "utf8");
const wasm = new Instance(new Module(compile(source))).exports;

/** Copies an argument into the module's memory. */
function pass(data: string | Uint8Array): [at: number, length: number] {
  const bytes = typeof data === "string" ? Buffer.from(data) : data;
  const at = wasm.realloc(0, 0, 1, bytes.length);
  new Uint8Array(wasm.memory.buffer).set(bytes, at);
  return [at, bytes.length];
}

function bytesAt(result: number): Uint8Array {
  const [at, length] = new Uint32Array(wasm.memory.buffer, result, 2);
  return new Uint8Array(wasm.memory.buffer, at, length).slice();
}

const textAt = (result: number) => Buffer.from(bytesAt(result)).toString();

export const native: Native = {
  decode(bytes) {
    const option = wasm.decode(...pass(bytes));
    return new Uint8Array(wasm.memory.buffer)[option] ? textAt(option + 4) : null;
  },
  encode: (text) => bytesAt(wasm.encode(...pass(text))),
  hasLongInteger: (json) => wasm["has-long-integer"](...pass(json)) === 1,
  equal: (a, b) => wasm.equal(...pass(a), ...pass(b)) === 1,
  ascii: (bytes) => textAt(wasm.ascii(...pass(bytes))),
  index: (records) => bytesAt(wasm.index(...pass(records))),
  pack: (records, steps, delta) => bytesAt(wasm.pack(...pass(records), ...pass(steps), delta)),
};
