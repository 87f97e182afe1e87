// The console, which writes to the plugin's log.

import { explain } from "../../src/errors.ts";
import { imports } from "../imports.ts";

const DEPTH_MAX = 4;
const ITEMS_MAX = 100;

export function inspect(value: unknown, depth = 0): string {
  if (typeof value === "string") return depth === 0 ? value : JSON.stringify(value);
  if (typeof value === "function") return `[function ${value.name}]`;
  if (typeof value !== "object" || value === null || value instanceof RegExp) return String(value);
  if (value instanceof Error) return explain(value);
  if (value instanceof Date || value instanceof URL) return String(value.toJSON());
  if (depth === DEPTH_MAX) return "…";
  const custom = Reflect.get(value, Symbol.for("millstream.inspect"));
  if (typeof custom === "function") return inspect(custom.call(value), depth + 1);
  const name = value.constructor?.name ?? "Object";
  const prefix = name === "Object" || name === "Array" ? "" : `${name} `;
  const isList = Array.isArray(value) || value instanceof Uint8Array || value instanceof Set || value instanceof Map;
  const items = isList ? [...value] : Object.entries(value);
  const shown = items
    .slice(0, ITEMS_MAX)
    .map((item) => (isList ? inspect(item, depth + 1) : `${item[0]}: ${inspect(item[1], depth + 1)}`));
  if (items.length > ITEMS_MAX) shown.push("…");
  return isList ? `${prefix}[${shown.join(", ")}]` : `${prefix}{${shown.join(", ")}}`;
}

export function format(...values: unknown[]): string {
  const [first, ...rest] = values.length > 0 ? values : [""];
  const start =
    typeof first === "string"
      ? first.replace(/%[sdifjoO]/g, (mark) => (rest.length > 0 ? inspect(rest.shift()) : mark))
      : inspect(first);
  return [start, ...rest.map((value) => inspect(value))].join(" ");
}

function writer(level: string) {
  return (...values: unknown[]) =>
    imports()["millstream:plugin/log@0.2.0"].log(level, format(...values).toWellFormed());
}

const info = writer("info");
const error = writer("error");
const starts = new Map<string, number>();

export const console = {
  trace: writer("trace"),
  debug: writer("debug"),
  log: info,
  dir: info,
  table: info,
  info,
  warn: writer("warn"),
  error,
  assert: (holds: unknown, ...values: unknown[]) => void (holds || error("assertion failed:", ...values)),
  time: (label = "default") => void starts.set(label, performance.now()),
  timeEnd: (label = "default") =>
    info(`${label}: ${(performance.now() - (starts.get(label) ?? Number.NaN)).toFixed(3)} ms`),
};
