// The settings with which the windows of a partition were made. Changes follow the rules of the Rust SDK.

export interface Span {
  size: number;
  every: number;
}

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
  const hasSpan = () => eras.at(-1)?.size === span?.size && eras.at(-1)?.every === span?.every;
  if (graces[0] === grace && hasSpan()) return false;
  if (graces[0] !== grace) {
    settings.closedUntil = Math.max(settings.closedUntil, (now ?? 0) - graces[0]);
    settings.graces = [...new Set([grace, ...graces])];
  }
  // An era that has no window yet is replaced, unless its start is the end of a shortened window with records.
  const [before, last] = eras.slice(-2);
  if (last && (last.from > latestEnd || (last.from === latestEnd && last.from % before.every === 0))) eras.pop();
  if (span && !hasSpan()) eras.push({ ...span, from: Math.ceil(latestEnd / span.every) * span.every });
  return true;
}

export function isOpen(settings: Settings, end: number, now: number | null): boolean {
  return end + settings.graces[0] > (now ?? 0) && end > settings.closedUntil;
}

/** Returns the bounds of the windows that have this time, in their order. */
export function boundsAt({ eras }: Settings, time: number): { start: number; end: number }[] {
  const bounds = [];
  let until = Infinity;
  for (let index = eras.length - 1; index >= 0; index--) {
    const { size, every, from } = eras[index];
    for (let start = time - (time % every); start >= from && time - start < size; start -= every) {
      // The last tumbling window of an era ends where the next era begins, so that no record counts twice.
      const end = size === every ? Math.min(start + size, until) : start + size;
      if (time < end && start < until) bounds.push({ start, end });
    }
    until = from;
  }
  return bounds.reverse();
}
