// The types of those interfaces in ../wit that the SDK calls.

export interface Partition {
  readonly topic: string;
  readonly partition: number;
}

export interface PartitionOffset extends Partition {
  readonly offset: number;
}

export interface BatchInfo extends Partition {
  position?: "stream" | "ingest" | "view";
  baseOffset: number;
  baseTimestamp: number;
  appendTime?: number | null;
  attempt?: number;
}

export interface Batch extends BatchInfo {
  records: Uint8Array;
}

export interface Rejection {
  index: number;
  reason: string;
}

export interface BatchOutput {
  outputs: Uint8Array;
  rejected: Rejection[];
}

export interface StoredValue {
  bytes: Uint8Array;
  format: number;
}

export interface StoredEntry {
  key: Uint8Array;
  value: StoredValue;
}

export interface Change {
  key: Uint8Array;
  value: Uint8Array | null;
  lifetimeMs: number | undefined;
}

export interface Timer {
  clock: "event" | "wall";
  at: number;
  key: Uint8Array;
}

export interface Secret {
  reference(): string;
  reveal(): Uint8Array;
  [Symbol.dispose]?(): void;
}

export interface Contract {
  "millstream:plugin/metrics@0.2.0": Record<"counter" | "gauge" | "histogram", (name: string, value: number) => void>;
  "millstream:plugin/secrets@0.2.0": { get(name: string): Secret };
  "millstream:plugin/timers@0.2.0": { sleep(milliseconds: number): void; stopping(): boolean };
  "millstream:plugin/producer@0.2.0": { sendPacked(messages: Uint8Array): void; flush(): void };
  "millstream:plugin/positions@0.2.0": { load(): Uint8Array | null; save(position: Uint8Array): void };
  "millstream:plugin/consumer@0.2.0": {
    pollBatch(maxRecords: number, timeoutMs: number): Batch[];
    commit(): void;
    commitOffsets(offsets: PartitionOffset[]): void;
    reject(partition: Partition, offset: number, reason: string): void;
  };
  "millstream:queue/queue@0.8.0": {
    take(maxRecords: number, timeoutMs: number): { batches: (Batch & { firstTicket: number })[]; answers: number };
    begin(ticket: number, target: string | null): boolean;
    done(ticket: number, outputs: Uint8Array): void;
    retry(ticket: number, afterMs: number | null, reason: string): void;
    reject(ticket: number, reason: string): void;
    failedResponse(): { status: number; headers: [string, string][]; body: Uint8Array } | null;
  };
  "millstream:state/stores@0.3.0": {
    open(store: string, format: number, older: number[]): void;
    get(store: string, keys: Uint8Array[]): (StoredValue | null)[];
    scan(store: string, start: Uint8Array, end: Uint8Array | null, atMost: number): StoredEntry[];
    write(store: string, changes: Change[]): void;
  };
  "millstream:state/timers@0.3.0": {
    set(timers: Timer[]): void;
    cancel(timers: Timer[]): void;
    eventTime(): number | null;
  };
}
