// The interfaces that each engine imports: see engine.wit.

import type { Contract } from "../src/contract.ts";
import type { Variant } from "../src/errors.ts";
import { type Native, platform } from "../src/platform.ts";

export interface CallRequest {
  method: string;
  url: string;
  headers: [string, string][];
  body: Uint8Array | null;
  offset?: number | undefined;
}

export interface CallResponse {
  status: number;
  headers: [string, string][];
  body: Uint8Array;
}

export type CallOutcome = { tag: "ok"; val: CallResponse } | { tag: "err"; val: Variant };

export interface Descriptor extends Disposable {
  openAt(pathFlags: object, path: string, openFlags: object, flags: object): Descriptor;
  read(length: number, offset: number): [bytes: Uint8Array, isAtEnd: boolean];
  stat(): { size: number };
}

export interface TcpConnection extends Disposable {
  read(maxBytes: number, timeoutMs: number): Uint8Array;
  write(bytes: Uint8Array, timeoutMs: number): void;
  startTls(timeoutMs: number): void;
}

export interface Imports extends Partial<Contract> {
  "millstream:js/text": Native;
  "millstream:plugin/log@0.2.0": { log(level: string, message: string): void };
  "millstream:calls/calls@0.6.0"?: {
    start(request: CallRequest): number;
    next(): { call: number; outcome: CallOutcome } | null;
  };
  "millstream:tcp/tcp@0.5.0"?: { connect(host: string, port: number, timeoutMs: number): TcpConnection };
  "wasi:random/random@0.2.12": { getRandomBytes(length: number): Uint8Array };
  "wasi:clocks/monotonic-clock@0.2.12": { subscribeDuration(nanoseconds: number): Disposable & { block(): void } };
  "wasi:filesystem/preopens@0.2.12": { getDirectories(): [Descriptor, string][] };
}

export function imports(): Imports {
  return platform.host as Contract & Imports;
}
