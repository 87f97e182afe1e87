// Timers of a partition, which survive restarts.

import { declarePart, noteCached } from "./changes.ts";
import type { Timer } from "./contract.ts";
import { natural } from "./errors.ts";
import { platform } from "./platform.ts";
import { type Key, keyBytes, keyId } from "./state.ts";

export type Clock = Timer["clock"];

export interface Timers {
  /** Sets a timer, in milliseconds since the Unix epoch. When it is due, the transform's `onTimer` gets it. */
  set(clock: Clock, key: Key, at: number): void;
  cancel(clock: Clock, key: Key, at: number): void;
  /** Returns the stage's event time, or null until it is known. */
  eventTime(): number | null;
}

let declared: Timers | undefined;

/** Declares that the transform has timers. */
export function timers(): Timers {
  platform.hasState = true;
  declared ??= declareTimers();
  return declared;
}

function declareTimers(): Timers {
  const host = () => platform.host["millstream:state/timers@0.3.0"];
  const pending: (Timer & { isSet: boolean })[] = [];
  /** The last change of each timer. */
  const unwritten = new Map<string, (typeof pending)[number]>();
  let eventTime: number | null | undefined;

  declarePart({
    endRecord(isAccepted) {
      if (pending.length === 0) return;
      if (isAccepted)
        for (const timer of pending) unwritten.set(`${timer.clock} ${timer.at} ${keyId(timer.key)}`, timer);
      pending.length = 0;
    },
    write() {
      if (unwritten.size === 0) return;
      const changes = [...unwritten.values()];
      host().set(changes.filter((timer) => timer.isSet));
      host().cancel(changes.filter((timer) => !timer.isSet));
      unwritten.clear();
    },
    clear() {
      pending.length = 0;
      unwritten.clear();
      eventTime = undefined;
    },
  });

  const change = (isSet: boolean) => (clock: Clock, key: Key, at: number) => {
    platform.claimState();
    if (clock !== "event" && clock !== "wall") throw new TypeError('the clock of a timer must be "event" or "wall"');
    const bytes = new Uint8Array(keyBytes(key));
    pending.push({ clock, key: bytes, at: natural("the time of a timer", at), isSet });
    noteCached(bytes.length);
  };
  return {
    set: change(true),
    cancel: change(false),
    eventTime() {
      if (eventTime === undefined) eventTime = host().eventTime() ?? null;
      return eventTime;
    },
  };
}
