// Spans of time, written as in a pipeline's file.

import { natural } from "./errors.ts";

const UNITS = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000, w: 604_800_000 };

/** Milliseconds, or a text like `10s`. */
export type Duration = number | `${number}${keyof typeof UNITS}`;

export function milliseconds(subject: string, duration: unknown): number {
  if (typeof duration !== "string") return natural(subject, duration);
  const match = /^(\d+(?:\.\d+)?)(ms|s|m|h|d|w)$/.exec(duration);
  if (!match) throw new TypeError(`${subject} is "${duration}": write a time like 500ms, 30s, 5m, 12h or 7d`);
  return natural(subject, Math.round(Number(match[1]) * UNITS[match[2] as keyof typeof UNITS]));
}
