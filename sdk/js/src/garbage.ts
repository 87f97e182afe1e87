// QuickJS does not count large buffers when it decides to collect cycles. A few small cycles could hold all memory.

const BYTES_BETWEEN_COLLECTIONS = 8 << 20;

let bytesSince = 0;

/** Notes buffers that will soon be garbage. */
export function noteBuffers(bytes: number): void {
  bytesSince += bytes;
  if (bytesSince < BYTES_BETWEEN_COLLECTIONS) return;
  bytesSince = 0;
  (globalThis as { __cqjs?: { runGc(): void } }).__cqjs?.runGc();
}
