// The windows that a time belongs to: of a fixed length, or by the calendar of a time zone, as in the Rust SDK.

import { type Duration, milliseconds } from "./duration.ts";
import { type TimeZone, zoneNamed } from "./zones.ts";

/** Weeks begin on Monday. Several days, weeks or months are counted from the first one of 1970. */
export type Period = Duration | `${number}mo`;

export interface Span {
  size: number;
  every: number;
  /** Without it, `size` and `every` are milliseconds that are counted from 1970. */
  unit?: "months" | "msFromMonday";
  /** Without it, the zone is UTC. */
  zone?: string;
}

export interface Bounds {
  start: number;
  end: number;
}

const HOUR = 3_600_000;
const FIRST_MONDAY = 4 * 24 * HOUR;
const YEAR_10000 = 253_402_300_800_000;
const WINDOWS_MAX = 1000;

export function spanOf(sizePeriod: Period, everyPeriod: Period, zone: TimeZone | undefined): Span {
  const [sizeMonths, everyMonths] = [sizePeriod, everyPeriod].map((period) => /^(\d+)mo$/.exec(String(period))?.[1]);
  if (!sizeMonths !== !everyMonths)
    throw new RangeError("months differ in length: write both size and every in months, or neither");
  const size = sizeMonths ? Number(sizeMonths) : milliseconds("size", sizePeriod);
  const every = everyMonths ? Number(everyMonths) : milliseconds("every", everyPeriod);
  if (size === 0 || every === 0) throw new RangeError("a window is at least a millisecond long");
  if (every > size) throw new RangeError("every is longer than size, which would leave records out");
  if (size / every > WINDOWS_MAX) throw new RangeError("a record would belong to more than 1000 windows: raise every");
  if (zone !== undefined && !zone?.name) throw new TypeError('write the zone like timeZone("Asia/Tokyo")');
  const span: Span = { size, every };
  if (everyMonths) span.unit = "months";
  if (/^\d+w$/.test(String(everyPeriod))) span.unit = "msFromMonday";
  if (zone && zone.name !== "UTC") span.zone = zone.name;
  return span;
}

export function isSameSpan(a: Span | undefined, b: Span | undefined): boolean {
  return a?.size === b?.size && a?.every === b?.every && a?.unit === b?.unit && a?.zone === b?.zone;
}

/** Returns the windows that have this time, the last one first. */
export function windowsAt(span: Span, time: number): Bounds[] {
  const { size, every } = span;
  const found = [];
  if (!span.unit && !span.zone) {
    for (let start = time - (time % every); start >= 0 && time - start < size; start -= every)
      found.push({ start, end: start + size });
    return found;
  }
  if (time >= YEAR_10000) throw new RangeError(`the window of its time ${time} ends after the year 9999`);
  for (let window = lastWindow(span, time); window.end > time; window = lastWindow(span, window.start - 1)) {
    found.push(window);
    if (size === every) break;
  }
  return found;
}

/** Returns the start of the first window that begins at this time or later. */
export function firstStart(span: Span, time: number): number {
  return lastWindow({ ...span, size: span.every }, time - 1).end;
}

/** Returns the last window that begins at this time or before it. */
function lastWindow({ size, every, unit, zone: name }: Span, time: number): Bounds {
  const zone = zoneNamed(name);
  if (!unit && every <= HOUR) {
    // A short window begins whenever the clocks show a multiple of `every`, also for the second time.
    const start = zone.lastMultiple(time, every);
    const next = zone.nextMultiple(start + 1, every);
    return { start, end: size === every ? next : Math.max(next, start + size) };
  }
  const origin = unit === "msFromMonday" ? FIRST_MONDAY : 0;
  const timeOf = (count: number) => zone.timeOf(unit === "months" ? Date.UTC(1970, count) : count + origin);
  const local = time + zone.offsetAt(time);
  let first = Math.floor((unit === "months" ? monthOf(new Date(local)) : local - origin) / every) * every;
  // After the clocks were set back, they show a time of a window that has ended.
  while (timeOf(first + every) <= time) first += every;
  return { start: timeOf(first), end: timeOf(first + size) };
}

function monthOf(date: Date): number {
  return (date.getUTCFullYear() - 1970) * 12 + date.getUTCMonth();
}
