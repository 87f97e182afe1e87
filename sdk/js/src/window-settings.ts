// The settings with which the windows of a partition were made. Changes follow the rules of the Rust SDK.

import { type Bounds, firstStart, isSameSpan, type Span, windowsAt } from "./spans.ts";
import { zoneNamed } from "./zones.ts";

/** A span, for the windows that begin before the next era. */
interface Era extends Span {
  from: number;
}

export interface Settings {
  /** Sessions have none. */
  eras: Era[];
  /** The present grace, and then the earlier ones, whose timers may still be set. */
  graces: number[];
  /** Windows that end at this time or before it were closed under another grace. */
  closedUntil: number;
  /** The latest end of a window that has had a record. */
  latestEnd: number;
}

export function newSettings(span: Span | undefined, grace: number): Settings {
  return { eras: span ? [{ ...span, from: 0 }] : [], graces: [grace], closedUntil: 0, latestEnd: 0 };
}

/** Changes the settings at the event time `now`. Returns false if they were equal. */
export function changeSettings(settings: Settings, span: Span | undefined, grace: number, now: number | null): boolean {
  const { eras, graces, latestEnd } = settings;
  const hasSpan = () => isSameSpan(eras.at(-1), span);
  // A version that lacks the rules of an earlier zone stops at once, and not at some late record.
  for (const era of eras) zoneNamed(era.zone);
  if (graces[0] === grace && hasSpan()) return false;
  if (graces[0] !== grace) {
    settings.closedUntil = Math.max(settings.closedUntil, (now ?? 0) - graces[0]);
    settings.graces = [...new Set([grace, ...graces])];
  }
  // An era that has no window yet is replaced, unless its start is the end of a shortened window with records.
  const [before, last] = eras.slice(-2);
  if (last && (last.from > latestEnd || (last.from === latestEnd && firstStart(before, last.from) === last.from)))
    eras.pop();
  if (span && !hasSpan()) eras.push({ ...span, from: firstStart(span, latestEnd) });
  return true;
}

export function isOpen(settings: Settings, end: number, now: number | null): boolean {
  return end + settings.graces[0] > (now ?? 0) && end > settings.closedUntil;
}

export function haveSameWindows(settings: Settings, one: number, other: number): boolean {
  return JSON.stringify(boundsAt(settings, one)) === JSON.stringify(boundsAt(settings, other));
}

/** Returns the bounds of the windows that have this time, in their order. */
export function boundsAt({ eras }: Settings, time: number): Bounds[] {
  const bounds = [];
  let until = Infinity;
  for (let index = eras.length - 1; index >= 0; index--) {
    const era = eras[index];
    const found = windowsAt(era, time);
    // The first era has no beginning: by the calendar, a window may start before 1970.
    for (let at = 0; at < found.length && (index === 0 || found[at].start >= era.from); at++) {
      const window = found[at];
      // The last tumbling window of an era ends where the next era begins, so that no record counts twice.
      if (era.size === era.every && window.end > until) window.end = until;
      if (time < window.end && window.start < until) bounds.push(window);
    }
    until = era.from;
  }
  return bounds.reverse();
}
