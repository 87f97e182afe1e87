// Metrics and secrets.

import type { Secret } from "./contract.ts";
import { natural } from "./errors.ts";
import { platform } from "./platform.ts";
import { decodeText } from "./record.ts";

/** Adds to a counter of the node's `/metrics`. */
export function counter(name: string, by = 1): void {
  platform.host["millstream:plugin/metrics@0.2.0"].counter(String(name), natural("the step of a counter", by));
}

export function gauge(name: string, value: number): void {
  platform.host["millstream:plugin/metrics@0.2.0"].gauge(String(name), Number(value));
}

export function histogram(name: string, value: number): void {
  platform.host["millstream:plugin/metrics@0.2.0"].histogram(String(name), Number(value));
}

/** Returns a secret that the pipeline grants. Each call reads a file, so call it in `setup`. */
export function secret(name: string): string {
  return decodeText(`the secret "${name}"`, secretBytes(name));
}

export function secretBytes(name: string): Uint8Array {
  return withSecret(name, (handle) => handle.reveal());
}

/** Returns a text that the host replaces by the secret in the headers of requests. The plugin never has the secret. */
export function secretReference(name: string): string {
  return withSecret(name, (handle) => handle.reference());
}

function withSecret<T>(name: string, use: (handle: Secret) => T): T {
  const handle = platform.host["millstream:plugin/secrets@0.2.0"].get(String(name));
  try {
    return use(handle);
  } finally {
    handle[Symbol.dispose]?.();
  }
}
