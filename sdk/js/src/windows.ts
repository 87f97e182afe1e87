// Tumbling, hopping and session windows, on top of state and timers.

import { declarePart } from "./changes.ts";
import { type Duration, milliseconds } from "./duration.ts";
import { checkFields, natural } from "./errors.ts";
import { counter } from "./host.ts";
import type { PartialTotals } from "./partial.ts";
import { platform } from "./platform.ts";
import type { InputRecord } from "./record.ts";
import { type Period, type Span, spanOf } from "./spans.ts";
import { type Key, keyBytes, state } from "./state.ts";
import { timers } from "./timers.ts";
import { boundsAt, changeSettings, haveSameWindows, isOpen, newSettings, type Settings } from "./window-settings.ts";
import type { TimeZone } from "./zones.ts";

export interface Window<T> {
  start: number;
  /** The first time that no longer belongs to the window. */
  end: number;
  value: T;
}

export interface Windows<T> {
  /**
   * Changes the windows of a key that a time belongs to, and returns them. `change` gets undefined for a new window.
   *
   * With `combines`, pass `record.partial()`. All records of a late partial are counted. It is rejected if they belong
   * to sessions or to different windows, so that the host passes them one by one.
   */
  update(key: Key, timestamp: number, change: (value: T | undefined) => T, partial?: PartialTotals): Window<T>[];
  /** Deletes and returns the windows that a timer closes. Call it in `onTimer`. */
  closed(timer: InputRecord): Window<T>[];
}

interface WindowOptions {
  /** A window closes when event time is so far past its end. */
  grace?: Duration;
  /** With `count`, a record whose windows are closed is not rejected. The metric `late_records` counts it either way. */
  late?: "reject" | "count";
}

// The formats differ from each other and from Rust's, so the host refuses a version that would misread the state.
const FIXED_FORMAT = 101;
const SESSIONS_FORMAT = 102;

const SPLIT_PARTIAL = "the records of the partial belong to different windows";

/** Declares tumbling windows, or hopping ones, of which one begins `every` so often. They follow the clocks of the `zone`. */
export function windows<T>(
  name: string,
  options: WindowOptions & { size: Period; every?: Period; zone?: TimeZone },
): Windows<T> {
  checkFields(`the window "${name}"`, options, ["size", "every", "zone", "grace", "late"]);
  const span = spanOf(options.size, options.every ?? options.size, options.zone);
  const entries = state<Window<T>[]>(name, { format: FIXED_FORMAT });
  const { grace, clock, readSettings, saveSettings, noteLate } = common(name, FIXED_FORMAT, options, span);

  return {
    update(key, timestamp, change, partial) {
      const settings = readSettings();
      const bounds = boundsAt(settings, natural("the timestamp", timestamp));
      if (partial && !haveSameWindows(settings, partial.earliest, timestamp)) throw new Error(SPLIT_PARTIAL);
      const changed = [];
      for (const { start, end } of bounds) {
        if (!isOpen(settings, end, clock.eventTime())) continue;
        const id = entryKey(key, end);
        // Several windows have one end only after a change of their size.
        const stored = entries.get(id) ?? [];
        if (stored.length === 0) clock.set("event", key, end + grace);
        const index = stored.findIndex((other) => other.start === start);
        const window = { start, end, value: returned(change(stored[index]?.value)) };
        stored[index < 0 ? stored.length : index] = window;
        entries.put(id, stored);
        changed.push(window);
        if (end <= settings.latestEnd) continue;
        settings.latestEnd = end;
        saveSettings(settings);
      }
      if (changed.length < bounds.length) noteLate(timestamp, changed.length === 0, partial?.count);
      return changed;
    },
    closed(timer) {
      if (timer.clock !== "event") return [];
      return readSettings().graces.flatMap((graceOfTimer) => {
        const end = timer.timestamp - graceOfTimer;
        const id = entryKey(timer.key, end);
        const stored = entries.get(id);
        if (!stored) return [];
        if (grace > graceOfTimer) {
          clock.set("event", timer.key, end + grace);
          return [];
        }
        entries.delete(id);
        return stored;
      });
    },
  };
}

/** Declares windows that end when a key has had no record for `gap`. A record between two of them joins them. */
export function sessions<T>(
  name: string,
  options: WindowOptions & { gap: Duration; join: (earlier: T, later: T) => T },
): Windows<T> {
  checkFields(`the window "${name}"`, options, ["gap", "join", "grace", "late"]);
  const gap = milliseconds("gap", options.gap);
  if (gap === 0) throw new RangeError("a window is at least a millisecond long");
  if (typeof options.join !== "function") throw new TypeError("sessions need the function join");
  const entries = state<{ open: Window<T>[]; closedUntil: number }>(name, { format: SESSIONS_FORMAT });
  const { grace, clock, readSettings, noteLate } = common(name, SESSIONS_FORMAT, options);

  return {
    update(key, timestamp, change, partial) {
      if (partial) throw new Error(SPLIT_PARTIAL);
      const settings = readSettings();
      const reach = natural("the timestamp", timestamp) + gap;
      const { open, closedUntil } = entries.get(key) ?? { open: [], closedUntil: 0 };
      const touched = open.filter(({ start, end }) => end > timestamp && start < reach);
      const isNew = touched.length === 0;
      if (timestamp < closedUntil || (isNew && !isOpen(settings, reach, clock.eventTime()))) {
        noteLate(timestamp, true);
        return [];
      }
      if (isNew) clock.set("event", key, reach + grace);
      const values = touched.map(({ value }) => value);
      const session = {
        start: Math.min(timestamp, ...touched.map(({ start }) => start)),
        end: Math.max(reach, ...touched.map(({ end }) => end)),
        value: returned(change(isNew ? undefined : values.reduce((a, b) => returned(options.join(a, b))))),
      };
      open.splice(open.findLastIndex(({ end }) => end <= timestamp) + 1, touched.length, session);
      entries.put(key, { open, closedUntil });
      return [session];
    },
    closed(timer) {
      const { key, timestamp } = timer;
      const stored = timer.clock === "event" && entries.get(key);
      if (!stored) return [];
      const closed = stored.open.filter(({ end }) => end + grace <= timestamp);
      const open = stored.open.slice(closed.length);
      const closedUntil = closed.at(-1)?.end ?? stored.closedUntil;
      // An entry without sessions stays until a record of its last session would be late anyway.
      const next = (open[0]?.end ?? closedUntil - 1 + gap) + grace;
      if (next <= timestamp) {
        entries.delete(key);
      } else {
        clock.set("event", key, next);
        if (closed.length > 0) entries.put(key, { open, closedUntil });
      }
      return closed;
    },
  };
}

/** Declares the settings and the timers that both kinds of windows have. */
function common(name: string, format: number, options: WindowOptions, span?: Span) {
  const { late = "reject" } = options;
  if (late !== "reject" && late !== "count") throw new TypeError('late must be "reject" or "count"');
  const grace = milliseconds("grace", options.grace ?? 0);
  const store = state<Settings>(`${name.slice(0, 90)}.settings`, { format });
  const clock = timers();
  const saveSettings = (settings: Settings) => store.put("settings", settings);
  let cached: Settings | undefined;
  const clear = () => {
    cached = undefined;
  };
  declarePart({ endRecord: (isAccepted) => isAccepted || clear(), write() {}, clear });

  function readSettings(): Settings {
    platform.claimState();
    if (cached) return cached;
    const stored = store.get("settings");
    cached = stored ?? newSettings(span, grace);
    if (!stored || changeSettings(cached, span, grace, clock.eventTime())) saveSettings(cached);
    return cached;
  }

  function noteLate(timestamp: number, isLost: boolean, records = 1): void {
    counter("late_records", records);
    if (!isLost || late === "count") return;
    const behind = (clock.eventTime() ?? 0) - timestamp;
    throw new Error(`late: its windows are closed, because other records are ${behind} ms ahead`);
  }
  return { grace, clock, readSettings, saveSettings, noteLate };
}

function entryKey(key: Key, end: number): Key {
  const text = typeof key === "string" ? key : platform.decode(keyBytes(key));
  const suffix = ` ..${end}`;
  return typeof text === "string" ? text + suffix : Uint8Array.of(...keyBytes(key), ...platform.encode(suffix));
}

function returned<T>(value: T): T {
  if (value === undefined) throw new TypeError("the new value of a window is undefined: is a return missing?");
  return value;
}
