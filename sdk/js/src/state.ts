// State and tables: values by key, cached for one batch.

import { declarePart, noteCached, type Part, writeParts } from "./changes.ts";
import type { StoredValue } from "./contract.ts";
import { type Duration, milliseconds } from "./duration.ts";
import { checkFields, kindOf, natural, Stop } from "./errors.ts";
import { parseJson, stringifyJson } from "./json.ts";
import { toBytes } from "./output.ts";
import { platform } from "./platform.ts";
import { decodeText } from "./record.ts";

/** A null key rejects the record. */
export type Key = string | Uint8Array | null;

export interface Table<T> {
  /** Returns a copy of the value: `put` it to keep a change. */
  get(key: Key): T | undefined;
  /** Returns the entries whose keys have this prefix, in the order of the keys' bytes. */
  scan(prefix?: Key): Iterable<[key: Uint8Array, value: T]>;
  /** Returns the entries from `start` on, and before `end`. */
  range(start: Key, end?: Key): Iterable<[key: Uint8Array, value: T]>;
}

export interface State<T> extends Table<T> {
  /** Sets a value. With a lifetime, it is deleted after that time. */
  put(key: Key, value: T, lifetime?: Duration): void;
  delete(key: Key): void;
  /** Sets a value by the one before, and returns it. */
  update(key: Key, change: (value: T | undefined) => T, lifetime?: Duration): T;
}

type Presence<V> = unknown extends V ? true | "optional" : undefined extends V ? "optional" : true;

export interface StateOptions<T> {
  /** True if the values are `Uint8Array`s. Otherwise they are stored as JSON. */
  bytes?: boolean;
  /** The number of the values' format. Count up when their type changes. */
  format?: number;
  /** Converts values of older formats, by their numbers. */
  older?: Record<number, (value: never) => T>;
  /**
   * The fields of `T`, which is unknown at run time: `{ count: true, note: "optional" }`. With them, a value that has
   * another field and lacks a required one stops the stage, because that may be a rename.
   */
  fields?: { [Name in keyof T]-?: Presence<T[Name]> };
}

/** Declares a store. Each partition of the input has its own values. */
export function state<T>(name: string, options: StateOptions<T> = {}): State<T> {
  platform.hasState = true;
  return new Store(name, options, false);
}

/** Declares a table of the pipeline's `tables:`. */
export function table<T>(name: string, options: { bytes?: boolean } = {}): Table<T> {
  return new Store<T>(name, options, true);
}

/** No text begins with this lone surrogate, so it marks keys that are not UTF-8. */
const BINARY = "\udc00";
const PAGE_ENTRIES = 256;

export function keyBytes(key: Key): Uint8Array {
  const bytes = toBytes("the key", key);
  if (!bytes) throw new Error("its key is null, and the plugin needs it to find its state: write records with a key");
  return bytes;
}

/** Returns a text that is equal for equal keys. */
export function keyId(key: Key): string {
  if (typeof key === "string") return key.toWellFormed();
  const bytes = keyBytes(key);
  return platform.decode(bytes) ?? BINARY + bytes.join();
}

export function keyOfId(id: string): Uint8Array {
  return id[0] === BINARY ? Uint8Array.from(id.slice(1).split(","), Number) : platform.encode(id);
}

export function compareKeys(a: Uint8Array, b: Uint8Array): number {
  for (let at = 0; at < a.length && at < b.length; at++) if (a[at] !== b[at]) return a[at] - b[at];
  return a.length - b.length;
}

/** Values stay serialised, so that the author's objects never alias them. Null is a missing value. */
interface Entry {
  data: string | Uint8Array | null;
  format: number;
  lifetimeMs?: number | undefined;
}

/** All declarations of one name share their cache. */
const caches = new Map<string, Cache>();

function host() {
  return platform.host["millstream:state/stores@0.3.0"];
}

class Cache implements Part {
  readonly name: string;
  readonly known = new Map<string, Entry>();
  readonly unwritten = new Map<string, Entry>();
  /** The changes of the current record. */
  readonly pending = new Map<string, Entry>();
  open?: () => void;

  constructor(name: string) {
    this.name = name;
    declarePart(this);
    caches.set(name, this);
  }

  endRecord(isAccepted: boolean): void {
    if (this.pending.size === 0) return;
    if (isAccepted) {
      this.pending.forEach((entry, id) => {
        this.known.set(id, entry);
        this.unwritten.set(id, entry);
      });
    }
    this.pending.clear();
  }

  write(): void {
    if (this.unwritten.size === 0) return;
    const changes = Array.from(this.unwritten, ([id, { data, lifetimeMs }]) => {
      return { key: keyOfId(id), value: toBytes("the value", data), lifetimeMs };
    });
    host().write(this.name, changes);
    this.unwritten.clear();
  }

  clear(): void {
    for (const entries of [this.known, this.unwritten, this.pending]) entries.clear();
  }
}

/** A field that was only removed is no loss here: the plugin gets it with the value. */
function refuseRename(value: unknown, fields: object): void {
  if (typeof value !== "object" || value === null) return;
  for (const old in value) {
    if (Object.hasOwn(fields, old) || Reflect.get(value, old) === null) continue;
    const added = Object.entries(fields).find(([name, kind]) => kind === true && !Object.hasOwn(value, name));
    if (!added) return;
    throw new Error(
      `it has the field "${old}", which the type lacks, and lacks the type's field "${added[0]}": if that is a ` +
        "rename, keep the old name; or convert the values in a new format, or deploy or roll back with --rebuild",
    );
  }
}

class Store<T> implements State<T> {
  readonly #cache: Cache;
  readonly #options: StateOptions<T>;
  readonly #format: number;
  readonly #isTable: boolean;

  constructor(name: string, options: StateOptions<T>, isTable: boolean) {
    if (typeof name !== "string") throw new TypeError(`the name of a store is ${kindOf(name)}: use a string`);
    checkFields(`the store "${name}"`, options, ["bytes", "format", "older", "fields"]);
    this.#cache = caches.get(name) ?? new Cache(name);
    this.#options = options;
    this.#format = natural("the format", options.format ?? 0, 2 ** 31 - 1);
    this.#isTable = isTable;
    if (!isTable)
      this.#cache.open = () => host().open(name, this.#format, Object.keys(options.older ?? {}).map(Number));
  }

  get(key: Key): T | undefined {
    return this.#get(keyId(key));
  }

  put(key: Key, value: T, lifetime?: Duration): void {
    this.#put(keyId(key), value, lifetime);
  }

  delete(key: Key): void {
    this.#change(keyId(key), null);
  }

  update(key: Key, change: (value: T | undefined) => T, lifetime?: Duration): T {
    const id = keyId(key);
    const value = change(this.#get(id));
    this.#put(id, value, lifetime);
    return value;
  }

  scan(prefix: Key = ""): Iterable<[Uint8Array, T]> {
    const start = keyBytes(prefix);
    const last = start.findLastIndex((byte) => byte < 255);
    return this.range(start, last < 0 ? null : Uint8Array.of(...start.subarray(0, last), start[last] + 1));
  }

  *range(start: Key, end: Key = null): Iterable<[Uint8Array, T]> {
    if (!this.#isTable) platform.claimState();
    writeParts();
    const limit = toBytes("the end", end);
    for (let from = keyBytes(start); ;) {
      const page = this.#read(() => host().scan(this.#cache.name, from, limit, PAGE_ENTRIES));
      const last = page.at(-1);
      const next = last && Uint8Array.of(...last.key, 0);
      const until = next ?? limit;
      const entries = new Map(page.map(({ key, value }) => [keyId(key), { key, entry: this.#entry(value) }]));
      for (const [id, entry] of this.#cache.pending) {
        const key = keyOfId(id);
        if (compareKeys(key, from) >= 0 && (!until || compareKeys(key, until) < 0)) entries.set(id, { key, entry });
      }
      for (const { key, entry } of [...entries.values()].sort((a, b) => compareKeys(a.key, b.key))) {
        if (entry.data !== null) yield [key, this.#decode(entry)];
      }
      if (!next) return;
      from = next;
    }
  }

  #get(id: string): T | undefined {
    if (!this.#isTable) platform.claimState();
    const { name, pending, known } = this.#cache;
    let entry = pending.get(id) ?? known.get(id);
    if (!entry) {
      entry = this.#entry(this.#read(() => host().get(name, [keyOfId(id)])[0]));
      known.set(id, entry);
      noteCached(id.length + (entry.data?.length ?? 0));
    }
    return entry.data === null ? undefined : this.#decode(entry);
  }

  #put(id: string, value: T, lifetime?: Duration): void {
    const isBytes = value instanceof Uint8Array;
    if (isBytes !== Boolean(this.#options.bytes)) {
      throw new TypeError(`the value is ${kindOf(value)}: stores with { bytes: true } take bytes, and others JSON`);
    }
    const lifetimeMs = lifetime === undefined ? undefined : milliseconds("the lifetime", lifetime);
    this.#change(id, isBytes ? new Uint8Array(value) : stringifyJson(value), lifetimeMs);
  }

  #change(id: string, data: Entry["data"], lifetimeMs?: number): void {
    if (this.#isTable) throw new Stop(`"${this.#cache.name}" is a table, which can only be read`);
    platform.claimState();
    this.#cache.pending.set(id, { data, format: this.#format, lifetimeMs });
    noteCached(id.length + (data?.length ?? 0));
  }

  #entry(stored: StoredValue | null): Entry {
    return { data: stored?.bytes ?? null, format: stored?.format ?? 0 };
  }

  #read<R>(call: () => R): R {
    try {
      return call();
    } catch (cause) {
      throw new Stop(`the store "${this.#cache.name}" can't be read`, { cause });
    }
  }

  #decode({ data, format }: Entry): T {
    try {
      let value: unknown;
      if (typeof data === "string") value = parseJson(data);
      else value = this.#options.bytes ? data?.slice() : parseJson(decodeText("it", data));
      if (format === this.#format) {
        if (this.#options.fields) refuseRename(value, this.#options.fields);
        return value as T;
      }
      const convert = this.#options.older?.[format];
      if (!convert) throw new Error(`it has format ${format}, which this version does not read`);
      return convert(value as never);
    } catch (cause) {
      throw new Stop(`a value of the store "${this.#cache.name}" can't be read`, { cause });
    }
  }
}
