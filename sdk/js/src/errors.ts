// Errors, and their effect: a rejected record, a retry or a stop.

import { platform } from "./platform.ts";

/** An error of the contract. The errors of host calls have one as their `payload`. */
export interface Variant {
  tag: string;
  val?: string;
}

/** Makes the host repeat the record of a sink later, or else the batch or the run. Nothing is lost. */
export class Retry extends Error {
  readonly payload: Variant = { tag: "retry" };
  /** The time until a sink's next attempt, like `"10m"`, or in milliseconds. */
  readonly after: number | string | undefined;

  constructor(message?: string, options?: ErrorOptions & { after?: number | string }) {
    super(message, options);
    this.after = options?.after;
  }
}

/** Stops the stage, source or sink until an operator intervenes. */
export class Stop extends Error {
  readonly payload: Variant = { tag: "stop" };
}

/** Rejects the record, even after a call to a service that is unavailable. */
export class Reject extends Error {
  readonly payload: Variant = { tag: "reject" };
}

const CAUSES_MAX = 8;
/** The contract lacks this error, so the engine traps. The host then passes fewer records to a new instance. */
const OUT_OF_MEMORY = "out of memory";
const ENDING_TAGS = ["retry", "unavailable", "stop", "not-granted", "full", "stopping", OUT_OF_MEMORY];

/** Returns the error and its causes. Libraries wrap the errors of `fetch` in their own. */
function chain(error: unknown): (Error & { payload?: Variant })[] {
  const errors = [];
  for (let next = error; next instanceof Error && errors.length < CAUSES_MAX; next = next.cause) errors.push(next);
  return errors;
}

/** Returns the contract's name for an error, such as `unavailable`. */
export function tagOf(error: unknown): string | undefined {
  // QuickJS throws null if it has no room for the error.
  if (error === null) return OUT_OF_MEMORY;
  for (const each of chain(error)) {
    if (each.name === "InternalError" && each.message === OUT_OF_MEMORY) return OUT_OF_MEMORY;
    if (each.payload?.tag) return each.payload.tag;
    if (each.name === "TimeoutError") return "unavailable";
  }
  return undefined;
}

/** Returns the time that a `Retry` among the error's causes asks for. */
export function delayOf(error: unknown): number | string | undefined {
  return chain(error).find((each) => each instanceof Retry)?.after;
}

/** Gives an error that has no effect of its own the effect of the outage that has probably caused it. */
export function duringOutage(error: unknown, outage: Error | undefined): unknown {
  if (!outage || tagOf(error)) return error;
  const { message, stack } = error instanceof Error ? error : { message: textOf(error), stack: "" };
  return Object.assign(new Error(message, { cause: outage }), { stack });
}

/** Returns true if the error concerns more than one record. */
export function endsBatch(error: unknown): boolean {
  return ENDING_TAGS.includes(tagOf(error) ?? "");
}

/** Returns the text of an error. The line comes first, because the host cuts long reasons. */
export function explain(error: unknown): string {
  if (!(error instanceof Error)) return textOf(error).toWellFormed();
  const errors = chain(error);
  const place = platform.locate(errors.map((each) => each.stack).join("\n"));
  const messages = new Set(errors.map((each) => each.payload?.val ?? each.message));
  return [place, error.name !== "Error" && error.name, ...messages].filter(Boolean).join(": ").toWellFormed();
}

function textOf(thrown: unknown): string {
  try {
    return typeof thrown === "object" ? JSON.stringify(thrown) : String(thrown);
  } catch {
    return `${kindOf(thrown)} was thrown`;
  }
}

/** Returns the error that `transform` or `run` gives to the host. */
export function toFailure(error: unknown): Variant {
  const tag = tagOf(error);
  if (tag === OUT_OF_MEMORY) return { tag };
  return { tag: tag === "retry" || tag === "unavailable" ? "retry" : "stop", val: explain(error) };
}

export function isThenable(value: unknown): value is PromiseLike<unknown> {
  return typeof (value as PromiseLike<unknown> | undefined)?.then === "function";
}

/** Names the type of a wrong value. The value itself may be confidential. */
export function kindOf(value: unknown): string {
  if (value === null || value === undefined) return String(value);
  if (isThenable(value)) return "a Promise (is an await missing?)";
  if (Array.isArray(value)) return "an array";
  if (typeof value !== "object") return `a ${typeof value}`;
  return value.constructor && value.constructor !== Object ? `an instance of ${value.constructor.name}` : "an object";
}

export function checkFields(subject: string, object: object, known: readonly string[]): void {
  const unknown = Object.keys(object).find((name) => !known.includes(name));
  if (unknown === undefined) return;
  throw new TypeError(`${subject} has the unknown field "${unknown}": it takes ${known.join(", ") || "none"}`);
}

/** Returns a whole number from 0 to `max`. The engine would trap on other types. */
export function natural(subject: string, value: unknown, max = Number.MAX_SAFE_INTEGER): number {
  if (typeof value === "number" && Number.isInteger(value) && value >= 0 && value <= max) return value;
  const shown = typeof value === "number" ? value : kindOf(value);
  throw new TypeError(`${subject} is ${shown}: use a whole number from 0 to ${max}`);
}
