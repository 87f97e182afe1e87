// JSON that loses nothing: large integers are bigints, and values that would be written as `{}` are errors.

import { kindOf } from "./errors.ts";
import { platform } from "./platform.ts";

/** Shorter integers always fit a number. */
const LONG_DIGITS = 16;

/** Like `JSON.parse`, but an integer that a number can't hold exactly becomes a bigint. */
export function parseJson<T = unknown>(text: string): T {
  const rounded = JSON.parse(text);
  if (text.length < LONG_DIGITS || !platform.hasLongInteger(text.toWellFormed())) return rounded;
  const marker = newMarker();
  const marked = text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|[-\d][-+.\deE]*/g, (token) =>
    token.length >= LONG_DIGITS && /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token))
      ? `"${marker}${token}"`
      : token,
  );
  return JSON.parse(marked, (_, value) =>
    typeof value === "string" && value.startsWith(marker) ? BigInt(value.slice(marker.length)) : value,
  );
}

/** Like `JSON.stringify`, but writes bigints, and refuses promises, maps, sets and bytes. */
export function stringifyJson(value: unknown): string {
  let text: string | undefined;
  platform.isWritingJson = true;
  try {
    text = JSON.stringify(value);
  } catch {
    // Any other error than that of a bigint is thrown again here.
    const marker = newMarker();
    const marked = JSON.stringify(value, (_, each) => (typeof each === "bigint" ? marker + each : each));
    const [first, ...rest] = marked.split(`"${marker}`);
    text = first + rest.map((part) => part.replace('"', "")).join("");
  } finally {
    platform.isWritingJson = false;
  }
  if (text === undefined) throw new TypeError(`JSON can't hold ${kindOf(value)}`);
  return text;
}

/** Returns a text that no input contains. */
function newMarker(): string {
  return `bigint ${Math.random()} `;
}

/** Lets `stringifyJson` find lossy values without a replacer, which would be called for each field. */
export function refuseLossyJson(): void {
  function refuse(this: unknown): never {
    throw new TypeError(`JSON can't hold ${kindOf(this)}`);
  }
  for (const { prototype } of [Promise, Map, Set, Uint8Array]) {
    Object.defineProperty(prototype, "toJSON", {
      configurable: true,
      get: () => (platform.isWritingJson ? refuse : undefined),
      set(value) {
        Object.defineProperty(this, "toJSON", { value, writable: true, configurable: true });
      },
    });
  }
}
