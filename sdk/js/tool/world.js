// Derives the imports and exports of a component from the names of interfaces that its script still has after tree shaking.

import { readIfThere } from "./install.js";

/** @typedef {{ imports: string[], exports: string[], locales: string[], collates: boolean, hasSockets: boolean }} World */

const TRANSFORM = "millstream:plugin/transform-batch@0.2.0";
const RUN = "millstream:plugin/run@0.2.0";
const TCP = "millstream:tcp/tcp@0.5.0";
const SOCKETS_NOTE =
  'note: the plugin or a package opens sockets, which need a tcp grant. If that code never runs, you can add "millstream": { "sockets": false } to package.json';
const EXPORT = /\/(transform-batch|run|description|comparison|diagnostics|tables|cleanup)@/;

/** They need no grant. With them in each engine, fewer edits need another one. */
const ALWAYS = [
  "millstream:js/text",
  "millstream:plugin/log@0.2.0",
  "millstream:plugin/metrics@0.2.0",
  "wasi:clocks/monotonic-clock@0.2.12",
  "wasi:filesystem/preopens@0.2.12",
  "wasi:random/random@0.2.12",
];

/**
 * @param {string} script
 * @returns {World & { guessesSockets: boolean }}
 */
export function worldOf(script) {
  const names = new Set([...ALWAYS, ...(script.match(/(?<=")millstream:[a-z-]+\/[a-z-]+@[\d.]+(?=")/g) ?? [])]);
  if (names.has(TRANSFORM) === names.has(RUN)) {
    throw new Error(
      'a plugin has one role: import one of transform, sink, consumer and source by its name from "millstream-sdk", and export its result as the default',
    );
  }
  if (names.has(TRANSFORM) && names.has("millstream:plugin/producer@0.2.0")) {
    throw new Error("a transform can't use send or flush: return its outputs");
  }
  if (names.has(RUN)) names.add("millstream:plugin/timers@0.2.0");
  // Without this import, the host can report an idle `http` grant. engine/loop.ts explains a use that hides the name.
  if (/\bfetch\b/.test(script)) names.add("millstream:calls/calls@0.6.0");
  const settings = JSON.parse(readIfThere("package.json") || "{}").millstream ?? {};
  const hasSockets = names.has(RUN) && (settings.sockets ?? /"node:(net|tls)\?connects"/.test(script));
  if (hasSockets) names.add(TCP);
  const guessesSockets = hasSockets && !settings.sockets;
  if (guessesSockets) console.warn(SOCKETS_NOTE);
  const sorted = [...names].sort();
  const usesIntl = /\bIntl\b|\.toLocale(Date|Time)?String\(/.test(script);
  return {
    imports: sorted.filter((name) => !EXPORT.test(name)),
    exports: sorted.filter((name) => EXPORT.test(name)),
    locales: usesIntl ? ["en", "en-US", ...(settings.locales ?? [])] : [],
    collates: script.includes("localeCompare"),
    hasSockets,
    guessesSockets,
  };
}
