// Collects the changes of stores and timers, so that those of a rejected record can be rolled back.

import { Stop } from "./errors.ts";
import { noteBuffers } from "./garbage.ts";
import { platform } from "./platform.ts";

/** A store, or the timers. */
export interface Part {
  open?(): void;
  /** Keeps or drops the changes of the current record. */
  endRecord(isAccepted: boolean): void;
  /** Passes the kept changes to the host. */
  write(): void;
  /** Forgets all values and changes. */
  clear(): void;
}

const CACHED_BYTES_MAX = 4 << 20;
const ENTRY_OVERHEAD_BYTES = 256;

const parts: Part[] = [];
let cachedBytes = 0;

export function declarePart(part: Part): void {
  if (platform.attempt) throw new Stop("declare state, tables, timers and windows at the top of a file, or in setup");
  parts.push(part);
}

export function noteCached(bytes: number): void {
  cachedBytes += bytes + ENTRY_OVERHEAD_BYTES;
}

/** Returns false if the plugin has no parts. */
export function openParts(): boolean {
  for (const part of parts) part.open?.();
  return parts.length > 0;
}

export function endRecord(isAccepted: boolean): void {
  for (let index = 0; index < parts.length; index++) parts[index].endRecord(isAccepted);
  if (cachedBytes <= CACHED_BYTES_MAX) return;
  writeParts();
  clearParts();
}

export function writeParts(): void {
  try {
    for (const part of parts) part.write();
  } catch (cause) {
    throw new Stop("the state can't be written", { cause });
  }
}

export function clearParts(): void {
  for (const part of parts) part.clear();
  noteBuffers(cachedBytes);
  cachedBytes = 0;
}
