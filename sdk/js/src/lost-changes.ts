// Finds the mistake of changing a copy and then writing the original, which would leak what the plugin meant to mask.

import { type Copy, watching } from "./copies.ts";
import { parseJson, stringifyJson } from "./json.ts";
import type { Output } from "./output.ts";
import { platform } from "./platform.ts";
import { type Header, InputRecord } from "./record.ts";

const JSON_ADVICE =
  "the object from record.json() was changed, but the original value would be written: " +
  "return { json: object } to write the change, or { value: record.value } to keep the original";

/** Throws if the original of a changed copy is written, and the copy is not. `outputs` are those besides the record itself. */
export function refuseLostChanges(record: InputRecord, isKept: boolean, outputs: readonly Output[]): void {
  for (let copy = InputRecord.lastCopy(record); copy; copy = copy.earlier) {
    const { part } = copy;
    let writesOriginal = isKept;
    for (let at = 0; at < outputs.length; at++) writesOriginal ||= keeps(record, outputs[at], copy);
    if (!part) watching.isOn = writesOriginal && platform.allowsProxies === true;
    if (!writesOriginal || !isChanged(record, copy) || isWritten(record, copy, outputs)) continue;
    if (!part) throw new TypeError(JSON_ADVICE);
    throw new TypeError(
      `the bytes of record.${part} were changed, but the original would be written: ` +
        `return { ${part}: record.${part} } to write the change, or change a slice() of the bytes`,
    );
  }
}

function keeps(record: InputRecord, output: Output, { part, data }: Copy): boolean {
  if (part === "key" || part === "headers") return output[part] === undefined;
  if (output.json === undefined) return output.value === undefined;
  if (output.json === data) return false;
  // Each call of json() parses the original again.
  for (let other = InputRecord.lastCopy(record); other; other = other.earlier) {
    if (other.data === output.json && !other.part) return !isChanged(record, other);
  }
  return false;
}

function isChanged(record: InputRecord, { part, data, watcher }: Copy): boolean {
  if (watcher && !watcher.isTouched) return false;
  if (part === "headers") {
    return InputRecord.renew(record).headers.some(([, value], index) => !isEqual(value, (data as Header[])[index][1]));
  }
  if (part) return !isEqual(data, part === "key" ? InputRecord.originalKey(record) : InputRecord.original(record));
  const text = jsonOf(data);
  return text !== record.text() && text !== stringifyJson(parseJson(record.text()));
}

function isWritten(record: InputRecord, { part, data }: Copy, outputs: readonly Output[]): boolean {
  if (part === "headers") return outputs.some(({ headers }) => headers !== undefined);
  if (part) return outputs.some(({ key, value }) => isEqual(key, data) || isEqual(value, data));
  if (outputs.some(({ json }) => json === data)) return true;
  const textOf = ({ json, value }: Output) =>
    value instanceof Uint8Array ? platform.decode(value) : (value ?? jsonOf(json));
  return hasChanges(outputs.map(textOf).join("\n"), parseJson(record.text()), data);
}

/** Returns true if the text has the changed value, or each object in it that was changed. */
function hasChanges(written: string, before: unknown, after: unknown): boolean {
  const text = jsonOf(after);
  if (text === jsonOf(before)) return true;
  if (!text || !(before instanceof Object && after instanceof Object)) return false;
  // Without its braces, an object is also found where it was spread into another one.
  if (written.includes(text.slice(1, -1) || text)) return true;
  const names = Object.keys({ ...before, ...after });
  return names.every((name) => hasChanges(written, Reflect.get(before, name), Reflect.get(after, name)));
}

function isEqual(a: unknown, b: unknown): boolean {
  return a === b || (a instanceof Uint8Array && b instanceof Uint8Array && platform.equal(a, b));
}

function jsonOf(data: unknown): string | undefined {
  try {
    return stringifyJson(data);
  } catch {
    return undefined;
  }
}
