// The public interface of the SDK. The manual is docs/guides/typescript.md in Millstream's repository.

export type { ConfigOf, ConfigSchema, Options } from "./config.ts";
export type { PartitionOffset } from "./contract.ts";
export { compare, type Description, describe, type Earlier, type Effect, implement } from "./description.ts";
export type { Duration } from "./duration.ts";
export { Reject, Retry, Stop } from "./errors.ts";
export { counter, gauge, histogram, secret, secretBytes, secretReference } from "./host.ts";
export { parseJson, stringifyJson } from "./json.ts";
export type { Output } from "./output.ts";
export type { PartialNumbers, PartialTotals } from "./partial.ts";
export type { Plugin } from "./platform.ts";
export { flush, send } from "./producer.ts";
export type { Header, InputRecord } from "./record.ts";
export { type Consumer, consumer, sink } from "./sink.ts";
export { type Source, source } from "./source.ts";
export type { Period } from "./spans.ts";
export { type Key, type State, type StateOptions, state, type Table, table } from "./state.ts";
export { type Clock, type Timers, timers } from "./timers.ts";
export { type Result, transform } from "./transform.ts";
export { sessions, type Window, type Windows, windows } from "./windows.ts";
export { type TimeZone, timeZone } from "./zones.ts";
