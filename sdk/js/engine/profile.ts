// Samples stacks for `millstream plugin profile`. tool/profile.js puts it in front of the script of a profile build, so
// the engine is the same as in a normal build.
//
// Nothing can interrupt QuickJS. So each function reads the clock when it begins and ends, and the time between two
// readings belongs to one function. A function that proves shorter than the noise of a reading stops that, and counts as
// its caller, as if it were inlined.

import { type Plugin, platform } from "../src/platform.ts";
import { imports } from "./imports.ts";

type Callable = (...args: unknown[]) => unknown;

const PERIOD_MS = 0.25;
/** QuickJS records no more. */
const FRAMES_MAX = 64;
/** The host takes lines of 4,000 bytes, with their prefix. */
const STACK_BYTES_MAX = 3900;
const CALIBRATION_ROUNDS = 4;
/** A call is short if it takes less time than so many readings. */
const SHORT_READINGS = 2;
/** A function is inlined after so many short calls. */
const SHORT_CALLS = 300;
/** The script's functions have the numbers from 1. */
const CALIBRATION_ID = 0;

/** They get frames of their own. Other built-in functions count as their caller. */
const GLOBALS = `Buffer Date Headers Intl.DateTimeFormat Intl.NumberFormat Intl.PluralRules JSON Request Response
  TextDecoder TextEncoder URL URLSearchParams console crypto crypto.subtle fetch structuredClone`;
/** Measuring them would take much longer than they do. */
const TRIVIAL = /^Date\.(get|set|valueOf|now)|\.(constructor|prototype)$/;
/** These built-in functions only call another one. */
const GLUE = /^(apply|call|construct|next|<.*)$/;

const { now } = performance;
const { log } = imports()["millstream:plugin/log@0.2.0"];
const labels = new Map<string, string>();
const measuredNames = new Set<string>();

let isSampling = false;
let lastReading = 0;
/** The milliseconds of work that no sample has reported yet. */
let unreported = 0;
/** The milliseconds that one reading takes. */
let readingCost = 0;
/** The function that has begun last, unless any has ended since. */
let leaf: number | undefined;
/** By function: it rises with each short call, and falls with long ones. */
const scores: number[] = [];
/** By function: true if it no longer reads the clock. */
const inlined: boolean[] = [];

/** Ends a stretch of work, and returns its length. It was not the work of the `skipped` innermost functions. */
function tick(skipped: number): number {
  if (!isSampling) return 0;
  const reading = now();
  const work = reading - lastReading - readingCost;
  lastReading = reading;
  leaf = undefined;
  if (work > 0) unreported += work;
  if (unreported >= PERIOD_MS) sample(skipped);
  return work;
}

function begin(id: number): void {
  tick(2);
  leaf = id;
}

function end(id: number): void {
  if (!isSampling) return;
  const isLeaf = leaf === id;
  const length = tick(1) / (SHORT_READINGS * readingCost);
  // An interruption by the operating system looks like a long call, so one of them must not undo all short ones.
  const change = length < 1 ? 1 : -Math.min(length, SHORT_CALLS / 3);
  scores[id] = isLeaf ? Math.max(0, scores[id] + change) : 0;
  if (scores[id] >= SHORT_CALLS) inlined[id] = true;
}

function sample(skipped: number): void {
  isSampling = false;
  // The built-in functions that this one calls can be polyfills of the script, which overwrite the result.
  const result = Reflect.get(globalThis, "$result");
  const limit = Error.stackTraceLimit;
  Error.stackTraceLimit = FRAMES_MAX;
  const frames = String(new Error().stack).match(/(?<=^ +at ).*/gm) ?? [];
  Error.stackTraceLimit = limit;
  // The remainder goes to the next sample. Otherwise, long stretches would also get the work before them.
  const remainder = unreported % PERIOD_MS;
  // The innermost two frames are this function and `tick`.
  const stack = fold(frames.slice(2 + skipped), frames.length === FRAMES_MAX);
  log("trace", `millstream-profile ${Math.round((unreported - remainder) * 1000)} ${stack}`);
  Reflect.set(globalThis, "$result", result);
  unreported = remainder;
  calibrate();
}

/** The frames begin with the innermost. A stack that is too deep keeps that end. */
function fold(frames: string[], isCut: boolean): string {
  const names = frames.map(labelOf).filter((name) => name);
  for (; ; isCut = true, names.pop()) {
    const stack = [...names, ...(isCut ? ["(deeper stack)"] : [])].reverse().join(";") || "(engine)";
    if (platform.encode(stack).length <= STACK_BYTES_MAX) return stack;
  }
}

/** Returns an empty text for the inner frames of the engine and the profiler, which would tell an author nothing. */
function labelOf(frame: string): string {
  let label = labels.get(frame);
  if (label === undefined) {
    const name = frame.split(" (")[0];
    const isShown = measuredNames.has(name) || (frame.endsWith("(native)") && !GLUE.test(name));
    label = platform.locate(frame) ?? (isShown ? name : "");
    labels.set(frame, label);
  }
  return label;
}

/** Measures readings without work between them. It runs often, because the speed of a shared CPU changes. */
function calibrate(): void {
  const before = unreported;
  isSampling = true;
  unreported = -Infinity;
  tick(0);
  const start = lastReading;
  for (let round = 0; round < CALIBRATION_ROUNDS; round++) {
    begin(CALIBRATION_ID);
    end(CALIBRATION_ID);
  }
  const cost = (lastReading - start) / (2 * CALIBRATION_ROUNDS);
  // The bound keeps out the rounds that the operating system has interrupted.
  readingCost = readingCost === 0 ? cost : (3 * readingCost + Math.min(cost, 1.5 * readingCost)) / 4;
  unreported = before;
  lastReading = now();
}

/** Returns a function or class that appears in stacks by this name. */
function measured(name: string, original: Callable): Callable {
  measuredNames.add(name);
  const trap = (call: Callable) => {
    const frame = (...args: unknown[]) => {
      tick(1);
      try {
        return call(...args);
      } finally {
        tick(0);
      }
    };
    return Object.defineProperty(frame, "name", { value: name });
  };
  return new Proxy<Callable>(original, {
    apply: trap(Reflect.apply as Callable),
    construct: trap(Reflect.construct as Callable) as () => Callable,
  });
}

function measureMembers(name: string, owner: object): void {
  for (const [key, member] of Object.entries(Object.getOwnPropertyDescriptors(owner))) {
    if (!member.configurable || TRIVIAL.test(`${name}.${key}`)) continue;
    for (const kind of ["value", "get", "set"] as const) {
      if (typeof member[kind] === "function") member[kind] = measured(`${name}.${key}`, member[kind]);
    }
    Object.defineProperty(owner, key, member);
  }
}

function measureGlobal(path: string): void {
  const [first, second] = path.split(".");
  const [owner, key] = second ? [Reflect.get(globalThis, first), second] : [globalThis, first];
  const value = owner?.[key];
  if (!value) return;
  measureMembers(path, value);
  if (typeof value !== "function") return;
  owner[key] = measured(path, value);
  if (!value.prototype) return;
  measureMembers(path, value.prototype);
  Reflect.set(value.prototype, "constructor", owner[key]);
}

/** Returns a copy of an interface of the host whose calls take no time in the profile. */
function withoutWaits<T extends object>(functions: T): T {
  const entries = Object.entries(functions).map(([key, original]) => {
    const unmeasured = (...args: unknown[]) => {
      tick(1);
      try {
        return original(...args);
      } finally {
        lastReading = now();
      }
    };
    // The classes of resources have capital letters.
    return [key, /^[a-z]/.test(key) && typeof original === "function" ? unmeasured : original];
  });
  return Object.fromEntries(entries);
}

function excludeHost(): void {
  const host = { ...imports() };
  for (const [name, functions] of Object.entries(host)) {
    if (name.startsWith("millstream:")) Reflect.set(host, name, withoutWaits(functions));
  }
  const clock = host["wasi:clocks/monotonic-clock@0.2.12"];
  host["wasi:clocks/monotonic-clock@0.2.12"] = {
    subscribeDuration(nanoseconds) {
      const pollable = clock.subscribeDuration(nanoseconds);
      return { ...withoutWaits({ block: () => pollable.block() }), [Symbol.dispose]: () => pollable[Symbol.dispose]() };
    },
  };
  Object.assign(platform, { host });
}

/** Samples from the first record on, and not between calls. The end of the script calls it. */
function profile(plugin: Plugin | undefined, functionCount: number): void {
  // Arrays without gaps are faster.
  for (let id = 0; id <= functionCount; id++) {
    scores[id] = 0;
    inlined[id] = false;
  }
  for (const functions of Object.values(plugin?.exports ?? {}) as Record<string, Callable>[]) {
    for (const [key, original] of Object.entries(functions)) {
      functions[key] = function (...args) {
        calibrate();
        isSampling = key === "transform" || key === "run";
        return original.apply(this, args);
      };
    }
  }
}

for (const path of GLOBALS.split(/\s+/)) measureGlobal(path);
excludeHost();
// They are globals, because some libraries evaluate the text of their functions.
Object.assign(globalThis, { $begin: begin, $end: end, $inlined: inlined, $result: undefined, $profile: profile });
