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
declare module "readable-stream" {
  import stream from "node:stream";
  export = stream;
}
declare module "string_decoder/" {
  export { StringDecoder } from "node:string_decoder";
}
declare module "unenv/node/diagnostics_channel" {
  import diagnosticsChannel from "node:diagnostics_channel";
  export default diagnosticsChannel;
}
