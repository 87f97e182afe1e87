// Types for the polyfills that have none, or don't export theirs.

declare module "core-js-pure/*";
declare module "@ungap/structured-clone" {
  export function serialize(value: unknown): unknown;
  export function deserialize(serialized: unknown): unknown;
}
declare module "event-target-shim" {
  export const Event: typeof globalThis.Event;
  export type Event = globalThis.Event;
  export const EventTarget: typeof globalThis.EventTarget;
}
declare module "unenv/node/internal/buffer/buffer" {
  export { Buffer, INSPECT_MAX_BYTES, kMaxLength, SlowBuffer } from "node:buffer";
}
