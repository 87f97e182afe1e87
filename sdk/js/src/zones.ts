// Time zones. Only `timeZone` leads to `Intl`, so the build leaves its data out of plugins that don't call it.

import { Stop } from "./errors.ts";

export interface TimeZone {
  readonly name: string;
}

/** Returns the milliseconds by which the clocks are ahead of UTC at a whole second. */
type Rules = (time: number) => number;

const DAY = 86_400_000;
const DAYS_MAX = 4096;

/** The clocks of a zone, which change at most once in two days. */
class Clocks {
  readonly #rules: Rules;
  readonly #days = new Map<number, { before: number; change: number; after: number }>();

  constructor(rules: Rules) {
    this.#rules = rules;
  }

  offsetAt(time: number): number {
    const start = Math.floor(time / DAY) * DAY;
    let day = this.#days.get(start);
    if (!day) {
      const [before, after] = [this.#rules(start), this.#rules(start + DAY)];
      day = { before, after, change: before === after ? start : findChange(this.#rules, start, start + DAY) };
      if (this.#days.size >= DAYS_MAX) this.#days.clear();
      this.#days.set(start, day);
    }
    return time < day.change ? day.before : day.after;
  }

  /** Returns the first time at which the clocks show `local`, or jump over it. */
  timeOf(local: number): number {
    const before = this.offsetAt(local - DAY);
    const after = this.offsetAt(local - before);
    return before === after ? local - before : Math.max(local - after, this.#change(local - DAY, local - before));
  }

  /** Returns the last time up to this one at which the clocks show a multiple of `step`. */
  lastMultiple(time: number, step: number): number {
    const offset = this.offsetAt(time);
    const found = Math.floor((time + offset) / step) * step - offset;
    return this.offsetAt(found) === offset ? found : this.lastMultiple(this.#change(found, time) - 1, step);
  }

  /** Returns the first time from this one on at which the clocks show a multiple of `step`. */
  nextMultiple(time: number, step: number): number {
    const offset = this.offsetAt(time);
    const found = Math.ceil((time + offset) / step) * step - offset;
    return this.offsetAt(found) === offset ? found : this.nextMultiple(this.#change(time, found), step);
  }

  #change(from: number, until: number): number {
    return findChange((time) => this.offsetAt(time), from, until);
  }
}

/** Returns the first time after `from` that has another offset. `until` has one. */
function findChange(rules: Rules, from: number, until: number): number {
  let [low, high] = [Math.floor(from / 1000), Math.floor(until / 1000)];
  const before = rules(low * 1000);
  while (high - low > 1) {
    const middle = Math.floor((low + high) / 2);
    if (rules(middle * 1000) === before) low = middle;
    else high = middle;
  }
  return high * 1000;
}

const zones = new Map<string, Clocks>();
let findRules: ((name: string) => Rules) | undefined;

/** Reads a name like `Asia/Tokyo`, or an offset like `+09:00`, for the `zone` of windows. */
export function timeZone(name: string): TimeZone {
  findRules = namedRules;
  try {
    zoneNamed(String(name));
  } catch {
    throw new RangeError(`"${name}" is not a time zone: use a name like Asia/Tokyo, or an offset like +09:00`);
  }
  return { name: fixedOffset(name) === 0 ? "UTC" : name };
}

export function zoneNamed(name = "UTC"): Clocks {
  let zone = zones.get(name);
  if (zone) return zone;
  const offset = fixedOffset(name);
  const rules = offset === undefined ? findRules?.(name) : () => offset;
  if (!rules)
    throw new Stop(`earlier windows need the rules of ${name}: write zone: timeZone("UTC") instead of no zone`);
  zone = new Clocks(rules);
  zones.set(name, zone);
  return zone;
}

function fixedOffset(name: string): number | undefined {
  if (/^(UTC|Z)$/i.test(name)) return 0;
  const [, sign, hours, minutes = 0] = /^([+-])([01]\d|2[0-3])(?::?([0-5]\d))?$/.exec(name) ?? [];
  return sign ? (sign === "-" ? -60_000 : 60_000) * (Number(hours) * 60 + Number(minutes)) : undefined;
}

function namedRules(name: string): Rules {
  const fields = ["year", "month", "day", "hour", "minute", "second"];
  const numeric = Object.fromEntries(fields.map((field) => [field, "numeric"]));
  const format = new Intl.DateTimeFormat("en-US", { ...numeric, timeZone: name, hourCycle: "h23" });
  return (time) => {
    const parts = format.formatToParts(time);
    const [year, month, ...rest] = fields.map((field) => Number(parts.find(({ type }) => type === field)?.value));
    return Date.UTC(year, month - 1, ...rest) - time;
  };
}
